"""Checks that a run did what its own condition says. `flame check` and every pair use them.

A bug that acts alike in both worlds leaves a pair equal, so each run is also held against its
settings. The rules are written down here a second time, and applied to the recorded inputs of each
decision. Calling the policies instead would repeat their bugs, and would import the user's code.

Each fault begins with the cycle, and names the setting. The note of a result says how often the
setting took effect, and what couldn't be checked.

Recorded variances, cosines and factors for `var_ref` are taken on trust, and so is the choice
between a patch and the weights. Most checks need the telemetry level `full`.
"""
