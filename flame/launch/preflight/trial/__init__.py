"""Runs a little of a condition's work before the run."""
