"""A measure of how skewed a partition is."""

import numpy as np


def largest_share(labels, parts):
    """Return the median over the clients of the share of their most frequent label."""
    return float(np.median([np.bincount(labels[part]).max() / len(part) for part in parts]))
