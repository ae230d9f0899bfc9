"""What tuning has chosen: a small file for each search, in the folder `tuning` beside the runs.

So tables and the portal know the winners without experiments.yaml or the user's code, and also
after the tuning runs were deleted. A winner replaces the earlier ones of its experiment and
baseline that differ only in code, the contents of data, `tune` or `eval`. Those for other settings
stay.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from glob import escape
from pathlib import Path
from typing import Any

import orjson
from pydantic import TypeAdapter, ValidationError

from flame.config.checks.differences import as_counted, flat_settings, flatten, is_below
from flame.config.files.tuning_grids import SUFFIX
from flame.config.fingerprint import condition_fp, seedless_fp
from flame.errors import ConfigError, TelemetryError, type_of
from flame.policies.setting_aliases import implied_by, stored_path
from flame.store.arms import is_whole
from flame.store.curve_file import run_at
from flame.store.digest_aliases import SameCode
from flame.store.files.run_marks import mark
from flame.store.flame_code import FlameCode
from flame.store.identity import compare_runs
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably
from flame.system.quoting import name_part
from flame.user_code.module_search import short_digest

FOLDER = "tuning"
NAMES = f"*_{'[0-9a-f]' * 12}.json"
"""A user's own folder of this name may have other files."""
BEGUN, CODE = ".begun", ".source"
LOST = "has crashed, and so lost: "
"""In a doubt, an error follows these words."""


@dataclass(frozen=True, slots=True)
class Winner:
    """The result of tuning one baseline.

    key: that of its `Search`.
    time: when it was chosen, written as in the names of runs.
    untuned, chosen: the `seedless_fp` of the baseline before tuning, and at its best `point`.
    how: by what it was chosen, and on which seeds, in words.
    doubts: what a reader must know of the choice, such as that it lies on the edge of the grid.
    shared: the `condition_fp` at its best point, which has the contents of the devices' files.
    seeds, is_one_job: the seeds that the experiment asks for, and `Tune.is_one_job`.
    flame: the code that has made its tuning runs. Release 0.7 didn't record it.

    A baseline without a grid has one too, with an empty point, so that it is replaced like others.
    """

    run_set: str
    baseline: str
    key: str
    time: str
    untuned: str
    chosen: str
    point: dict[str, Any]
    grid: dict[str, list[Any]]
    how: str
    doubts: list[str]
    shared: str = ""
    seeds: Sequence[int] = ()
    is_one_job: bool = False
    flame: Sequence[FlameCode] = (FlameCode("0.7.0"),)

    @property
    def tuned(self) -> set[str]:
        """The settings that it has chosen, as tables name them."""
        names = {name for name, _ in flatten(self.point | implied_by(self.point))}
        return {stored_path(name).removesuffix(".type") for name in names}

    def write(self, runs: Path) -> None:
        # Other data may give the same search another winner, and the former one must stay known.
        digest = short_digest(f"{self.key} {self.chosen} {self.shared}".encode())
        name = f"{name_part(self.run_set)}_{name_part(self.baseline)}_{digest}.json"
        write_durably(runs / FOLDER / name, orjson.dumps(self, option=orjson.OPT_INDENT_2))


_WINNER = TypeAdapter(Winner)


class Winners:
    """The winners in a folder of runs. Raises ConfigError if a file can't be read."""

    def __init__(self, runs: Path) -> None:
        self.all = sorted(map(_read, (runs / FOLDER).glob(NAMES)), key=lambda each: each.time)
        self._runs, self._same_code = runs, SameCode([runs])
        begun = [file.name.removesuffix(BEGUN) for file in (runs / FOLDER).glob(f"*{BEGUN}")]
        self._tuned = {name + SUFFIX: name for name in (*begun, *(w.run_set for w in self.all))}

    @staticmethod
    def announce(runs: Path, run_set: str) -> None:
        """Let the tuning runs of an experiment be known as such before it has a winner."""
        with suppress(OSError):  # a finished tuning may be read-only, and a new run says so itself
            write_durably(runs / FOLDER / f"{run_set}{BEGUN}", b"")

    def elect(self, winner: Winner, trial: RunDir | None) -> None:
        """Record a winner, and mark the other seeds of its settings that no longer belong to it.

        These were taken out of the experiment, or had other data or values than this trial.
        """
        arm = winner.run_set, winner.chosen
        last = next((w for w in reversed(self.all) if (w.run_set, w.chosen) == arm), winner)
        asked = winner.seeds
        if winner.is_one_job and last.is_one_job:
            winner = replace(winner, seeds=sorted({*last.seeds, *asked}))
        for run in self._stored(winner.run_set):
            if run.path.is_dir() and winner.chosen in self._fingerprints(run):
                is_taken_out = run.condition.seed in {*last.seeds} - {*winner.seeds}
                seeds = run.condition.seed, *asked[:1]  # today's script may hold the latter
                if run.condition.seed in asked:
                    mark(run.path, is_of_sweep=False)
                elif is_taken_out or (trial and compare_runs(run, trial, seeds).inputs):
                    mark(run.path, is_of_sweep=True)
        try:
            winner.write(self._runs)
        except OSError as error:
            known = ((each.key, each.chosen, each.shared) for each in self.all)
            if (winner.key, winner.chosen, winner.shared) not in known:
                raise ConfigError(
                    f"the result of the tuning can't be stored in `{self._runs}`: {error.strerror}",
                    "make room, or copy the folder to where you can write; finished runs are kept",
                ) from None

    def point_of(self, key: str) -> dict[str, Any] | None:
        """Return the last best point of a search; None if that hasn't been made."""
        return next((each.point for each in reversed(self.all) if each.key == key), None)

    def tuned_by(self, run: RunDir) -> str | None:
        """Return the experiment that a run has served to tune; None for any other run."""
        return self._tuned.get(run.name.run_set) if run.name else None

    def of(self, run: RunDir) -> Winner | None:
        """Return the present winner whose settings a run has, if there is one."""
        present = (each for each in self._won_by(run) if each is self._successors[id(each)])
        return next((each for each in present if each.point), None)

    def has_replaced(self, run: RunDir) -> bool:
        """Whether a run has the settings of a former winner, and wasn't asked for since."""
        later = [(each, self._successors[id(each)]) for each in self._won_by(run)]
        is_present = any(each is successor for each, successor in later)
        return not is_present and any(run.label < successor.time for _, successor in later)

    def _won_by(self, run: RunDir) -> list[Winner]:
        if not self.all or run.name is None:
            return []
        run_set, its = run.name.run_set, self._fingerprints(run)
        won = (each for each in self.all[::-1] if each.run_set == run_set and each.chosen in its)
        return [each for each in won if each.shared in ("", its[each.chosen])]

    def _fingerprints(self, run: RunDir) -> dict[str, str]:
        """Return its `condition_fp` by its `seedless_fp`, for each digest of its code."""
        found = {seedless_fp(each): condition_fp(each) for each in self._same_code.versions(run)}
        return found | {run.seedless_fp: run.condition_fp}

    @cached_property
    def _successors(self) -> dict[int, Winner]:
        """The newest winner that replaces each one, or else that itself."""
        return {
            id(old): next(new for new in reversed(self.all) if self._replaces(new, old))
            for old in self.all
        }

    def _replaces(self, new: Winner, old: Winner) -> bool:
        if (new.run_set, new.baseline) != (old.run_set, old.baseline):
            return False
        if new.untuned == old.untuned or (new.point and new.key == old.key):
            return True
        if not {new.chosen, old.chosen} <= self._settings.keys():
            return False
        one, other = self._settings[new.chosen], self._settings[old.chosen]
        apart = {name for name in one | other if one.get(name) != other.get(name)}
        # An edit may give a class another field.
        edited = [name.removesuffix(CODE) for name in apart if name.endswith(CODE)]
        revised = {name for name in one.keys() ^ other.keys() if is_below(name, edited)}
        revised |= {*filter(is_revision, apart)}
        # Without a revision, what only one has tuned was given to the other, as by a flag.
        tuned = new.tuned | old.tuned if revised else new.tuned & old.tuned
        return all(is_below(name, [*tuned, "limits"]) for name in apart - revised)

    @cached_property
    def _settings(self) -> dict[str, dict[str, Any]]:
        """The settings of the experiments' runs, by their `seedless_fp`."""
        runs = (run for name in self._tuned.values() for run in self._stored(name))
        conditions = {run.seedless_fp: run.condition for run in runs}
        return {
            key: as_counted(flat_settings(each)) | {"seed": None}
            for key, each in conditions.items()
        }

    def _stored(self, run_set: str) -> Iterator[RunDir]:
        """Yield the whole runs of an experiment."""
        for path in self._runs.glob(f"*Z_{escape(run_set)}_*"):
            with suppress(TelemetryError):
                run = run_at(path)
                if is_whole(run):
                    yield run


def is_revision(setting: str) -> bool:
    """Whether another value of a setting makes a new version of a study, and not another one."""
    return setting.endswith(CODE) or is_below(setting, ["eval"])


def _read(file: Path) -> Winner:
    try:
        winner = _WINNER.validate_json(file.read_bytes())
    except OSError, ValidationError:
        hint = "delete it, and run its experiment again, which keeps all finished runs"
        raise ConfigError(f"`{file}` can't be read as the result of a tuning", hint) from None
    parts = (doubt.partition(LOST) for doubt in winner.doubts)  # tables are made for others too
    return replace(winner, doubts=[at + lost + (lost and type_of(why)) for at, lost, why in parts])
