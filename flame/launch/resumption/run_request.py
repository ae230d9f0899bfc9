"""A run that somebody asks for, and the stored runs that have its settings."""

import os
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import flame
from flame.config.checks.differences import has_kernels_of
from flame.config.condition import Condition
from flame.config.plug_in_code import (
    CODE_LOCK,
    code_of,
    code_with_values,
    run_fp_with,
    with_sources,
)
from flame.config.stop_rules import STOPPED_EARLY, StopRules
from flame.config.world import World
from flame.errors import ConfigError, TelemetryError
from flame.launch.resumption.continuation_rules import EXTENDABLE, stops_later, with_stop
from flame.store.arms import can_serve
from flame.store.identity import settings_without_code
from flame.store.provenance import Origin, origin_of, origin_of_code, record_of
from flame.store.rundir import RunDir, RunName, named_like_runs
from flame.store.variable_differences import other_readable_values
from flame.system.call_cache import memoized, one_call
from flame.system.quoting import name_part
from flame.user_code.code_copy import EARLIER_SOURCES, Code, copied_source, module_of
from flame.user_code.inputs.recorder import ignored_names
from flame.user_code.project_paths import script_folder
from flame.user_code.script_classes import PYTHON, PickledClasses
from flame.user_code.stored_code import is_trusted, made_with
from flame.user_code.value_digests import names_a_copy

SHORTER = (*EXTENDABLE, "CONVERGED", STOPPED_EARLY, "STALLED")
"""A run that a rule has ended is extended too, and not kept: its row needs the higher limit, and
with `eval.seconds` the rule may have acted only after the lower one."""


@dataclass(frozen=True)
class RunRequest:
    """The user's code and values are taken when they are first needed.

    rerun_outdated: no run counts that other code of flame made.
    any_run_set: runs of other experiments count too, as they do for a point of a grid.
    may_extend: it will be made where the shorter runs are.
    marks: those of the changes for which the user has vouched at a terminal.
    """

    condition: Condition
    world: World
    run_set: str
    runs: Path
    rerun_outdated: bool = False
    any_run_set: bool = False
    may_extend: bool = True
    marks: set[str] = field(default_factory=set, compare=False)

    @cached_property
    def code(self) -> Code:
        note_earlier_sources(self.condition, self.runs)
        return code_with_values(self.condition)

    @cached_property
    def origin(self) -> Origin:
        """What is known of a new run's origin without loading its data."""
        return origin_of_code(self.code)

    @cached_property
    def fingerprint(self) -> str:
        return run_fp_with(self.condition, self.code)

    def equal_runs(self) -> list[StoredRun]:
        """Return the runs with its settings and files, and any code, the last wanted one first."""
        return self._with_its_kernels(self._runs_that(self._is_equal, self.any_run_set))

    def shorter_runs(self) -> list[StoredRun]:
        """Return the runs that only stopped sooner, the longest one first."""
        found = self._with_its_kernels(self._runs_that(self._is_shorter)) if self.may_extend else []
        return sorted(found, key=lambda run: -run.verdict.cycles if run.verdict else 0)

    def runs_of_any_code(self) -> list[StoredRun]:
        """Return the runs with its settings, the last wanted one first."""
        return self._runs_that(lambda run: run.settings == self._settings)

    def show_instead_of_others(self, path: Path) -> None:
        """Let tables and figures show this run, although others of its settings may be newer."""
        others = [*self.equal_runs()[:1], *self.runs_of_any_code()[:1]]
        if any(other.path != path for other in others):
            StoredRuns.at(path).note_wanted()

    def _runs_that(
        self, fits: Callable[[StoredRun], bool], any_run_set: bool = False
    ) -> list[StoredRun]:
        found, own = [], name_part(self.run_set).replace("_", "-")
        for run in StoredRuns.of(self.runs).named_like(self.condition):
            with suppress(TelemetryError):
                if (any_run_set or run.run_set == own) and fits(run) and can_serve(run, self.world):
                    found.append(run)
        return sorted(found, key=lambda run: run.last_wanted, reverse=True)

    def _with_its_kernels(self, runs: list[StoredRun]) -> list[StoredRun]:
        return [run for run in runs if has_kernels_of(self.condition, run.condition)]

    def _is_equal(self, run: StoredRun) -> bool:
        if self.fingerprint == run.run_fp:
            return True
        is_alike = self.code.sources and run.settings == self._settings
        return bool(is_alike) and self.fingerprint == self._todays_fp(run)

    @cached_property
    def _settings(self) -> str:
        return settings_without_code(self.condition)

    def _todays_fp(self, run: StoredRun) -> str:
        """Return the fingerprint that a run would have with today's code."""
        condition = with_sources(run.condition, self.code.sources)
        is_own = condition is run.condition or run.changed_files()
        return run.run_fp if is_own else run.run_fp_as(condition)

    def _is_shorter(self, run: StoredRun) -> bool:
        stop = run.condition.stop
        if not (stops_later(stop, self.condition.stop) and self._fits_with(stop, run)):
            return False
        verdict = run.verdict
        return verdict is not None and verdict.verdict in SHORTER and verdict.cycles > 0

    def _fits_with(self, stop: StopRules, run: StoredRun) -> bool:
        key = self.fingerprint, stop.model_dump_json()
        return self._todays_fp(run) == memoized(
            key, lambda: run_fp_with(with_stop(self.condition, stop), self.code)
        )


# ---- The runs of a folder, of which one call of flame reads each description once.


class StoredRun(RunDir):
    """A run that remembers what a study asks of it for each of its conditions."""

    def __init__(self, path: Path, run_set: str) -> None:
        super().__init__(path)
        self.run_set = run_set

    @cached_property
    def settings(self) -> str:
        """Its settings without the user's code. Raises TelemetryError."""
        return settings_without_code(self.condition)


class StoredRuns:
    """Follows a folder, to which other jobs may add runs."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._listed = folder, set[str]()
        self._named = defaultdict[tuple[str, int], dict[str, str]](dict)
        self._opened: dict[str, StoredRun] = {}

    @classmethod
    def of(cls, folder: Path) -> "StoredRuns":
        return memoized((cls, folder), lambda: cls(folder))

    @classmethod
    def at(cls, path: Path) -> RunDir:
        """Return a run, without reading it again if this call has."""
        return cls.of(path.parent)._opened.get(path.name) or RunDir(path)

    def named_like(self, condition: Condition) -> list[StoredRun]:
        """Return the runs with the baseline and the seed of a condition, oldest first."""
        present = self._list()
        for entry in present - self._listed:
            if (name := RunName.parse(entry)) is not None:
                self._named[name_part(name.baseline), name.seed][entry] = name.run_set
        self._listed = present
        run_sets = self._named[name_part(condition.baseline), condition.seed]
        entries = sorted(present & run_sets.keys())
        for entry in (entry for entry in entries if entry not in self._opened):
            with suppress(TelemetryError):  # it may be just beginning
                self._opened[entry] = StoredRun(self._folder / entry, run_sets[entry])
        return [self._opened[entry] for entry in entries if entry in self._opened]

    def _list(self) -> set[str]:
        try:
            return {*os.listdir(self._folder)} if self._folder.is_dir() else set()
        except OSError as error:
            what = f"`{self._folder}` can't be read: {error.strerror}"
            raise ConfigError(what, "use another folder: `--runs DIR`") from None


# ---- Finds the stored runs that have the user's classes under another digest.
#
# A digest counts paths from the script's folder, so it changes when the script moves within its
# project. Another release or Python may give another one too: those up to 0.14 hashed bytecode. So
# the classes of such a run are loaded, if they are trusted, and hashed as today's are. None of
# their functions is called. New runs record the digests that were found, so that tables give all
# one row.
#
# The same goes for a run from before `FLAME_IGNORES` has listed a variable of the script.


@one_call()
def note_earlier_sources(condition: Condition, runs: Path) -> None:
    """Let the `Code` of a condition have the other digests of its classes among some runs."""
    with CODE_LOCK:
        code = code_of(condition)
    if code.cells is None or {*code.sources.values()} <= {*code.same_sources.values()}:
        return

    def note() -> None:
        for run in memoized((_made_otherwise, runs), lambda: [*_made_otherwise(runs)]):
            for its, todays in same_sources(run, code).items():
                EARLIER_SOURCES[todays].add(its)

    memoized((note_earlier_sources, runs, *code.sources.values()), note)


def same_sources(run: RunDir, code: Code, *, may_move: bool = True) -> dict[str, str]:
    """Return today's digest for each other one that the run has of the same class.

    may_move: also if the paths are the same, and only the script is elsewhere.
    """
    with suppress(TelemetryError):
        ignored = record.ignored if (record := record_of(run)) else ()
        if run.code and (_is_made_otherwise(run) or {*ignored_names()} - {*ignored}):
            return {
                its: todays
                for where, its in run.code.sources.items()
                if names_a_copy(module_of(where), where)
                and (todays := code.sources.get(where, its)) != its
                and todays in _sources_of_class(run, where, code, may_move=may_move)
            }
    return {}


def _sources_of_class(run: RunDir, where: str, code: Code, *, may_move: bool) -> Iterator[object]:
    stored, today = run.code, Origin(script_values=code.script_values)
    if stored and stored.cells and not other_readable_values(origin_of(run), today):
        folders = [stored.cells.folder or script_folder(), *([script_folder()] if may_move else [])]
        for folder in folders if is_trusted(stored) else ():
            yield _source(stored, where, run.condition.seed, folder)


def _made_otherwise(runs: Path) -> Iterator[RunDir]:
    with suppress(OSError):  # whatever needs the folder says so
        for path in named_like_runs(runs):
            with suppress(TelemetryError):
                if made_with(path) and _is_made_otherwise(run := RunDir(path)):
                    yield run


def _is_made_otherwise(run: RunDir) -> bool:
    is_of_release = run.flame_version.partition("+")[0] == flame.__version__
    return not is_of_release or made_with(run.path) != (PYTHON, script_folder().as_posix())


def _source(stored: Code, where: str, seed: int, folder: Path) -> str | None:
    def load(cells: PickledClasses) -> dict[str, type]:
        with suppress(Exception):  # then they count as other classes
            return {f"{each.__module__}:{each.__qualname__}": each for each in cells.load()[0]}
        return {}

    cells = stored.cells
    assert cells is not None
    with CODE_LOCK, suppress(Exception):
        kind = memoized((_source, cells.digest), lambda: load(cells))[where]
        return copied_source(kind, stored.modules, seed, folder)
    return None
