"""The command line in a folder with its own experiments.yaml."""

from tests.cli.fixtures import flame, inaccessible, refused, sections, started_processes

__all__ = ["flame", "inaccessible", "refused", "sections", "started_processes"]
