"""Spares the runs that a folder has already, or that another job is making.

stored    the runs of a folder, each read once
deciding  the one decision: keep, resume, extend, wait or compute
claims    lets only one job act on that decision
"""
