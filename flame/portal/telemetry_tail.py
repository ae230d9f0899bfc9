"""Reads the telemetry of a run that may still grow.

Each call of `Tail.read` returns what is new, first from the server's file and then from those
of the workers: what the server's lines rest on was written before them.
"""

from pathlib import Path

from flame.errors import TelemetryError
from flame.portal.derived_records import USED
from flame.telemetry.reader import COMPACTED, files_of, parts_of
from flame.telemetry.writer import Line


class RewoundError(Exception):
    """A file has become shorter: the run was resumed from a checkpoint."""


class Tail:
    """The lines of a telemetry folder, in parts. The folder may not exist yet."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._places: dict[Path, int] = {}

    def read(self) -> list[Line]:
        """Return new lines that the portal uses; an empty list if there are none.

        Raises RewoundError, and TelemetryError for a corrupt line, or if a file was changed or
        deleted after the end of the run.
        """
        files = files_of(self.folder)
        if not files and (self.folder / COMPACTED).is_dir():
            raise TelemetryError(f"the portal needs the files that were in `{self.folder}`")
        files.sort(key=lambda file: (len(file.name), file.name))
        found: list[Line] = []
        for file in filter(_leads, files):
            found = self._next(file)
            if found:
                break  # a resumed run has several, one after the other
        for file in files:
            while not _leads(file) and (lines := self._next(file)):
                found += lines
        return found

    def _next(self, file: Path) -> list[Line]:
        """Return the used lines of the next part that has any."""
        place = self._places.get(file, 0)
        if file.stat().st_size < place:
            raise RewoundError(file)
        for part in parts_of(file, place):
            found = part.lines(USED)
            self._places[file] = part.end
            if found:
                return found
        return []


def _leads(file: Path) -> bool:
    """Whether a file has the server's lines."""
    return file.name.startswith(("aggregator", "sim"))
