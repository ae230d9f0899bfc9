"""The portal's notes: those of tables, and on runs that were made with other code than today's.

A portal stays open while its user edits flame, so today's code is read again after each edit.
"""

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from itertools import chain
from pathlib import Path

from flame.analysis.results import Results
from flame.analysis.run_reader import read_runs
from flame.errors import TelemetryError
from flame.store.flame_code import code_of_source
from flame.store.run_differences import Shown, edits_of_user, notes_on_code
from flame.store.rundir import RunDir
from flame.system.flame_source import change_times, read_source


class CodeNotes:
    """Reads a run that has ended once, and again if it is resumed."""

    def __init__(self) -> None:
        self._code_at = lru_cache(1)(lambda times: code_of_source(read_source()))

    def of_run(self, path: Path) -> list[str]:
        """Return the notes for the page of one run."""
        return self.of_run_sets({path.name: path}).get(path.name, [])

    def of_run_sets(self, runs: Mapping[str, Path]) -> dict[str, list[str]]:
        """Return the notes on each finished run's experiment. A repeated run counts no more."""
        newest = defaultdict[str, dict[tuple[str, str], Shown]](dict)
        run_sets = {}
        for name, path in sorted(runs.items()):
            with suppress(TelemetryError):  # the list says that it can't be read
                if found := _read(path, stamp_of(path)):
                    run, shown = found
                    run_sets[name] = run_set = run.name.run_set if run.name else ""
                    shown = replace(shown, edited=edits_of_user(run))
                    newest[run_set][run.run_fp, run.world.kind] = shown
        today = self._code_at(change_times())
        notes = {key: [*notes_on_code([*some.values()], today)] for key, some in newest.items()}
        return {name: notes[run_set] for name, run_set in run_sets.items()}


@lru_cache(maxsize=4096)
def _read(path: Path, stamp: Stamp) -> tuple[RunDir, Shown] | None:
    run = RunDir(path)
    return (run, Shown.of(run)) if run.ended else None


# ---- The notes that the portal shows below the results of some runs.


def table_notes(paths: Sequence[Path]) -> list[str]:
    """Return those of `flame table RUN...`. Raises TelemetryError."""
    return next(notes_of_tables([paths]))


def notes_of_tables(tables: Sequence[Sequence[Path]]) -> Iterator[list[str]]:
    """Yield those of several tables, whose runs are read once."""
    runs, _ = read_runs(dict.fromkeys(chain(*tables)), None)
    opened = {run.path.resolve(): run for run in runs}
    for paths in tables:
        yield Results([opened[path.resolve()] for path in paths]).table().notes


# ---- Tells whether what the portal has kept of a run is still true.


Stamp = frozenset[tuple[str, int, int]]


def stamp_of(run: Path) -> Stamp:
    """Return what changes when a run ends, is resumed, scored or compared, but not as it grows."""
    found = set[tuple[str, int, int]]()
    with suppress(OSError), os.scandir(run) as entries:
        for entry in entries:
            with suppress(OSError):  # a temporary file may be gone by now
                status = entry.stat()
                found.add((entry.name, status.st_mtime_ns, status.st_size))
    return frozenset(found)
