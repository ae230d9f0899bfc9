"""Analyses finished runs: functions from telemetry to tables. Nothing is run again.

Times are stamps, so a simulated and a real run of the same condition have equal rows. Names say if
something was measured. Missing values are None, never 0. For figures, see `flame.figures`.
"""
