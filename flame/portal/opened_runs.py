"""Opens runs as `flame table` does, but reads each again only when its files have changed."""

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import copy
from functools import cache
from pathlib import Path
from typing import NamedTuple

from flame.analysis.run_reader import OpenedRun, open_run
from flame.errors import ConfigError, TelemetryError
from flame.portal.derived_records import Record
from flame.portal.node_records import summarize
from flame.store.digest_aliases import SameCode
from flame.store.run_differences import edits_of_user
from flame.store.rundir import RunDir
from flame.store.tuning_winners import Winners

Stamp = frozenset[tuple[str, int, int]]


def stamp_of(run: Path) -> Stamp:
    """Return what changes when a run grows, ends, or is resumed, compared or damaged."""
    found = set[tuple[str, int, int]]()
    for folder in (run, run / "telemetry"):
        with suppress(OSError), os.scandir(folder) as entries:
            for entry in entries:
                with suppress(OSError):  # a temporary file may be gone by now
                    status = entry.stat()
                    found.add((entry.name, status.st_mtime_ns, status.st_size))
    return frozenset(found)


class ReadRuns(NamedTuple):
    """runs: each with what the list says of it. unreadable: why each of the others is left out."""

    runs: dict[OpenedRun, Record]
    unreadable: dict[Path, str]

    @property
    def notes(self) -> list[str]:
        return [f"left out: {why}" for why in self.unreadable.values()]


class OpenedRuns:
    """verdict_of: returns that of `flame status`.
    are_named: read them as a table that names each. Else they are read as those of a folder, and
        only for its list, which has no other costs than time and energy.
    """

    def __init__(self, verdict_of: Callable[[Path], str], *, are_named: bool) -> None:
        self._verdict_of, self._are_named = verdict_of, are_named
        self._kept: dict[Path, tuple[object, RunDir, OpenedRun, Record]] = {}

    def read(self, paths: Iterable[Path]) -> ReadRuns:
        found, same_code, winners_in = ReadRuns({}, {}), SameCode(paths := [*paths]), cache(Winners)
        for path in paths:
            winners = None
            with suppress(ConfigError):  # it is then listed like any other run
                winners = winners_in(path.parent)
            try:
                opened, summary = self._open(path, same_code, winners)
                found.runs[opened] = summary
            except (TelemetryError, OSError) as error:
                if path.exists():  # else it was just deleted
                    found.unreadable[path] = str(error)
        return found

    def _open(
        self, path: Path, same_code: SameCode, winners: Winners | None
    ) -> tuple[OpenedRun, Record]:
        def state_of(run: RunDir) -> object:
            """Its code and its tuning may change while a run's files stay as they are."""
            tuning = winners and (winners.of(run), winners.has_replaced(run), winners.tuned_by(run))
            return stamp, same_code.versions(run)[:1], edits_of_user(run), tuning

        stamp, kept = stamp_of(path), self._kept.get(path)
        # A run may be killed without a trace.
        if not kept or kept[3]["verdict"][0] == "GOING" or kept[0] != state_of(kept[1]):
            verdict = self._verdict_of(path)
            state = state_of(run := same_code.joined(RunDir(path)))
            # A copy with these settings reads the records, so that they don't stay in memory.
            has_watts = bool(run.condition.hardware or run.condition.system_model)
            read, is_named = copy(run), self._are_named
            opened = open_run(read, winners, is_named=is_named, wants_costs=is_named or has_watts)
            tuning = {"is_tuning": bool(winners and winners.tuned_by(run))}
            kept = self._kept[path] = state, run, opened, summarize(read, verdict) | tuning
        return kept[2:]
