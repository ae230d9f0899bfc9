"""Makes many runs: the points of `flame sweep`, and the runs of `flame run` side by side."""
