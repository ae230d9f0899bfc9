"""The files and variables that a run's code reads: their record, and what has changed since."""
