"""What a reader must know of the identities of runs that are shown together."""

import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import product
from os.path import isfile, normpath
from pathlib import Path
from typing import NamedTuple

from flame.config.baselines import UNNAMED, shipped_baselines
from flame.config.condition import Condition
from flame.config.errors import POLICIES
from flame.errors import TelemetryError
from flame.policies.plugins import outside
from flame.store.curve_file import CurveFile
from flame.store.files.kept_versions import kept_origin, kept_versions
from flame.store.files.run_marks import repeated_arm
from flame.store.flame_code import CodeEdits, FlameCode, code_edits
from flame.store.identity import Differences, compare, draws_of, edited_modules, other_packages
from flame.store.provenance import Origin, host_kind, not_recorded, origin_of
from flame.store.rundir import RunDir, describe_corrections
from flame.store.variable_differences import (
    Terms,
    ValuesInRow,
    notes_on_values,
    other_values,
    stand_for_other_values,
    values_digest,
)
from flame.system.quoting import shell_word
from flame.user_code.module_search import short_digest
from flame.user_code.stored_code import seen_from_runs

OTHER_CODE = "made with other code than today's"
RERUN = "`--rerun-outdated` (`rerun_outdated=True`) makes such runs again"
EARLIER_CODE = "earlier code"
CELL = re.compile(r"ipykernel_\d|ipython-input-|xpython_\d|__marimo__|(?<!\.py)$")
"""The file names that notebooks make up for their cells."""
LONGEST_HOST = 40
"""A note names only what differs between hosts whose descriptions are longer."""


def edits_of_user(run: RunDir) -> list[str]:
    """Return the user's files that have other code than the run's copy. This executes nothing."""
    with suppress(TelemetryError):  # whatever needs a damaged copy says so
        if run.code and run.code.edited_files(is_whole=True):
            kept = [each.origin.modules or {} for each in kept_versions(run.path)]
            harmless = [digest for modules in kept for digest in modules.values()]
            return run.code.edited_files(harmless, is_whole=not origin_of(run).counted)
    return []


class ScriptVersion(NamedTuple):
    """A class of a script, or all of a notebook. role: equal for those that an edit tells apart."""

    role: tuple[str, ...]
    sources: frozenset[str]
    text: str
    last_wanted: str
    files: Sequence[str]

    @classmethod
    def all_of(cls, run: RunDir) -> Iterator["ScriptVersion"]:
        with suppress(TelemetryError):  # whatever needs a damaged copy says so
            if not (code := run.code) or not code.cells:
                return
            sources = {**code.sources} | {each.type: each.source for each in outside(run.condition)}
            files = [normpath(file) for file in code.cells.texts if not CELL.search(file)]
            places = [seen_from_runs(file, run.path) for file in files]
            text = short_digest("".join(code.cells.texts.values()).encode())
            for names in [[name] for name in sources] if files else [sorted(sources)]:
                role = run.name.run_set if run.name else "", *places, *names
                its = frozenset(sources[name] for name in names)
                yield cls(role, its, text, run.last_wanted, files)

    def is_on_disk(self) -> bool:
        with suppress(OSError, ValueError):
            texts = (Path(file).read_text("utf-8") for file in filter(isfile, self.files))
            return self.text == short_digest("".join(texts).encode())
        return False


@dataclass(frozen=True, slots=True)
class Shown:
    """What `compare_shown` needs of a run. task: equal for runs that should have the same data."""

    label: str
    origin: Origin
    draws: str
    task: str
    missing: str | None
    corrections: frozenset[str]
    folder: Path | None = None
    """None for a curve file."""
    edited: Sequence[str] = ()
    """Its `edits_of_user`."""
    row: str = field(default="", kw_only=True)
    """Equal for the seeds of one condition."""
    seed: int = field(default=0, kw_only=True)
    mere_label: str = field(default="", kw_only=True)
    """Its name, if that is no baseline's, and nothing else has chosen an algorithm."""
    scripts: Sequence[ScriptVersion] = field(default=(), kw_only=True)
    values_digest: Terms | None = field(default=None, kw_only=True, compare=False)

    @classmethod
    def of(cls, run: RunDir) -> "Shown":
        origin, condition = kept_origin(run), run.condition
        precision = {"matmul precision": run.world.matmul_precision or "highest"}
        origin = replace(origin, hosts=[{**host, **precision} for host in origin.hosts])
        task = condition.model_dump_json(include={"task", "clients"})
        missing = not_recorded(run, origin)
        folder, edited = None if isinstance(run, CurveFile) else run.path, edits_of_user(run)
        return cls(
            run.label,
            origin,
            draws_of(condition),
            task,
            missing,
            run.corrections,
            folder,
            edited,
            row=run.seedless_fp,
            seed=condition.seed,
            mere_label=condition.baseline if _is_mere_label(condition) else "",
            scripts=(*ScriptVersion.all_of(run),),
            values_digest=values_digest(run),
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


def other_inputs(runs: Sequence[Shown]) -> Differences:
    """Compare data and weights. Each finding is a sentence, which is given once."""
    inputs, remarks = dict[str, str](), dict[str, str]()
    first_with: dict[str, Shown] = {}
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
    return Differences([*inputs.values()], [*remarks.values()])


def other_values_in(runs: Sequence[Shown]) -> Iterator[str]:
    yield from notes_on_values(ValuesInRow(run.row, run.seed, run.origin) for run in runs)
    alike = defaultdict[Hashable, list[Shown]](list)
    for run in (run for run in runs if run.values_digest):
        # Other modules have other variables, and another release describes them otherwise.
        alike[frozenset(run.origin.modules or ()), run.origin.flame[0].version].append(run)
    for its in alike.values():
        for one, other in product([run for run in its if run.origin.values is None], its):
            both = one.values_digest or {}, other.values_digest or {}
            if stand_for_other_values(*both, have_one_seed=one.seed == other.seed):
                yield f"`{one.label}` and `{other.label}` have other values in their modules"
                break


def compare_shown(runs: Iterable[Shown]) -> Differences:
    """Return `other_inputs`, with remarks on code, hosts and values too."""
    found = other_inputs(runs := [*runs])
    notes = [*notes_on_code(runs), *_note_on_hosts(runs), *found.remarks, *other_values_in(runs)]
    return Differences(found.inputs, notes)


def _note_on_hosts(runs: Sequence[Shown]) -> Iterator[str]:
    """Say how many runs each kind of host has computed, if there are several kinds."""
    hosts = [(run.label, host) for run in runs for host in run.origin.hosts]
    values = {(name, host_kind(name, host[name])) for _, host in hosts for name in host}
    differing = sorted(
        name for name, count in Counter(name for name, _ in values).items() if count > 1
    )
    labels = defaultdict[str, set[str]](set)
    for label, host in hosts:
        if kind := " and ".join(
            f"{name} {host_kind(name, host[name])}" for name in differing if name in host
        ):
            labels[kind].add(label)
    if labels and len(runs) > 1:
        if max(map(len, labels)) > LONGEST_HOST:
            fewest = min(labels.values(), key=len)
            labels = defaultdict(set, {f"other {', '.join(differing)}": fewest})
        kinds = "; ".join(
            f"{len(its)} with {kind}, such as `{min(its)}`" for kind, its in labels.items()
        )
        yield f"the runs have other hosts, which may change the last digits: {kinds}"


def notes_on_code(runs: Sequence[Shown], today: FlameCode | None = None) -> Iterator[str]:
    """Say which runs were made with other code than today's: flame's, and the user's."""
    yield from notes_on_flame(runs, today)
    if touched := [run.corrections for run in runs if run.corrections]:
        said = describe_corrections(frozenset[str]().union(*touched))
        yield f"{len(touched)} of {len(runs)} runs {said}; their experiment makes them again"
    if files := sorted({file for run in runs for file in run.edited} - _current_files(runs)):
        yield (
            f"the code in `{'`, `'.join(files)}` was edited after its runs; repeat their"
            " experiment (`flame run` with `--resume`) to make new ones or to keep these"
        )


def _current_files(runs: Sequence[Shown]) -> set[str]:
    return {file for run in runs for file in run.origin.modules or () if file not in run.edited}


def of_earlier_code(runs: Sequence[Shown]) -> set[str]:
    """Return the labels of the runs whose code was edited, where the new code has a run too.

    Today's modules are on the disk. Today's text of a script is the last that asked for a run.
    """
    current = _current_files(runs)
    scripts = [(run, script) for run in runs for script in run.scripts]
    scripts.sort(key=lambda each: each[1].last_wanted)
    todays_text = {script.role: script.text for _, script in scripts}
    todays = {
        (its.role, its.sources): run for run, its in scripts if its.text == todays_text[its.role]
    }
    others = [(run, its) for run, its in scripts if (its.role, its.sources) not in todays]
    others = [(run, its) for run, its in others if not its.is_on_disk()]
    # Other arguments give other sources too, so only equal ones show that an edit has done that.
    replaced = {
        (its.role, its.text)
        for (run, its), ((role, _), new) in product(others, todays.items())
        if role == its.role
        and not other_values(run.origin, new.origin, (run.seed, new.seed), of_script=True)
    }
    earlier = {run.label for run, its in others if (its.role, its.text) in replaced}
    return earlier | {run.label for run in runs if current.intersection(run.edited)}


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
    return f"{subject} {OTHER_CODE} ({edits}); {test} checks the results, and {RERUN}"


def _between(first: Shown, run: Shown) -> Iterator[tuple[str, bool]]:
    """Yield each difference, and whether it forbids to show the two as one experiment."""
    if edited := edited_modules(first.origin, run.origin):  # their fingerprints tell them apart
        yield f"other code in {edited}", False
    if packages := other_packages(first.origin, run.origin):
        yield packages, False
    if first.task != run.task:
        return
    same_draws = first.draws == run.draws
    # Rows may be meant to differ in code and values, which have notes of their own.
    others = replace(first.origin, modules=None, values=None, packages={})
    found = compare(others, run.origin, same_draws=same_draws)
    # An earlier release may have computed its digests in another way.
    is_certain = first.origin.modules is not None and run.origin.modules is not None
    yield from ((what, is_certain) for what in found.inputs)
    yield from ((what, False) for what in found.remarks if what.startswith("other"))
