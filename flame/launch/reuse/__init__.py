"""Spares the runs that a folder has already, or that another job is making."""
