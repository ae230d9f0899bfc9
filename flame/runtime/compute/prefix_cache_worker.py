"""Fills a part of the prefix cache.

    python -m flame.runtime.compute.prefix_cache_worker SHARE SHARES < condition.pickle

These are processes instead of threads, since the results depend on torch using a single thread.
"""

import pickle
import sys
from typing import Any, cast

from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.prefix_cache import reachable_bins


def fill_share(learner: Learner, share: int, shares: int) -> None:
    """Fill every `shares`-th batch, starting with number `share`."""
    with learner.threads():
        cast(Any, learner.task).fill(reachable_bins(learner), share, shares)


if __name__ == "__main__":
    fill_share(
        open_learner(pickle.loads(sys.stdin.buffer.read())), int(sys.argv[1]), int(sys.argv[2])
    )
