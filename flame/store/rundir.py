"""The run directory, and which runs make a pair.

    runs/<UTC time>_<experiment>_<baseline>_n<N>_s<seed>_<real|sim>/
        condition.json   what was run: condition, world, fingerprints, library versions
        verdict.json     how it ended; missing while the run is going on, or after a crash
        checksums.json   sizes and checksums of the other files, once the run has ended
        checkpoint       the state to resume from (`flame resume`)
        clients/         personal models, which clients.json lists
        code/            the user's code that it ran (`flame.user_code.stored_code`)
        cpu.json         the CPU time that a simulation has used so far
        final.json       the scores of the last model, with `eval.final`
        model.json       how far training has moved the weights in model.safetensors
        origin.json      the data, weights, code and hosts that it was computed from and on
        order.json       of a twin: the rows that its real run released
        unscored         its last model is still to be scored, so the verdict doesn't count yet
        wanted           when it was last reused in place of a newer run with other values
        telemetry/       journal/   blobs/   logs/

A baseline's name may contain underscores, an experiment's may not. What a run is, is defined by its
condition.json; the name must agree with it.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Any, Literal, Self, cast

import orjson
from pydantic import TypeAdapter, ValidationError

import flame
from flame.config import Condition, World
from flame.config.checks.ranges import ANY_NUMBERS
from flame.config.fingerprint import condition_fp, named_files, run_fp, seedless_fp
from flame.config.plug_in_code import keep_values
from flame.core.messages import SERVER
from flame.errors import ConfigError, TelemetryError
from flame.fleet.work_durations import profiles
from flame.folders import in_order
from flame.migrations import fingerprints
from flame.migrations.added_settings import with_first_defaults
from flame.migrations.conditions import (
    CHECKED_BY,
    CORRECTIONS,
    FORMAT,
    UpgradedCondition,
    release_of,
    upgrade,
)
from flame.migrations.corrections import corrections_of
from flame.migrations.first_release import is_of_first_release
from flame.migrations.former_kernels import had_unfused_fit
from flame.migrations.old_trace_formats import may_be_cut, with_former_skip
from flame.store.parent_classes import Lineage, with_parents
from flame.system.durable_files import write_durably
from flame.system.machine import is_anothers
from flame.system.paths import is_file
from flame.system.quoting import name_part, shell_word
from flame.tasks.task import AUTO, PLAIN
from flame.telemetry.checksums import intact
from flame.telemetry.reader import Telemetry
from flame.user_code.code_copy import (
    Code,
    is_in_project,
    lies_in_a_run,
    named_file,
    project_code,
    running,
    running_code,
)
from flame.user_code.data_store import MissingFile
from flame.user_code.importer import only_loading
from flame.user_code.module_values import LostValues, named, needing_all_values
from flame.user_code.script_classes import OtherPython
from flame.user_code.stored_code import FOLDER as CODE
from flame.user_code.stored_code import is_trusted, read_code, trust

STORED_FORMAT = {"format": FORMAT}
ORDER, MOVED, WANTED, UNSCORED = "order.json", "model.json", "wanted", "unscored"
GOOD = ("COMPLETED", "CONVERGED", "STOPPED_EARLY")
"""Verdicts of runs that ended as they should."""
CUT_SHORT = ("INTERRUPTED", "WALL_CEILING", "CRASH")
"""Verdicts of runs that didn't end by their own stop rules."""
TWINS = "twins"
"""Folder of twins, next to their real runs, so that no figure takes one for a plain simulation."""

_NAME = re.compile(r"(\d{8}T\d{6}(?:\d{0,6})Z)_([^_]+)_(.+)_n(\d+)_s(\d+)_(real|sim)")
_PairKey = tuple[str, str, int, int]


class RunDirError(TelemetryError):
    """A directory that isn't a run, or that contradicts itself. str() names it and says why."""


class CorrectedRun(RunDirError):
    """A run that can't be computed again, since a rule that it followed is gone."""

    hint = "to make it anew, repeat its command"


class UntrustedCode(RunDirError):
    """A run needs its own copy of code or values, which this user hasn't allowed."""


@dataclass(frozen=True, slots=True)
class RunName:
    """The parts of a run directory's name. time: UTC, sorts as text."""

    time: str
    run_set: str
    baseline: str
    clients: int
    seed: int
    world: Literal["real", "sim"]

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """Parse a name; None if it doesn't have this form."""
        match = _NAME.fullmatch(name)
        if match is None:
            return None
        time, run_set, baseline, clients, seed, world = match.groups()
        return cls(
            time, run_set, baseline, int(clients), int(seed), "real" if world == "real" else "sim"
        )

    def __str__(self) -> str:
        return (
            f"{self.time}_{self.run_set}_{self.baseline}_n{self.clients}_s{self.seed}_{self.world}"
        )


@dataclass(frozen=True, slots=True)
class Verdict:
    """The content of verdict.json.

    wall_s: wall seconds from ready to stop.
    virtual_s: the last stamp, in seconds.

    If the server died, all values are those of the last reported close, and `accepts` is None.
    """

    verdict: str
    reason: str
    cycles: int = 0
    commits: int = 0
    accepts: int | None = None
    wall_s: float = 0.0
    virtual_s: float = 0.0
    sim_rate: float | None = None


@dataclass(frozen=True, slots=True)
class Parent:
    """The run that another one was forked from. cycle: the first one that may differ."""

    run: str
    cycle: int


_WORLD, _VERDICT = TypeAdapter(World), TypeAdapter(Verdict)


class RunDir:
    """One run's directory, read when needed. Raises RunDirError if it has no condition.json."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._stored = _load(path / "condition.json")

    def __repr__(self) -> str:
        return f"RunDir({str(self.path)!r})"

    @property
    def label(self) -> str:
        """The directory's name."""
        return self.path.resolve().name

    @property
    def last_wanted(self) -> str:
        """Sorts runs by when they began, or were last asked for in place of newer ones."""
        return last_wanted(self.path, self.label)

    def note_wanted(self) -> None:
        with suppress(OSError):  # a kept run may be read-only
            write_durably(self.path / WANTED, f"{datetime.now(UTC):%Y%m%dT%H%M%S%f}Z".encode())

    @property
    def name(self) -> RunName | None:
        """The parts of the directory's name; None if it was renamed."""
        return RunName.parse(self.label)

    @cached_property
    def condition(self) -> Condition:
        """The condition, without importing external code."""
        return self.own_condition

    @cached_property
    def own_condition(self) -> Condition:
        """The condition as it is stored, also after `count_as`."""
        stored = _valid(self._settings_file, lambda: Condition.stored(self._upgraded.plain))
        return cast(Condition, with_first_defaults(stored))

    @property
    def lineages(self) -> dict[str, Lineage]:
        """The built-in parents of the user's classes. Runs before 0.14 haven't stored them."""
        return dict(self._stored.get("lineages", {}))

    @cached_property
    def inherited(self) -> Condition:
        """The condition with each of those classes as its parent, to read inherited settings."""
        return with_parents(self.condition, self.lineages)

    @cached_property
    def acting(self) -> Condition:
        """`inherited` only for classes that change nothing, whose decisions are the parent's."""
        alike = {name: each for name, each in self.lineages.items() if each.get("is_alike")}
        return with_parents(self.condition, alike)

    @cached_property
    def _upgraded(self) -> UpgradedCondition:
        ending = "", ""
        with suppress(RunDirError):  # the condition doesn't need a whole verdict
            ending = (end.verdict, end.reason) if (end := self.verdict) else ending
        stored = self._stored
        return _valid(
            self._settings_file, lambda: with_former_skip(upgrade(stored, *ending), stored)
        )

    @cached_property
    def release(self) -> tuple[int, ...]:
        """The release of flame that began it, such as (0, 13)."""
        return _valid(self._settings_file, lambda: release_of(self._stored))

    @cached_property
    def corrections(self) -> frozenset[str]:
        """The rules that may have changed its results, and that flame has since corrected."""
        switches = self._upgraded.switches
        return _valid(self._settings_file, lambda: corrections_of(self, self._stored, switches))

    def stored_corrections(self) -> dict[str, Any]:
        """Return what a curve file needs, since it lacks the records that tell the corrections."""
        return {CORRECTIONS: sorted(self.corrections), CHECKED_BY: flame.__version__}

    @property
    def has_all_records(self) -> bool:
        return (end := self.verdict) is not None and end.verdict not in CUT_SHORT

    @property
    def repeatable(self) -> Condition:
        """`runnable`, to compute the run again or further. Raises RunDirError if it can't be."""
        if not self.corrections:
            return self.with_its_kernels
        weights, way_on = (
            self.path / "model.safetensors",
            "It has no weights for `start_from`, so run it anew",
        )
        if weights.is_file():
            start = shell_word(f"start_from={weights}")
            way_on = f"To go on from its weights, make a new run with `--set {start}`"
        raise CorrectedRun(
            f"`{self.label}` {describe_corrections(self.corrections)}. It opens in tables and"
            f" figures, but can't be computed again or further. {way_on}"
        )

    @cached_property
    def runnable(self) -> Condition:
        """The condition, with the code of its plug-ins. This executes the run's own copy of it.

        Raises RunDirError if that isn't trusted, or is missing or changed.
        """
        with only_loading(), self.running() as condition:
            return condition

    @contextmanager
    def running(self) -> Iterator[Condition]:
        """Yield `runnable`, while imports and modules have the run's code and values."""
        code = self.code_to_run()

        def load() -> Condition:
            stack.enter_context(running(code))
            loaded = Condition.model_validate(self._upgraded.plain, context=ANY_NUMBERS)
            return cast(Condition, with_first_defaults(loaded))

        with ExitStack() as stack:
            yield keep_values(_valid(self._settings_file, load), code.values)

    @cached_property
    def code(self) -> Code | None:
        """Its copy of the user's code; None if it has none. Raises RunDirError if changed."""
        try:
            return read_code(self.path)
        except ValueError as error:
            raise RunDirError(str(error)) from None

    def trust_code(self) -> None:
        """Allow the code in this run's folder to be executed, whoever has written it."""
        if self.code is not None:
            trust(self.code)

    def code_to_run(self) -> Code:
        """Return its own copy if that is trusted, or else the project's. Raises RunDirError."""
        kept = self.code.sources if self.code else {}
        for where in self.condition.external:
            if where not in kept and lies_in_a_run(where):
                raise RunDirError(
                    f"`{self.label}` names `{where}`, which is in the folder of a run, and not in"
                    " your project; such code is never executed"
                )
        if self.code is None:
            return Code()
        if is_trusted(self.code):
            return self.code
        lacking = "code that you haven't run before, and that your project doesn't have"
        if all(map(is_in_project, kept)) and (own := project_code(self.code)) is not None:
            values = self.code.values.only_compared() if self.code.values else None
            try:
                with needing_all_values(), running(replace(own, values=values)):
                    return own
            except LostValues as lost:
                lacking = f"code with other values of {named(lost.names)} than your project gives"
        raise UntrustedCode(
            f"`{self.label}` has {lacking}; read it in `{self.path / CODE}`, and if you trust it,"
            " add `--trust-code` to `flame repeat`, `resume`, `replay` or `twin`"
        )

    def check_code_at_hand(self) -> None:
        """Raise RunDirError if only the run's copy has its code. Looking must not execute that."""
        if self.code is None:  # it has no plug-ins, or is of version 0.3 or before
            for where in self.condition.external:
                if not is_in_project(where) and is_anothers(named_file(where)):
                    raise RunDirError(
                        f"`{where}` is another user's code;"
                        f" `flame replay {shell_word(self.path)}` executes it"
                    )
            return
        if self.code.sources.items() <= running_code().sources.items():
            return
        may_search = is_trusted(self.code) or all(map(is_in_project, self.code.sources))
        if not may_search or project_code(self.code) is None:
            raise RunDirError(
                "this run's code has been edited since, or is in no module of your project;"
                f" `flame replay {shell_word(self.path)}` runs its own copy"
            )

    @cached_property
    def delays(self) -> dict[str, int]:
        """Modelled ns of each client's work.

        If the run has too many to list them, these are the clients that had an assignment, each
        with the work of its first.
        """
        named = (
            self.telemetry.frame("run_meta")
            .select("nodes", "delays")
            .drop_nulls()
            .explode("nodes", "delays")
        )
        if not named.height:  # an old run, where all clients had one unit of work
            return {
                node: each.delay_ns
                for node, each in profiles(
                    self.runnable, dict.fromkeys(self.condition.nodes, 1)
                ).items()
            }
        listed = {node: delay for node, delay in named.iter_rows() if node != SERVER}
        if listed:
            return listed
        assigned = self.telemetry.frame("dispatch", "trainer", "work_ns").drop_nulls()
        return dict(assigned.reverse().iter_rows())

    @cached_property
    def world(self) -> World:
        """How the run was carried out."""
        return _validate(_WORLD, self._settings_file, self._field("world"))

    @property
    def run_fp(self) -> str:
        """Fingerprint of the whole condition. A real and a simulated run with the same one are a
        pair.
        """
        return self._migrated.get("run_fp") or str(self._field("run_fp"))

    @property
    def condition_fp(self) -> str:
        """Fingerprint of the fields that compared baselines share."""
        return self._migrated.get("condition_fp") or str(self._field("condition_fp"))

    @cached_property
    def seedless_fp(self) -> str:
        """Fingerprint of what all seeds of its condition share."""
        return seedless_fp(self.condition)

    @property
    def is_of_first_release(self) -> bool:
        """Whether version 0.1 started it."""
        return is_of_first_release(self._stored)

    @cached_property
    def _migrated(self) -> dict[str, str]:
        if self.is_of_first_release:
            return fingerprints.modern_fingerprints(self._stored, self.condition)
        if may_be_cut(self._stored):
            return fingerprints.with_written_skip(self._stored, self.condition)
        return {}

    def run_fp_as(self, condition: Condition) -> str:
        """Return the fingerprint that it would have with this condition's digests of its code."""
        is_scheduled = run_fp(self.own_condition, "at_arrival") == self._field("run_fp")
        return run_fp(condition, "at_arrival" if is_scheduled else None)

    def changed_files(self) -> str | None:
        """Say if a file of devices, availability or first weights isn't the one that it had."""
        files = named_files(self.condition).values()
        if not files or condition_fp(self.condition) == self.condition_fp:
            return None
        names = " or ".join(f"`{file}`" for file in files)
        return f"{names} is missing, or has changed since it started"

    def count_as(self, condition: Condition) -> None:
        """Take the run for one of this condition, which has other digests of the same code."""
        self.condition = Condition.stored(
            condition.model_dump(mode="json") | {"seed": self.condition.seed}
        )
        self.seedless_fp = seedless_fp(self.condition)
        self._migrated = {
            "run_fp": self.run_fp_as(self.condition),
            "condition_fp": condition_fp(self.condition),
        }

    def pairs_with(self, other: "RunDir") -> bool:
        """Whether both ran the same condition."""
        if self.run_fp == other.run_fp:
            return True
        return (
            self.is_of_first_release != other.is_of_first_release
            and fingerprints.differ_in_wall_limit_only(
                self.condition, self.run_fp, other.condition, other.run_fp
            )
        )

    @property
    def run(self) -> str:
        """The run's id in its telemetry."""
        return str(self._field("run"))

    @property
    def parent(self) -> Parent | None:
        """The run from which this one was forked; None if it wasn't."""
        stored = self._stored.get("parent")
        return None if stored is None else Parent(**stored)

    @property
    def libraries(self) -> dict[str, str]:
        """Library versions, by name."""
        return {str(name): str(version) for name, version in self._field("libraries").items()}

    @property
    def used_kernels(self) -> set[str]:
        """What its processes have computed with, as `Facts.kernels` names it."""
        recorded = self.telemetry.frame("run_meta")["kernels"].drop_nulls()
        return {text.partition("; ")[2] or PLAIN for text in recorded}

    @property
    def with_its_kernels(self) -> Condition:
        """`runnable`, set to torch's own kernels if `auto` has chosen these on a GPU.

        It may choose others there today, with which the run's results would get other bits.
        """
        with suppress(TelemetryError):  # whatever needs the records says so
            gpus = {*self.telemetry.frame("run_meta")["device"].drop_nulls()} - {"cpu"}
            was_plain = self.used_kernels == {PLAIN} or had_unfused_fit(self.runnable, self.release)
            if gpus and self.runnable.kernels == AUTO and was_plain:
                return self.runnable.model_copy(update={"kernels": PLAIN})
        return self.runnable

    @property
    def verdict(self) -> Verdict | None:
        """How the run ended; None while it is going on, or if it crashed without a verdict."""
        return None if (self.path / UNSCORED).exists() else self.verdict_of_training

    @property
    def verdict_of_training(self) -> Verdict | None:
        """The `verdict`, also while its last model is being scored."""
        path = self.path / "verdict.json"
        stored = _read(path)
        return None if stored is None else _validate(_VERDICT, path, stored)

    @property
    def ended(self) -> bool:
        """Whether the run has a verdict."""
        return has_ended(self.path)

    @cached_property
    def telemetry(self) -> Telemetry:
        """The records. Raises TelemetryError if there are none."""
        return Telemetry(self.path / "telemetry")

    @cached_property
    def data_digests(self) -> list[str]:
        """The digests of data and frozen weights that its processes have recorded."""
        return sorted(set(self.telemetry.frame("run_meta")["data"]))

    @property
    def flame_version(self) -> str:
        """The version of flame that began it, with a digest of its code."""
        return str(self._field("code"))

    @property
    def has_journal(self) -> bool:
        return any(file.is_file() for file in (self.path / "journal").glob("*"))

    @property
    def has_order(self) -> bool:
        """Whether it is a twin that follows a recorded order."""
        return (self.path / ORDER).is_file()

    def disagreement(self) -> str | None:
        """Say where the directory's name contradicts the condition; None if it doesn't."""
        name, condition = self.name, self.condition
        if name is None:
            return None
        parts = (
            ("baseline", name_part(name.baseline), name_part(condition.baseline)),
            ("n", name.clients, condition.clients),
            ("s", name.seed, condition.seed),
            ("world", name.world, self.world.kind),
        )
        wrong = [
            f"{key} `{said}` (its condition: `{true}`)" for key, said, true in parts if said != true
        ]
        return f"the name of `{self.label}` says {', '.join(wrong)}" if wrong else None

    @property
    def _settings_file(self) -> Path:
        return self.path / "condition.json"

    def _field(self, key: str) -> Any:
        if key not in self._stored:
            raise RunDirError(f"`{self._settings_file}` has no `{key}`")
        return self._stored[key]


@dataclass(frozen=True, slots=True)
class RunPair:
    """A real and a simulated run of the same condition."""

    real: RunDir
    sim: RunDir


def describe_corrections(names: Iterable[str]) -> str:
    rules = ", ".join(sorted(names))
    return f"followed rules that flame has since corrected ({rules}; see CHANGELOG.md)"


def has_ended(run: Path) -> bool:
    """Whether a run has a verdict, and all the scores that it was asked for."""
    return (run / "verdict.json").is_file() and not (run / UNSCORED).exists()


def last_wanted(run: Path, label: str = "") -> str:
    """Return the time in a run's file `wanted`, or else its name, which begins with a time."""
    with suppress(OSError, ValueError):
        return (run / WANTED).read_text("ascii")
    return label or run.name


def is_run(path: Path) -> bool:
    """Whether the folder is a run directory. One that can't be accessed counts as one; opening it
    gives the reason.
    """
    try:
        return is_file(path / "condition.json")
    except OSError:
        return True


def named_like_runs(folder: Path) -> list[Path]:
    """Return the directories in a folder that have the name of a run, oldest first."""
    paths = in_order(folder.iterdir()) if folder.is_dir() else []
    return [path for path in paths if RunName.parse(path.name) and path.is_dir()]


def survey(
    folder: Path, *, crashed: bool = False, was_killed: Callable[[Path], bool] = lambda _: False
) -> tuple[list[RunDir], list[str]]:
    """Return the runs in a folder that didn't crash, oldest first, and why the others were left
    out.

    crashed: include those that ended as CRASH, so that no older run is judged in their place.
    was_killed: which runs without a verdict to include, for the same reason.
    """
    runs: list[RunDir] = []
    left_out: list[str] = []
    for path in named_like_runs(folder):
        try:
            verdict = (run := RunDir(path)).verdict
            if verdict is None and not was_killed(path):
                left_out.append(f"`{path.name}` has no verdict: it is still running, or crashed")
            elif verdict and verdict.verdict == "CRASH" and not crashed:
                left_out.append(f"`{path.name}` ended as CRASH: {verdict.reason}")
            elif disagreement := run.disagreement():
                left_out.append(disagreement)
            else:
                runs.append(run)
        except RunDirError as error:
            left_out.append(str(error))
    return runs, left_out


def pair_up(runs: list[RunDir]) -> list[RunPair]:
    """Return the newest pair among these runs for each (experiment, baseline, n, seed)."""
    newest = defaultdict[tuple[_PairKey, str], dict[str, RunDir]](dict)
    for run in sorted(runs, key=_time):
        run_set, condition = run.name.run_set if run.name else "", run.condition
        key = run_set, condition.baseline, condition.clients, condition.seed
        newest[key, run.run_fp][run.world.kind] = run
    twins, pairs = _twins_beside(runs), defaultdict[_PairKey, list[RunPair]](list)
    for (key, _), worlds in newest.items():
        real, sim = worlds.get("real"), worlds.get("sim")
        twin = twins.get(real.run) if real else None
        # A twin that follows an order predicts nothing, so it can't answer for a run that does.
        if twin and not (twin.has_order and sim):
            sim = twin
        if real and sim:
            pairs[key].append(RunPair(real, sim))
    return [
        max(pairs[key], key=lambda pair: max(_time(pair.real), _time(pair.sim)))
        for key in sorted(pairs)
    ]


def _twins_beside(runs: list[RunDir]) -> dict[str | None, RunDir]:
    """Return the newest twin of each real run, by the id of that run."""
    folders = {run.path.resolve().parent / TWINS for run in runs}
    found = (twin for folder in folders for twin in survey(folder, crashed=True)[0])
    return {twin.world.twin_of: twin for twin in found}


def _time(run: RunDir) -> str:
    return run.last_wanted if run.name else ""


def _validate[M](model: TypeAdapter[M], path: Path, stored: Any) -> M:
    """Validate stored JSON. Raises RunDirError with the field."""
    return _valid(path, lambda: model.validate_json(orjson.dumps(stored)))


def _valid[M](path: Path, read: Callable[[], M]) -> M:
    try:
        return read()
    except (OtherPython, MissingFile) as error:
        raise RunDirError(f"`{path.parent}` can't be loaded: {error}") from None
    except KeyError as error:
        raise RunDirError(f"`{path}` has no `{error.args[0]}`") from None
    except ValidationError as error:
        fault = error.errors()[0]
        place = ".".join(str(part) for part in fault["loc"])
        raise RunDirError(f"`{path}`: `{place}`: {fault['msg']}") from None
    except (
        TypeError,
        ValueError,
        AttributeError,
        ConfigError,
    ) as error:  # of values that it never has
        raise RunDirError(f"`{path}` was changed: {error}") from None


def _load(path: Path) -> dict[str, Any]:
    stored = _read(path)
    if stored is None:
        raise RunDirError(f"`{path.parent}` isn't a run directory: it has no {path.name}")
    return stored


def _read(path: Path) -> dict[str, Any] | None:
    """Return the JSON object in a file; None if there is no such file.

    Raises RunDirError if it can't be read, or was changed after the end of the run.
    """
    try:
        intact(path.parent, path.name)
        stored = path.read_bytes()
    except TelemetryError as error:
        raise RunDirError(str(error)) from None
    except FileNotFoundError, NotADirectoryError, IsADirectoryError:
        return None
    except OSError as error:
        raise RunDirError(f"`{path}` can't be read: {error.strerror}") from None
    try:
        plain = orjson.loads(stored)
    except ValueError as error:
        raise RunDirError(f"`{path}` is corrupt: {error}") from None
    if not isinstance(plain, dict):
        raise RunDirError(f"`{path}` isn't a JSON object")
    return plain
