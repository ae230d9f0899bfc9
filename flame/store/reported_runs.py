"""Chooses the runs that tables, figures, scripts and the portal show. They all call `report`.

Of the finished runs in a folder, each arm and seed shows the one that was last asked for. Left out
are the runs of former winners of a tuning, seeds that the experiment itself doesn't ask for, and
real runs beside their simulation. Older seeds are also left out beside newer ones if they had other
inputs, or if a later release has corrected their results. Otherwise, a run that the user has named
counts all the same.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from pathlib import Path
from secrets import token_bytes
from typing import NamedTuple

from pydantic import TypeAdapter

from flame.errors import TelemetryError
from flame.folders import state_folder
from flame.store.arms import ArmKey, arm_of, is_whole
from flame.store.curve_file import CurveFile, run_at
from flame.store.files.kept_versions import NAME as KEPT
from flame.store.files.kept_versions import kept_origin, kept_record
from flame.store.files.run_marks import is_of_sweep, swept_seeds_note
from flame.store.flame_code import code_edits
from flame.store.identity import compare, other_packages
from flame.store.provenance import FIRST_RECORDING, Origin, flame_edits
from flame.store.rundir import RunDir
from flame.store.tuning_winners import Winner, Winners
from flame.store.variable_differences import (
    OF_READABLE,
    Terms,
    other_values,
    stand_for_other_values,
    values_digest,
)
from flame.system.durable_files import write_once
from flame.system.quoting import shell_word
from flame.user_code.inputs import record as inputs
from flame.user_code.inputs.changed_inputs import OTHER_CONTENTS, described, digests_by_name
from flame.user_code.inputs.recorder import ignored_names
from flame.user_code.module_search import short_digest
from flame.user_code.secrets import IGNORES
from flame.user_code.value_texts import ValueText

LEFT_OUT = "runs left out: "
REPLACED, SWEPT = "of former winners of the tuning", "of other seeds"
OTHER_INPUTS = "that had "


@dataclass(frozen=True, eq=False, kw_only=True)
class ListedRun:
    """The facts about a run that decide whether it is shown.

    arm: a key that all seeds of a condition share.
    is_chosen: whether the user has named this run itself, or saved its curve.
    winner: the result of the tuning that has chosen its settings.
    is_replaced: whether it was found in a folder, and its tuning has since chosen other settings.
    is_of_sweep: whether it was found in a folder, and only a sweep has asked for it.
    has_old_tuning: whether it was made with today's flame, but its tuning wasn't.
    release, corrections: as in `RunDir`.
    place: sorts the arms, before the names of their runs do.
    """

    path: Path
    name: str
    last_wanted: str
    run_set: str
    seed: int
    run_fp: str
    arm: ArmKey
    is_whole: bool
    is_fork: bool
    is_chosen: bool
    winner: Winner | None
    is_replaced: bool
    is_of_sweep: bool
    has_old_tuning: bool
    release: tuple[int, ...] = ()
    corrections: frozenset[str] = frozenset()
    place: int = 0


def list_run(run: RunDir, winners: Winners | None = None, *, is_named: bool = False) -> ListedRun:
    """Return the facts that decide whether a run is shown. Raises TelemetryError."""
    is_replaced = winners is not None and winners.has_replaced(run)
    winner = winners.of(run) if winners else None
    return ListedRun(
        path=run.path,
        name=run.label,
        last_wanted=run.last_wanted,
        run_set=run.name.run_set if run.name else "",
        seed=run.condition.seed,
        run_fp=run.run_fp,
        arm=arm_of(run),
        is_whole=is_whole(run),
        is_fork=run.parent is not None,
        is_chosen=is_named or isinstance(run, CurveFile),
        winner=winner,
        has_old_tuning=bool(winner and code_edits(winner.flame) and not flame_edits(run)),
        release=run.release,
        corrections=run.corrections,
        is_replaced=is_replaced and not is_named,
        is_of_sweep=is_of_sweep(run) and not is_named,
    )


def list_runs(runs: Iterable[RunDir]) -> list[ListedRun]:
    """Return the `ListedRun` of each run, judged by the tuning results in its own folder."""
    winners_in = cache(Winners)
    return [list_run(run, winners_in(run.path.parent)) for run in runs]


def old_tunings(runs: Iterable[ListedRun]) -> Iterator[str]:
    """Yield a note if new runs have settings that were tuned with other code of flame."""
    if names := sorted({run.winner.baseline for run in runs if run.winner and run.has_old_tuning}):
        yield (
            f"the tuning of `{'`, `'.join(names)}` is from other code than today's, which may"
            " choose otherwise; run the experiment with `--rerun-outdated` (`rerun_outdated=True`)"
        )


def is_in_scope(run: RunDir, run_set: str | None, winners: Winners) -> bool:
    """Whether a folder's run may be shown. A tuning's runs are only if the user names them."""
    if run_set is None:
        return winners.tuned_by(run) is None
    return run.name is not None and run.name.run_set == run_set.replace("_", "-")


def with_outdated_rules[R: ListedRun](runs: Collection[R]) -> set[R]:
    """Return the runs with a fault that a later release among these runs has corrected."""
    kinds = {(run.release, run.corrections) for run in runs}
    return {
        run
        for run in runs
        if any(release > run.release and run.corrections - its for release, its in kinds)
    }


@dataclass(frozen=True)
class ReportedRuns[R: ListedRun]:
    """The runs that are shown, and those that aren't.

    arms: the runs of each arm, in the order of their seeds.
    left_out: the other runs, oldest first, each with the reason.
    """

    arms: list[list[R]]
    left_out: dict[R, str]

    def left_out_as(self, reason: str) -> list[R]:
        return [run for run, why in self.left_out.items() if why == reason]

    def notes(self) -> Iterator[str]:
        """Yield notes on which runs were left out, and how to see them."""
        if counts := Counter(why for why in self.left_out.values() if why != SWEPT):
            note = LEFT_OUT + ", ".join(f"{count} {why}" for why, count in counts.items())
            for run in self.left_out_as(REPLACED)[-1:]:
                note += f"; to see one, name it: `flame table {shell_word(run.path)}`"
            if any(why.startswith(OTHER_INPUTS) for why in counts):
                note += (
                    f"; their experiment makes them again, and `{IGNORES}=NAME` in the environment"
                    " lets a file or a variable differ"
                )
            yield note
        yield from filter(None, [swept_seeds_note(run.seed for run in self.left_out_as(SWEPT))])
        if any(len(arm) > 1 and len(_salts_of(arm)) > 1 for arm in self.arms):
            yield (
                "it isn't checked that the seeds of a row had equal inputs, since their curve files"
                " are from several users or machines; export all in one place"
            )


def as_rivals[R: ListedRun](listed: Iterable[R]) -> dict[R, list[R]]:
    """Return for each run all runs of its arm, with the seeds that only a sweep has run."""
    return {run: arm for arm in report(listed, with_swept=True).arms for run in arm}


def _of_other_inputs[R: ListedRun](seeds: list[R]) -> Iterator[tuple[R, str]]:
    """Yield the seeds that had other inputs than their arm's newest one, each with the reason.

    Arms that only releases before 0.15 have run keep all seeds, so their tables stay as they were.
    """
    *others, newest = sorted(seeds, key=lambda run: run.last_wanted)
    for run in others if newest.release >= FIRST_RECORDING else ():
        if found := other_inputs_of_seed(run, newest):
            yield run, f"{OTHER_INPUTS}{found} than the newest seed"


def report[R: ListedRun](listed: Iterable[R], *, with_swept: bool = False) -> ReportedRuns[R]:
    """Group runs into arms. An unfinished or forked run is shown alone if named, or not at all."""
    runs = sorted(listed, key=lambda run: (run.place, run.name))
    simulated = {run.run_fp for run in runs if run.is_whole and run.arm.kind == "sim"}
    asked = defaultdict[Hashable, set[int]](set)
    for run in runs:
        if run.is_whole and not run.is_of_sweep:
            asked[run.run_set, run.arm].add(run.seed)
    arms, left_out = defaultdict[Hashable, dict[int, R]](dict), dict[R, str]()
    for run in runs:
        key = run.run_set, run.arm
        if not run.is_whole and run.is_chosen:
            arms[run.path][run.seed] = run
        elif not run.is_whole:
            left_out[run] = "forked" if run.is_fork else "unfinished"
        elif run.is_replaced:
            left_out[run] = REPLACED
        elif asked[key] and run.seed not in asked[key] and not with_swept:
            left_out[run] = SWEPT
        elif run.arm.kind == "real" and run.run_fp in simulated and not run.is_chosen:
            left_out[run] = "real with a simulation"
        else:
            *earlier, arms[key][run.seed] = sorted(
                filter(None, [arms[key].get(run.seed), run]),
                key=lambda each: (each.place, each.last_wanted),
            )
            left_out |= dict.fromkeys(earlier, "replaced by later ones")
    for arm in arms.values():
        # A release's seeds are left out together, since leaving out only some would bias the mean.
        releases = {run.release for run in with_outdated_rules(arm.values())}
        old = [run for run in arm.values() if run.release in releases]
        left_out |= {arm.pop(run.seed): "by rules since corrected" for run in old}
        left_out |= {arm.pop(run.seed): why for run, why in _of_other_inputs([*arm.values()])}
    return ReportedRuns([[arm[seed] for seed in sorted(arm)] for arm in arms.values()], left_out)


# ---- Finds the seeds of an arm that had other inputs than its newest one. No mean may have both.
#
# Values that may depend on the seed don't count: a number that equals it, and then whatever the
# script may have derived from that. Nor does a file that one of the runs has written, or that only
# one has read.
#
# A curve file has hashes of the inputs' names and digests (`published_inputs`). Both are salted
# with a secret of its exporter, or anybody could guess a PIN or a file's name from them. So inputs
# with two salts can't be compared.


KEY = "inputs"
SALT, IS_SEED = "salt", "*"
"""The key of the hash that identifies a salt, and the suffix of a variable that equals the seed."""
_PUBLISHED = TypeAdapter(dict[str, str])


class _Had(NamedTuple):
    """The recorded inputs of one run, in the form in which seeds are compared.

    read: the hashes of the files and variables that it has read, as `published_inputs` gives them.
    names: the name behind each of these hashes; empty for a curve file.
    """

    origin: Origin
    values: Terms | None
    readable: Terms | None
    read: Mapping[str, str]
    names: Mapping[str, str]


def published_inputs(run: RunDir) -> dict[str, str]:
    """Return salted hashes of a run's inputs, which can be compared but reveal nothing."""
    found = {}
    for name, digest in _inputs_of(run).items():
        seed = name[0] == "$" and inputs.digest_of_variable(name[1:], str(run.condition.seed))
        found[_key(name)] = digest and _hash(_key(name) + digest) + IS_SEED * (digest == seed)
    return found and {SALT: _hash("")} | dict(sorted(found.items()))


def _inputs_of(run: RunDir) -> dict[str, str]:
    record = inputs.read_record(run.path)
    return digests_by_name(kept_record(run.path, record)) if record else {}


def _key(name: str) -> str:
    """Hash the name of an input, so that Windows and other systems get the same hash."""
    return _hash(name.replace("\\", "/"))


def _hash(text: str) -> str:
    return short_digest(_salt() + ascii(text).encode())


@cache
def _salt() -> bytes:
    new = token_bytes()
    with suppress(OSError, RuntimeError):  # the latter if the user has no home
        if not (file := state_folder() / SALT).exists():
            write_once(file, new)
        return file.read_bytes() or new
    return new


def other_inputs_of_seed(run: ListedRun, newest: ListedRun) -> str:
    """Describe how a seed's inputs differ from the newest seed's; empty if they don't."""
    try:
        one, other = (_had(each.path, _last_change(each.path)) for each in (run, newest))
    except TelemetryError:  # whatever shows a damaged run says so
        return ""
    seeds = run.seed, newest.seed
    both = {it: (one.read[it], other.read[it]) for it in {*one.read} & {*other.read} - {SALT}}
    changed = {
        it for it, (a, b) in both.items() if a and b and a.strip(IS_SEED) != b.strip(IS_SEED)
    }
    of_seed = {it for it in changed if all(each.endswith(IS_SEED) for each in both[it])}
    has_other_values = _have_other_digests(one, other)
    if not (
        changed or has_other_values or compare(one.origin, other.origin, same_draws=False).inputs
    ):
        return ""
    ignored = ignored_names()
    names = {_key(name): name for each in ignored if changed for name in (each, f"${each}")}
    names |= {**one.names, **other.names}
    shown = {names.get(it, "") for it in changed - of_seed}
    found = described(sorted(it for it in shown if it and not inputs.is_ignored(it, ignored)))
    if "" in shown:
        found.append(f"{OTHER_CONTENTS} a file or a variable")
    if has_other_values and not ignored:  # the digest doesn't show which values differ
        found.append("other values in their modules")
    two = one.origin, other.origin
    follows = bool(of_seed) or other_values(*two) != other_values(*two, seeds)
    two = _counted(one.origin, ignored, follows), _counted(other.origin, ignored, follows)
    values = [*filter(None, [other_values(*two, seeds)])]
    values += filter(None, [other_packages(*two)])
    rest = values if follows else compare(*two, same_draws=False).inputs
    return " and ".join([*found, *rest])


def _have_other_digests(one: _Had, other: _Had) -> bool:
    """Whether a curve file's variables differ from another run's, apart from the seed."""
    two = one, other
    has_no_texts = None in (each.origin.values for each in two)
    is_one_release = one.origin.flame[0].version == other.origin.flame[0].version
    if not (has_no_texts and is_one_release and one.values and other.values):
        return False
    reads_seed = all(any(it.endswith(IS_SEED) for it in each.read.values()) for each in two)
    holds_seed = len(one.values.keys() & other.values.keys()) > 2  # besides WHOLE and NAMES
    first, second = (it.readable if reads_seed or holds_seed else it.values for it in two)
    return bool(first and second and stand_for_other_values(first, second, have_one_seed=False))


def _last_change(run: Path) -> str:
    return "".join(inputs.stamp_of(str(it)) for it in (run / "checksums.json", run / KEPT, run))


@lru_cache(4096)
def _had(path: Path, _stamp: str) -> _Had:
    """Read a run's inputs, with a cache, since the portal asks every few seconds."""
    if isinstance(run := run_at(path), CurveFile):  # those up to release 0.14 lack the inputs
        read, names = run.part(KEY, _PUBLISHED) if run.has(KEY) else {}, {}
    else:
        read, names = published_inputs(run), {_key(name): name for name in _inputs_of(run)}
    origin = replace(kept_origin(run), modules=None)  # the seeds of an arm have one code
    digests = values_digest(run), values_digest(run, OF_READABLE)
    return _Had(origin, *digests, read, names)


def _salts_of(runs: Iterable[ListedRun]) -> set[str]:
    found = set[str]()
    for run in (run for run in runs if run.release >= FIRST_RECORDING):
        with suppress(TelemetryError, KeyError):
            found.add(_had(run.path, _last_change(run.path)).read[SALT])
    return found


def _counted(origin: Origin, ignored: list[str], only_readable: bool) -> Origin:
    ends = tuple(f".{each}." for each in ignored)
    values = {
        name: text
        for name, text in (origin.values or {}).items()
        if not any(end in f".{name}." for end in ends)
        if ValueText.parse(text).is_short or not only_readable
    }
    return replace(origin, values=origin.values and values)
