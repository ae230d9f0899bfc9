"""What a run was computed from, besides its settings, and on what.

This is the one check for runs that are continued, reused, averaged or paired. Other code, data or
frozen weights make another experiment. Another device, processor or library changes only the last
bits, so that is allowed, and said. So is other code of flame itself (`flame_code`), since most of
its edits change no result.

A run has this in `origin.json`. For runs of version 0.3 and before it is read from the telemetry.

Data in memory are compared whole, a lazy dataset by 32 rows, and those with `client_size` by the
first client's. Frozen weights that differ between seeds get only a note.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import orjson
from pydantic import TypeAdapter

from flame.config.baselines import UNNAMED, shipped_baselines
from flame.config.condition import Condition
from flame.config.errors import POLICIES
from flame.errors import TelemetryError
from flame.migrations.added import LEGACY
from flame.policies.plugins import outside
from flame.system.durable import write_durably
from flame.system.quoting import shell_word
from flame.telemetry.checksums import intact
from flame.telemetry.curve_file import CurveFile
from flame.telemetry.flame_code import CodeEdits, FlameCode, code_edits
from flame.telemetry.repeated import repeated_arm
from flame.telemetry.rundir import RunDir
from flame.telemetry.user_values import ValuesInRow, notes_on_values
from flame.user_code.cell_digests import names_a_copy
from flame.user_code.cells import PYTHON
from flame.user_code.code import Code, module_of
from flame.user_code.modules import short_digest

NAME = "origin.json"
ROUNDING = ("torch", "numpy", "transformers")
"""Libraries whose version may change the last bits."""
OTHER_CODE = "made with other code than today's"
RERUN = "`--rerun-outdated` (`rerun_outdated=True`) makes such runs again"

Host = Mapping[str, str]
"""`device`, `processor`, `kernels` and versions of libraries, as far as they are known."""


@dataclass(frozen=True, slots=True)
class Origin:
    """Digests and hosts. None stands for what wasn't recorded.

    data: of the data and their split among the trainers, which depends on the seed.
    contents: of the data before they are split.
    frozen, init: of the frozen weights, and the first values of the others.
    hosts: one for each time that the run went on elsewhere, and each kind of host of its Ray
        cluster. The launcher's is the last.
    modules: of the user's modules, by file.
    extends: the shorter run of which it has the first rounds.
    flame: flame's code when it began, and each other one that it may have computed with.
    values: those in the user's modules, as texts (`flame.user_code.values`).
    baseline: of what flame's baseline of its name said; None if flame has none.
    script_values: the texts of the script's variables that its classes read.
    """

    data: str | None = None
    contents: str | None = None
    frozen: str | None = None
    init: str | None = None
    hosts: Sequence[Host] = ()
    modules: Mapping[str, str] | None = None
    extends: str | None = None
    flame: Sequence[FlameCode] = ()
    values: Mapping[str, str] | None = None
    baseline: str | None = None
    script_values: Mapping[str, str] = field(default_factory=dict)

    def write(self, run: Path) -> None:
        write_durably(run / NAME, orjson.dumps(self, option=orjson.OPT_INDENT_2))


_ORIGIN = TypeAdapter(Origin)


def origin_of_code(code: Code) -> Origin:
    """Return the part of an origin that the user's code and values make up."""
    values = code.values.record if code.values else None
    return Origin(modules=code.digests, values=values, script_values=code.script_values)


def origin_of(run: RunDir) -> Origin:
    """Return what a run has recorded. Raises TelemetryError if that was changed."""
    origin = _stored_origin(run)
    return origin if origin.flame else replace(origin, flame=[FlameCode(run.flame_version)])


def _stored_origin(run: RunDir) -> Origin:
    if isinstance(run, CurveFile):
        return run.part("origin", _ORIGIN)
    for file in intact(run.path, NAME):
        try:
            return _ORIGIN.validate_json(file.read_bytes())
        except (OSError, ValueError):
            raise TelemetryError(f"`{file}` can't be read; use a good copy of the run") from None
    has_records = any(run.path.glob("telemetry/*"))
    records = run.telemetry.frame("run_meta").to_dicts() if has_records else []
    if not records:
        return Origin()
    first = records[0]
    host = {name: first[name] for name in ("device", "processor", "kernels") if first[name]}
    host |= {name: version for name, version in run.libraries.items() if name in ROUNDING}
    if run.is_of_first_release:  # its digest of the data can't be computed any more
        return Origin(init=first["init"], hosts=[host])
    data, _, frozen = (first["data"] or "").partition("+")
    return Origin(data or None, None, frozen, first["init"], [host])


def settings_without_code(condition: Condition) -> str:
    """Return all settings that decide as text, without the digests of plug-ins."""
    plain = condition.model_dump(mode="json", exclude={"limits"})
    text = orjson.dumps(plain, option=orjson.OPT_SORT_KEYS).decode()
    for policy in outside(condition):
        text = text.replace(f'"source":"{policy.source}"', "")
    return text


def draws_of(condition: Condition) -> str:
    """Return the settings that determine the split of the data, and the first weights."""
    names = {"seed", "task", "partition", "trainers", "start_from"}
    return condition.model_dump_json(include=names)


@dataclass(slots=True)
class Differences:
    """inputs: what makes them different experiments. remarks: what else the user should know."""

    inputs: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)


def compare(
    one: Origin,
    other: Origin,
    *,
    same_draws: bool = True,
    had_data: Callable[[str], bool] | None = None,
) -> Differences:
    """Name what differs.

    same_draws: whether `draws_of` their conditions is the same. If not, they may well have other
        splits and first weights.
    had_data: tells whether a digest of the first is that of the second's data.
    """
    found = Differences(remarks=[*host_differences(one.hosts, other.hosts)])
    if edited := edited_modules(one, other):
        found.inputs.append(f"other code in {edited}")
    has_other_split = same_draws and _differ(one.data, other.data)
    if has_other_split and had_data is not None:
        has_other_split = not had_data(one.data or "")
    is_comparable = _form(one.contents) == _form(other.contents)
    if has_other_split or (is_comparable and _differ(one.contents, other.contents)):
        found.inputs.append("other data")
    elif not same_draws and _differ(one.contents, other.contents):
        found.remarks.append(
            "other kinds of digests, so it isn't checked that their data are equal"
        )
    if _differ(one.frozen, other.frozen):
        if same_draws:
            found.inputs.append("other frozen weights")
        else:
            found.remarks.append("other frozen weights, as when they are drawn from the seed")
    if same_draws and _differ(one.init, other.init) and not found.inputs:
        if found.remarks:
            found.remarks.append("other first weights, as when hosts round their draws otherwise")
        else:
            found.inputs.append("other first weights")
    return found


def _form(contents: str | None) -> str:
    """Return the suffix by which a digest says how it was computed."""
    return (contents or "").partition("-")[2]


def _differ(one: str | None, other: str | None) -> bool:
    return one is not None and other is not None and one != other


def edited_modules(one: Origin, other: Origin) -> str:
    """Name the files that both have, but with other code."""
    before, after = one.modules or {}, other.modules or {}
    return ", ".join(f"`{file}`" for file in before if _differ(before[file], after.get(file)))


def python_of(run: RunDir) -> str:
    """Return the minor version of Python that made a run, such as `3.11`."""
    return ".".join(run.libraries.get("python", PYTHON).split(".")[:2])


def flame_edits(run: RunDir) -> CodeEdits:
    """Say how the code of flame that made a run differs from today's."""
    return code_edits(origin_of(run).flame)


def baseline_digest(condition: Condition) -> str | None:
    """Return today's `Origin.baseline`."""
    fields = shipped_baselines().get(condition.baseline)
    return short_digest(orjson.dumps(fields, option=orjson.OPT_SORT_KEYS)) if fields else None


def edits_of_user(run: RunDir) -> list[str]:
    """Return the user's files that have other code than the run's copy. This executes nothing."""
    with suppress(TelemetryError):  # whatever needs a damaged copy says so
        return run.code.edited_files() if run.code else []
    return []


def host_differences(one: Sequence[Host], other: Sequence[Host]) -> Iterator[str]:
    for name in dict.fromkeys(name for host in one for name in host):
        first, second = (
            " and ".join(sorted({_kind(name, host[name]) for host in hosts if name in host}))
            for hosts in (one, other)
        )
        if second and first != second:
            yield f"{name} {first} against {second}"


def _kind(name: str, value: str) -> str:
    """Leave out the number of a GPU, which changes no bit. Its model is part of `processor`."""
    return value.partition(":")[0] if name == "device" else value


def legacy_settings(condition: Condition) -> frozenset[str]:
    """Return the settings in which a condition does what flame did before a correction."""

    def found_in(plain: object) -> Iterator[str]:
        if isinstance(plain, dict):
            yield from (name for name in LEGACY if plain.get(name) == "legacy")
            plain = [*plain.values()]
        for inner in plain if isinstance(plain, list) else ():
            yield from found_in(inner)

    return frozenset(found_in(condition.model_dump(mode="json")))


def corrections_between(one: frozenset[str], other: frozenset[str]) -> str | None:
    """Name the `legacy_settings` that only one of two runs has. No fingerprint shows them."""
    if one == other:
        return None
    names = ", ".join(f"`{name}: legacy`" for name in sorted(one ^ other))
    return f"other behaviour, so results may differ (only one has {names}; see docs/upgrading.md)"


def not_recorded(run: RunDir, origin: Origin) -> str | None:
    """Say what a run of an earlier release hasn't recorded, if that matters for it."""
    missing = []
    if run.condition.external and origin.modules is None and run.code is None:
        missing.append("the modules that its plug-ins import")
    if run.is_of_first_release:
        missing.append("its data and its processor")
    return " or ".join(missing) or None


@dataclass(frozen=True, slots=True)
class Shown:
    """What `compare_shown` needs of a run. task: equal for runs that should have the same data."""

    label: str
    origin: Origin
    draws: str
    task: str
    missing: str | None
    legacy: frozenset[str]
    folder: Path | None = None
    """None for a curve file."""
    edited: Sequence[str] = ()
    """Its `edits_of_user`."""
    row: str = field(default="", kw_only=True)
    """Equal for the seeds of one condition."""
    seed: int = field(default=0, kw_only=True)
    python: str = field(default="", kw_only=True)
    """Its version, if the fingerprint has the bytecode of a script."""
    mere_label: str = field(default="", kw_only=True)
    """Its name, if that is no baseline's, and nothing else has chosen an algorithm."""

    @classmethod
    def of(cls, run: RunDir) -> "Shown":
        origin, condition = origin_of(run), run.condition
        precision = {"matmul precision": run.world.matmul_precision or "highest"}
        origin = replace(origin, hosts=[{**host, **precision} for host in origin.hosts])
        task = condition.model_dump_json(include={"task", "trainers"})
        missing, legacy = not_recorded(run, origin), legacy_settings(condition)
        folder, edited = None if isinstance(run, CurveFile) else run.path, edits_of_user(run)
        return cls(
            run.label,
            origin,
            draws_of(condition),
            task,
            missing,
            legacy,
            folder,
            edited,
            row=run.seedless_fp,
            seed=condition.seed,
            python=python_of(run)
            if any(names_a_copy(module_of(each), each) for each in condition.external)
            else "",
            mere_label=condition.baseline if _is_mere_label(condition) else "",
        )


def _is_mere_label(condition: Condition) -> bool:
    if condition.baseline in (UNNAMED, *shipped_baselines()):
        return False
    settings, fields = dict(condition), Condition.model_fields
    return all(
        settings[name]
        == fields[name].get_default(call_default_factory=True, validated_data=settings)
        for name in POLICIES
    )


def compare_shown(runs: Iterable[Shown]) -> Differences:
    """Compare runs that are shown together. Each finding is a sentence, which is given once."""
    inputs, remarks = dict[str, str](), dict[str, str]()
    first_with: dict[str, Shown] = {}
    runs = [*runs]
    for run in runs:
        if run.missing is not None:
            said = f"`{run.label}` is of an earlier release, which didn't record {run.missing}"
            remarks.setdefault(run.missing, said)
        if run.mere_label:
            remarks[run.mere_label] = (
                f"`{run.mere_label}` is only a label on the default method, forward gradients;"
                " flame has no baseline of that name"
            )
        for key in (run.draws, run.task, run.row, ""):
            first = first_with.setdefault(key, run)
            for what, is_input in _between(first, run):
                said = f"`{first.label}` and `{run.label}` have {what}"
                (inputs if is_input else remarks).setdefault(what, said)
    notes = [*notes_on_code(runs), *_note_on_hosts(runs), *remarks.values()]
    notes += notes_on_values(ValuesInRow(run.row, run.seed, run.origin) for run in runs)
    if len(pythons := {run.python for run in runs} - {""}) > 1:
        notes.append(
            f"the script's classes were run under Python {' and '.join(sorted(pythons))}, and each"
            " version gives them other fingerprints"
        )
    return Differences([*inputs.values()], notes)


def _note_on_hosts(runs: Sequence[Shown]) -> Iterator[str]:
    """Say how many runs each kind of host has computed, if there are several kinds."""
    hosts = [(run.label, host) for run in runs for host in run.origin.hosts]
    values = {(name, _kind(name, host[name])) for _, host in hosts for name in host}
    differing = sorted(
        name for name, count in Counter(name for name, _ in values).items() if count > 1
    )
    labels = defaultdict[str, set[str]](set)
    for label, host in hosts:
        if kind := " and ".join(
            f"{name} {_kind(name, host[name])}" for name in differing if name in host
        ):
            labels[kind].add(label)
    if labels and len(runs) > 1:
        kinds = "; ".join(
            f"{len(its)} with {kind}, such as `{min(its)}`" for kind, its in labels.items()
        )
        yield f"the runs have other hosts, which may round otherwise: {kinds}"


def notes_on_code(runs: Sequence[Shown], today: FlameCode | None = None) -> Iterator[str]:
    """Say which runs were made with other code than today's: flame's, and the user's."""
    yield from notes_on_flame(runs, today)
    # Beside runs of the edited file, the older ones have rows of their own, and another remark.
    current = {file for run in runs for file in run.origin.modules or () if file not in run.edited}
    if files := sorted({file for run in runs for file in run.edited} - current):
        yield (
            f"the code in `{'`, `'.join(files)}` was edited after its runs; `flame run --resume`"
            " makes new ones, and `flame diff` shows whether they differ"
        )


def notes_on_flame(
    runs: Sequence[Shown], today: FlameCode | None = None, single: str = "the run"
) -> Iterator[str]:
    """Name the outdated runs, by what `flame repeat` has found. single: what one run is called."""
    outdated, arms = defaultdict[bool | None, list[Shown]](list), defaultdict[bool, set[str]](set)
    for run in runs:
        if code_edits(run.origin.flame, today):
            found = repeated_arm(run.folder, today) if run.folder else None
            outdated[found.is_same if found else None].append(run)
            if found:
                arms[found.is_same].add(f"`{found.arm}`")
    for is_same, old in outdated.items():
        edits = code_edits((code for run in old for code in run.origin.flame), today)
        some = f"{len(old)} of {len(runs)} runs" if len(runs) > 1 else single
        subject = f"{some} {'were' if len(old) > 1 else 'was'}"
        if is_same is None:
            yield describe_edits(subject, edits, [run.folder for run in old if run.folder])
        elif is_same:
            names = ", ".join(sorted(arms[True]))
            yield f"{subject} made before an edit; one repeated run each is unchanged for {names}"
        else:
            names = ", ".join(sorted(arms[False]))
            yield f"{subject} {OTHER_CODE} ({edits}), and results have changed for {names}; {RERUN}"


def describe_edits(subject: str, edits: CodeEdits, runs: Iterable[Path]) -> str:
    """Return the sentence on runs that nobody has repeated. subject: such as `2 of 6 runs were`."""
    folders = dict.fromkeys(shell_word(run.parent) for run in runs)
    test = ", then ".join(f"`flame repeat {folder}`" for folder in folders) or "a new run"
    return f"{subject} {OTHER_CODE} ({edits}); {test} shows which results that changes, and {RERUN}"


def _between(first: Shown, run: Shown) -> Iterator[tuple[str, bool]]:
    """Yield each difference, and whether it forbids to show the two as one experiment."""
    if edited := edited_modules(first.origin, run.origin):  # their fingerprints tell them apart
        yield f"other code in {edited}", False
    if corrections := corrections_between(first.legacy, run.legacy):
        yield corrections, False
    if first.task != run.task:
        return
    same_draws = first.draws == run.draws
    found = compare(replace(first.origin, modules=None), run.origin, same_draws=same_draws)
    # An earlier release may have computed its digests in another way.
    is_certain = first.origin.modules is not None and run.origin.modules is not None
    yield from ((what, is_certain) for what in found.inputs)
    yield from ((what, False) for what in found.remarks if what.startswith("other"))
