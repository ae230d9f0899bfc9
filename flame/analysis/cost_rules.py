"""Keeps runs apart whose shown measures were counted by different rules (`accounting`).

Runs whose measures are the same under both rules go with the corrected ones.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol, TypeVar

from flame.costs import PLAIN_NAMES, TARGET_COLUMNS
from flame.telemetry.accounting import BY_READ_JOULES, DOUBTS, EVERYTHING, IF_JOULES_READ
from flame.telemetry.shown import RERUN

SETTING, CORRECTED, OLD_CURVE = "accounting", "corrected", "legacy curve"
RANKED_TOGETHER = ", which may decide a close contest"
SHARED_DESPITE_JOULES = (
    "runs with `accounting: legacy` had other joules, so if your selector or method decides by"
    f" these, all their results may differ; {RERUN}"
)


@dataclass(frozen=True, slots=True)
class CostRule:
    """How a run has counted. See `flame.telemetry.accounting`.

    outdated: its measures that may not be the corrected ones.
    uncut: the `uncut_measures` of an old curve file; else empty.
    ignores_joules: whether a corrected run's method never read the clients' joules; None if it
        hasn't recorded that.
    """

    name: str = CORRECTED
    outdated: frozenset[str] = frozenset()
    uncut: frozenset[str] = frozenset()
    is_inherited: bool = False
    ignores_joules: bool | None = None

    def outdates(self, measure: str) -> bool:
        """Whether a measure may differ, even if no decision depends on the clients' joules."""
        column = (PLAIN_NAMES | TARGET_COLUMNS).get(measure, measure)
        return bool({column, EVERYTHING} & (self.outdated | self.uncut))

    def may_change(self, measures: Collection[str]) -> bool:
        return any(BY_READ_JOULES in self.outdated or self.outdates(name) for name in measures)


class RunWithRule(Protocol):
    @property
    def cost_rule(self) -> CostRule: ...


R = TypeVar("R", bound=RunWithRule)


def rules_of(arm: Sequence[RunWithRule]) -> list[CostRule]:
    """Old runs haven't recorded whether their method reads joules, but new seeds of it have."""
    rules = [run.cost_rule for run in arm]
    recorded = {rule.ignores_joules for rule in rules if rule.name == CORRECTED} - {None}
    known = {BY_READ_JOULES} if False in recorded else set()
    return [
        replace(rule, outdated=rule.outdated - {IF_JOULES_READ} | known)
        if recorded and IF_JOULES_READ in rule.outdated
        else rule
        for rule in rules
    ]


def by_rule(arms: Sequence[Sequence[R]], measures: Collection[str]) -> list[dict[str, list[R]]]:
    """Return the parts of each arm by the name of their rule, which is empty if all agree."""
    rules = [rule for arm in arms for rule in rules_of(arm)]
    has_uncut = any(rule.uncut.intersection(measures) for rule in rules)

    def name_of(rule: CostRule) -> str:
        return OLD_CURVE if has_uncut and rule.uncut else rule.name

    if len({*map(name_of, rules)}) < 2 or not any(each.may_change(measures) for each in rules):
        return [{"": [*arm]} for arm in arms]
    parted: list[dict[str, list[R]]] = [{} for _ in arms]
    for arm, parts in zip(arms, parted, strict=True):
        # Old seeds stay together, or chance events would choose the seeds of a mean.
        old = {name_of(rule) for rule in rules_of(arm) if rule.may_change(measures)}
        for run in arm:
            name = name_of(run.cost_rule)
            parts.setdefault(name if name in old else CORRECTED, []).append(run)
    return parted


def have_one_rule(arms: Sequence[Sequence[R]], measures: Collection[str]) -> bool:
    return all("" in parts for parts in by_rule(arms, measures))


def with_rule(name: str, rule: str) -> str:
    """Return the name for a part of an arm."""
    return name if rule in ("", CORRECTED) or f"[{rule}]" in name else f"{name} [{rule}]"


def named_by_rule(arms: Mapping[str, Sequence[R]], measures: Collection[str]) -> dict[str, list[R]]:
    """Part named arms."""
    named = zip(arms, by_rule([*arms.values()], measures), strict=True)
    return {with_rule(name, rule): runs for name, parts in named for rule, runs in parts.items()}


def notes_on_rules(
    arms: Sequence[Sequence[R]],
    measures: Collection[str],
    outcome: str = ", so no mean mixes them with others",
) -> list[str]:
    """Say which measures follow the old rule. outcome: what is done if others follow the new."""
    rules = [rule for arm in arms for rule in rules_of(arm)]
    plain = {column: name for name, column in PLAIN_NAMES.items()}
    old = [plain.get(name, name) for name in measures if any(it.outdates(name) for it in rules)]
    listed = ", ".join(dict.fromkeys(old))
    said = ": counted as up to release 0.10 (`accounting: legacy`, docs/upgrading.md)"
    if not have_one_rule(arms, measures):
        said = f" may differ in runs with `accounting: legacy`{outcome}; {RERUN}"
        if len(old) < len(measures) and any(BY_READ_JOULES in rule.outdated for rule in rules):
            listed += " and " * bool(old) + "whatever your code decides by the clients' joules"
    is_mixed = any(rule.name == CORRECTED for rule in rules)
    is_doubted = is_mixed and any(rule.outdated & DOUBTS for rule in rules)
    return [listed + said] * bool(listed) + [SHARED_DESPITE_JOULES] * is_doubted


def notes_on_ranking(
    arms: Sequence[Sequence[RunWithRule]], measures: Collection[str], outcome: str = RANKED_TOGETHER
) -> list[str]:
    """Return the `notes_on_rules` of rivals. A rule that all of them share favours none."""
    is_mixed = len({run.cost_rule.name for arm in arms for run in arm}) > 1
    return notes_on_rules(arms, measures, outcome) if is_mixed else []
