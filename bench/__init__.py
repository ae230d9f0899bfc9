"""The scripts behind the figures of the manual; see bench/README.md."""

from pathlib import Path

# A command also works without its folder, as earlier releases had it: `python -m bench.swarm`.
FOLDERS = ("faults", "manual", "original", "real", "references", "speed")
__path__ += [str(Path(__file__).with_name(folder)) for folder in FOLDERS]
