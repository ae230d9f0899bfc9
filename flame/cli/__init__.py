"""The command line. It starts in `flame.cli.entry`."""

from flame.cli.entry import app, main
from flame.cli.typer_compatibility import accept_literals

accept_literals()

__all__ = ["app", "main"]
