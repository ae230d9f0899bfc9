"""Reasons to refuse a run, or to warn of it."""
