"""`clients.json`, the index of a run's personal models (`flame.runtime.storage.client_models`)."""

from pathlib import Path

import orjson

from flame.telemetry.checksums import intact

INDEX = "clients.json"


def stored_models(run: Path) -> dict[str, tuple[str, int] | None] | None:
    """Return the file and the CRC of each client that has trained; None for what wasn't kept."""
    return orjson.loads((run / INDEX).read_bytes()) if intact(run, INDEX) else None
