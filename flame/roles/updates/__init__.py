"""Checks, digests and running sums of the updates that arrive."""
