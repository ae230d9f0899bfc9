"""How large an input may be. Each limit is far above real use, and is checked before any work."""

MAX_CLIENTS = 10_000_000
MAX_TOY_NUMBERS = 2_000_000_000
"""Clients x samples x features of `task: toy`, all of which are in memory."""
MAX_POINTS = 10_000
"""Of one sweep, or of the grid that tunes a baseline."""
MAX_RUNS = 100_000
"""Of one sweep, tuning or experiment: points x baselines x seeds."""
MAX_DEPTH = 50
"""Of mappings and lists in each other, and of baselines that extend each other."""
MAX_VALUES = 200_000
"""Of a YAML file, with its aliases written out. A text counts once more for each 100 letters."""
MAX_DEVICE_VALUES = 10_000_000
"""The same for a file of devices."""
MAX_LINES = 10_000_000
"""Of a link's trace, or of a published curve."""
MAX_TRACE_BYTES = 256 << 20
MAX_LINE_LETTERS = 10_000_000
"""Of one line of such a file, or of a table in CSV."""
