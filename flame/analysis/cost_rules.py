"""Keeps runs apart whose shown measures were counted by different rules (`accounting`).

Runs whose measures are the same under both rules go with the corrected ones.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol, TypeVar

from flame.costs import PLAIN_NAMES, TARGET_COLUMNS
from flame.telemetry.accounting import BY_JOULES, EVERYTHING, IF_JOULES_READ
from flame.telemetry.shown import RERUN

SETTING, CORRECTED, OLD_CURVE = "accounting", "corrected", "legacy curve"


@dataclass(frozen=True, slots=True)
class CostRule:
    """How a run has counted. See `flame.telemetry.accounting`.

    outdated: its measures that may not be the corrected ones.
    uncut: the `uncut_measures` of an old curve file; else empty.
    ignores_joules: whether it has recorded that its method never read the clients' joules.
    """

    name: str = CORRECTED
    outdated: frozenset[str] = frozenset()
    uncut: frozenset[str] = frozenset()
    is_inherited: bool = False
    ignores_joules: bool = False

    def outdates(self, measure: str) -> bool:
        """Whether a measure may differ, even if no decision depends on the clients' joules."""
        column = (PLAIN_NAMES | TARGET_COLUMNS).get(measure, measure)
        return bool({column, EVERYTHING} & (self.outdated | self.uncut))

    def may_change(self, measures: Collection[str]) -> bool:
        return any(self.outdated & BY_JOULES or self.outdates(name) for name in measures)


class RunWithRule(Protocol):
    @property
    def cost_rule(self) -> CostRule: ...


R = TypeVar("R", bound=RunWithRule)


def _rules_of(arm: Sequence[RunWithRule]) -> list[CostRule]:
    """Old runs haven't recorded whether their method reads joules, but new seeds of it have."""
    rules = [run.cost_rule for run in arm]
    if {rule.ignores_joules for rule in rules if rule.name == CORRECTED} != {True}:
        return rules
    return [replace(rule, outdated=rule.outdated - {IF_JOULES_READ}) for rule in rules]


def by_rule(arms: Sequence[Sequence[R]], measures: Collection[str]) -> list[dict[str, list[R]]]:
    """Return the parts of each arm by the name of their rule, which is empty if all agree."""
    rules = [rule for arm in arms for rule in _rules_of(arm)]
    has_uncut = any(rule.uncut.intersection(measures) for rule in rules)

    def name_of(rule: CostRule) -> str:
        return OLD_CURVE if has_uncut and rule.uncut else rule.name

    if len({*map(name_of, rules)}) < 2 or not any(each.may_change(measures) for each in rules):
        return [{"": [*arm]} for arm in arms]
    parted: list[dict[str, list[R]]] = [{} for _ in arms]
    for arm, parts in zip(arms, parted, strict=True):
        # Old seeds stay together, or chance events would choose the seeds of a mean.
        old = {name_of(rule) for rule in _rules_of(arm) if rule.may_change(measures)}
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


def under_one_rule(
    arms: Sequence[Sequence[R]], measures: Collection[str]
) -> tuple[list[list[R]], list[str]]:
    """Keep the runs of the rule that most arms have, where none can stand apart. Adds a note."""
    if have_one_rule(arms, measures):
        return [[*arm] for arm in arms], []
    corrected = [parts.get(CORRECTED, []) for parts in by_rule(arms, measures)]
    legacy = [[run for run in arm if run.cost_rule.name != CORRECTED] for arm in arms]
    kept = max(corrected, legacy, key=lambda its: (sum(map(bool, its)), sum(map(len, its))))
    others = sum(map(len, arms)) - sum(map(len, kept))
    outcome = f", which leaves out {others} of {'the newer runs' if kept is legacy else 'them'}"
    return kept, notes_on_rules(arms, measures, outcome)


def notes_on_rules(
    arms: Sequence[Sequence[R]],
    measures: Collection[str],
    outcome: str = ", so no mean mixes them with others",
) -> list[str]:
    """Say which measures follow the old rule. outcome: what is done if others follow the new."""
    rules = [rule for arm in arms for rule in _rules_of(arm)]
    plain = {column: name for name, column in PLAIN_NAMES.items()}
    old = [plain.get(name, name) for name in measures if any(it.outdates(name) for it in rules)]
    listed = ", ".join(dict.fromkeys(old))
    said = ": counted as up to release 0.10 (`accounting: legacy`, docs/upgrading.md)"
    if not have_one_rule(arms, measures):
        said = f" may differ in runs with `accounting: legacy`{outcome}; {RERUN}"
        if len(old) < len(measures) and any(rule.outdated & BY_JOULES for rule in rules):
            listed += " and " * bool(old) + "whatever your code decides by the clients' joules"
    return [listed + said] if listed else []
