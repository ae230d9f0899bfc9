"""`flame runs prune`: removes run directories.

A run is removed if all given conditions apply. Runs are never removed while they may be going on,
on any host, have processes left, or can't be read.

`--keep` counts only runs that repeat each other (`flame.store.identity`), and that are in the
same state. So it never removes a run for a newer one that has crashed, is damaged, or can't be
resumed.
"""

import os
import re
import shutil
from collections import defaultdict
from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path

from flame.errors import ConfigError, TelemetryError, unknown
from flame.launch.folder.lease import Lease
from flame.launch.folder.leftover_processes import trace
from flame.launch.folder.run_list import VERDICTS, run_paths, verdict_of
from flame.runtime.storage.checkpoint import NAME as CHECKPOINT
from flame.store.arms import repeat_of
from flame.store.identity import proof_of
from flame.store.provenance import origin_of
from flame.store.rundir import CUT_SHORT, RunDir, RunName, last_wanted

UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days", "w": "weeks"}
AGE = re.compile(r"(\d+)([smhdw])")
QUIET_S = 3600.0
"""A simulation without a lease writes nothing during a computation, which may take this long."""


@dataclass(frozen=True, slots=True)
class PruneRules:
    """Which runs to remove.

    keep: number of newest runs to keep of those that repeat each other.
    older: minimum age.
    verdicts: only these.
    """

    keep: int | None = None
    older: timedelta | None = None
    verdicts: tuple[str, ...] = ()


def parse_rules(keep: int | None, older_than: str | None, verdicts: Sequence[str]) -> PruneRules:
    """Parse the flags. Raises ConfigError if one is invalid, or if there are none."""
    if keep is None and older_than is None and not verdicts:
        raise ConfigError(
            "no runs were chosen",
            "use `--keep N`, `--older-than 7d` or `--verdict CRASH`; if several are given, all must"
            " apply",
        )
    return PruneRules(
        keep, None if older_than is None else age(older_than), tuple(map(known_verdict, verdicts))
    )


def age(text: str) -> timedelta:
    """Parse an age such as `30m`, `12h`, `7d` or `2w`. Raises ConfigError."""
    match = AGE.fullmatch(text.strip())
    if match is None:
        raise ConfigError(
            f"`--older-than {text}` isn't an age", "write it like `30m`, `12h`, `7d` or `2w`"
        )
    try:
        return timedelta(**{UNITS[match[2]]: int(match[1])})
    except OverflowError, ValueError:
        raise ConfigError(
            f"`--older-than {text}` is older than any run",
            "use a smaller one, such as `52w`",
        ) from None


def known_verdict(text: str) -> str:
    """Return the verdict in capitals. Raises ConfigError if it is unknown."""
    if text.upper() not in VERDICTS:
        raise unknown("verdict", text, VERDICTS, " (`--verdict`)")
    return text.upper()


def choose_runs(runs: Path, what: PruneRules, now: datetime) -> list[Path]:
    """Return the runs to remove, oldest first."""
    paths = [path for path in run_paths(runs) if not path.is_symlink()]
    spared = _newest(paths, what.keep) if what.keep is not None else set()
    found = [path for path in paths if path not in spared and _is_old(path, what.older, now)]
    found = [path for path in found if not what.verdicts or verdict_of(path) in what.verdicts]
    return [path for path in found if not may_be_alive(path)]


def remove(path: Path) -> str | None:
    """Remove a run. Returns the reason if that fails."""
    try:
        with Lease(path):  # without its condition nobody can resume it
            (path / "condition.json").unlink(missing_ok=True)
        shutil.rmtree(path)  # NFS can't remove a folder with an open file
    except ConfigError as error:
        return error.what
    except OSError as error:
        return str(error.strerror)
    return None


def _newest(paths: Sequence[Path], keep: int) -> set[Path]:
    repeats = defaultdict[Hashable, list[Path]](list)
    for path in sorted(paths, key=last_wanted, reverse=True):
        if (name := RunName.parse(path.name)) is not None:
            repeats[name.run_set, name.world, _experiment(path), _state(path)].append(path)
    spared = set[Path]()
    for newest_first in repeats.values():
        spared.update(newest_first[:keep])
        if 0 < keep < len(newest_first):  # a table passes over damaged runs, to an older one
            spared.update(islice(filter(_has_intact_records, newest_first), 1))
    return spared


def _experiment(path: Path) -> Hashable:
    """Return what the run shares with its repeats. One that can't be read has none."""
    with suppress(TelemetryError, OSError):
        return proof_of(run := RunDir(path)), repeat_of(run)
    return path


def _state(path: Path) -> tuple[str, bool]:
    """Return the verdict, and whether the run waits to be resumed."""
    verdict = verdict_of(path)
    return verdict, verdict in CUT_SHORT and os.path.exists(path / CHECKPOINT)


def _has_intact_records(path: Path) -> bool:
    try:
        run = RunDir(path)
        run.telemetry, origin_of(run)
    except TelemetryError, OSError:
        return False
    return True


def _is_old(path: Path, older: timedelta | None, now: datetime) -> bool:
    name = RunName.parse(path.name)
    if older is None or name is None:
        return older is None
    try:
        begun = datetime.strptime(name.time[:15] + "Z", "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except ValueError:  # not a time
        return False
    return now - begun > older


def may_be_alive(path: Path) -> bool:
    """Whether the run has running processes, or this can't be found out."""
    alive = trace(path, quiet_s=QUIET_S)
    return alive.launcher is not None or bool(alive.others) or alive.going
