"""Counts what a device would do for an assignment, before a run (docs/devices.md).

count       the way in: the counts of all clients of a condition
lengths     how long the clients' batches are, where samples differ in length
passes      the step of one of flame's own methods, in plain torch
rehearsal   the step of a user's method, by running it
declared    holds the passes that `delays.per_pass` charges against the counted ones
meter       counts any torch code; `operations` says what each operation counts as
hollow      runs a model that is too large to compute
benchmark   times steps on this machine, to fit its prices
"""
