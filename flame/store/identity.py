"""Compares stored runs by their settings, code, values, data and frozen weights.

Whatever reuses, continues, shows or removes runs asks here. A run's fingerprint covers its settings
and code, and its `Origin` has the rest. Nothing here executes a user's code.

    compare       names what differs between two origins, and what couldn't be compared
    compare_runs  does the same for two stored runs
    proof_of      gives a value that only runs with the same inputs and results share

Another device, processor or library changes only the last bits, so it is allowed, with a note. So
is another release of flame (`flame_code`). Frozen weights that differ between seeds get only a
note.
"""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field

import orjson

from flame.config.checks.differences import as_counted
from flame.config.condition import Condition
from flame.policies.plugins import outside
from flame.store.arms import is_finished
from flame.store.files.kept_versions import kept_origin
from flame.store.provenance import Origin, host_differences, origin_of, record_of
from flame.store.rundir import RunDir
from flame.store.variable_differences import other_values, uncompared_values
from flame.user_code.inputs.changed_inputs import digests_by_name
from flame.user_code.value_texts import ValueText

UNCHECKED = "other kinds of digests, so it isn't checked that their data are equal"


def settings_without_code(condition: Condition) -> str:
    """Return the settings that decide a result as text, without the digests of users' code."""
    plain = as_counted(condition.model_dump(mode="json", exclude={"limits"}))
    text = orjson.dumps(plain, option=orjson.OPT_SORT_KEYS).decode()
    for policy in outside(condition):
        text = text.replace(f'"source":"{policy.source}"', "")
    return text


def draws_of(condition: Condition) -> str:
    """Return the settings that determine the split of the data, and the first weights."""
    names = {"seed", "task", "partition", "clients", "start_from"}
    return condition.model_dump_json(include=names)


@dataclass(slots=True)
class Differences:
    """The differences between two runs.

    inputs: those that make them different experiments.
    remarks: the others that the user should know of, such as another processor.
    uncompared: the user's variables and datasets that may differ, but don't prevent a reuse.
    """

    inputs: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    uncompared: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return " and ".join(self.inputs)


def compare(
    one: Origin,
    other: Origin,
    *,
    same_draws: bool = True,
    seeds: Sequence[int] = (),
) -> Differences:
    """Return how the code, values, data, weights and hosts of two runs differ.

    same_draws: whether `draws_of` their conditions is the same. If not, they may well have other
        splits and first weights.
    seeds: the runs' seeds, if a variable such as `args.seed` may differ along with them.
    """
    is_unchecked = one.is_unchecked_beside(other) or other.is_unchecked_beside(one)
    one, other = one.hashed_like(other), other.hashed_like(one)
    found = Differences(remarks=[*host_differences(one.hosts, other.hosts)])
    found.uncompared += uncompared_values(one, other)
    found.uncompared += [name for name in other.sites if not one.sites.get(name)]
    used = {name: (one.used.get(name, ""), now) for name, now in other.used.items()}
    found.uncompared += [name for name, both in used.items() if not _are_comparable(*both)]
    changed = [name for name, both in used.items() if _are_comparable(*both) and _differ(*both)]
    if edited := edited_modules(one, other):
        found.inputs.append(f"other code in {edited}")
    found.inputs += filter(None, [other_values(one, other, seeds), other_packages(one, other)])
    sites = [name for name in one.sites if _differ(one.sites[name], other.sites.get(name))]
    has_other_split = same_draws and _differ(one.data, other.data)
    is_comparable = _form(one.contents) == _form(other.contents)
    if has_other_split or (is_comparable and _differ(one.contents, other.contents)):
        found.inputs.append("other data")
    elif sites:  # a client's test set may follow the split of the training data
        findings = found.inputs if one.data == other.data else found.remarks
        findings.append(f"other data in `{'` and `'.join(sites)}`")
    elif changed:
        found.inputs.append(f"other data in `{'` and `'.join(changed)}`")
    elif not same_draws and _differ(one.contents, other.contents):
        found.remarks.append(UNCHECKED)
    if _differ(one.frozen, other.frozen):
        if same_draws:
            found.inputs.append("another model")
        else:
            found.remarks.append("other models, as when frozen weights are drawn from the seed")
    if same_draws and _differ(one.init, other.init) and not found.inputs:
        if found.remarks:
            found.remarks.append("other first weights, as when hosts round their draws otherwise")
        else:
            found.inputs.append("other first weights")
    found.remarks += [UNCHECKED] if is_unchecked else []
    return found


def in_one_form(runs: Sequence[RunDir], digests: Iterable[str]) -> list[str]:
    """Convert the data digests of runs of several releases, so that equal data have equal ones."""
    return Origin.in_one_form([*map(origin_of, runs)], digests)


def compare_runs(one: RunDir, other: RunDir, seeds: Sequence[int] = ()) -> Differences:
    """Compare the inputs of two stored runs. Raises TelemetryError."""
    same_draws = draws_of(one.condition) == draws_of(other.condition)
    return compare(kept_origin(one), kept_origin(other), same_draws=same_draws, seeds=seeds)


def proof_of(run: RunDir) -> Hashable:
    """Return a value that two runs share only if one repeats the other. Raises TelemetryError.

    A user's code may read what no digest covers, so for such a run the value has its results too.
    """
    origin, results = origin_of(run), []
    values = {(name, ValueText.parse(text)[:2]) for name, text in (origin.values or {}).items()}
    values |= {(name, ("", version)) for name, version in origin.packages.items()}
    if (record := record_of(run)) is not None:
        values |= {
            (name, ("", digest)) for name, digest in digests_by_name(record).items() if digest
        }
    if run.condition.external and is_finished(run):
        results += run.telemetry.frame("agg_round").select("model").tail(1).rows()
        results += run.telemetry.frame("agg_eval").select("loss", "score").tail(1).rows()
    data = origin.data, origin.contents, *filter(None, origin.sites.values()), *origin.used.values()
    settings = run.run_fp, run.corrections
    return settings, frozenset(values), data, origin.frozen, origin.init, repr(results)


def _form(contents: str | None) -> str:
    """Return the suffix by which a digest says how it was computed."""
    return (contents or "").partition("-")[2]


def _are_comparable(one: str, other: str) -> bool:
    return bool(one and other) and _form(one) == _form(other)


def _differ(one: str | None, other: str | None) -> bool:
    return one is not None and other is not None and one != other


def other_packages(one: Origin, other: Origin) -> str:
    both = {name: (its, other.packages.get(name)) for name, its in one.packages.items()}
    found = [
        f"`{name}` ({its} and {now})" for name, (its, now) in both.items() if _differ(its, now)
    ]
    return f"other versions of {', '.join(found)}" if found else ""


def edited_modules(one: Origin, other: Origin) -> str:
    """Name the user's files whose code differs between two runs in a part that the runs use."""
    shared = one.counted.keys() & other.counted.keys()
    if shared and all(one.counted[where] == other.counted[where] for where in shared):
        return ""
    before, after = one.modules or {}, other.modules or {}
    same = [{*pair} for each in (one, other) for pair in each.same_sources.items()]
    edited = (file for file in before if _differ(before[file], after.get(file)))
    return ", ".join(f"`{file}`" for file in edited if {before[file], after[file]} not in same)
