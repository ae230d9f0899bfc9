"""What a pair has exercised: how often each mechanism of its condition acted.

Two runs are also equal in what neither of them did. So a report gives these counts, and a gate can
require that some aren't 0. Only the compared cycles count, and of the two runs the lower number.
Stale updates, resends and absences need the telemetry level `full`.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass
from operator import attrgetter

import numpy as np
import orjson
import polars as pl

from flame.config import Condition
from flame.config.rounds import waits_for_all
from flame.errors import unknown
from flame.policies.commit import AggGoal, Variance
from flame.policies.server_log import PREFIX, is_logged
from parity.adherence.commits import REASONS
from parity.adherence.tolerances import is_users
from parity.derived.availability import WATCHED, available_at, known_traces, spread
from parity.derived.policy_changes import condition_in, conditions_of
from parity.run_pair import Pair, Run, Window

Exercised = Mapping[str, int | None]
"""How often each mechanism acted, by its name. None if the telemetry level doesn't record that."""

ALL = "all"
"""Requires every mechanism that the condition has, but no number of `flame.log`."""
OWN_RULE = "own_rule"
RULES = ("variance", "plateau", "cap", "pool_size", "n_eff", "agg_goal", OWN_RULE)
"""The commit rules. Each acts when it is the reason of a commit."""


@dataclass(frozen=True, slots=True)
class Mechanism:
    """Something that a condition can switch on, and that leaves a trace in the records.

    words: what is counted; `{s}` is the ending of the plural.
    is_detailed: whether only the telemetry level `full` records it.
    """

    words: str
    is_on: Callable[[Condition], bool]
    count: Callable[[Run, Window], int]
    is_detailed: bool = False


def exercised_by(pair: Pair, window: Window) -> Exercised:
    """Count the mechanisms that the condition switches on, and any other that has acted."""
    conditions = pair.real.derived(conditions_of).values()
    found: dict[str, int | None] = {}
    for name, mechanism in MECHANISMS.items():
        runs = [run for run in pair.runs if run.level == "full" or not mechanism.is_detailed]
        count = min((mechanism.count(run, window) for run in runs), default=None)
        if count or any(map(mechanism.is_on, conditions)):
            found[name] = count
    real, sim = (_commits_by_rule(run, window) for run in pair.runs)
    for rule in (rule for condition in conditions for rule in condition.commit):
        name = OWN_RULE if is_users(rule) else rule.type
        found[name] = min(real[name], sim[name])
    real, sim = (_nonzero_logged(run, window) for run in pair.runs)
    return found | {name: min(real[name], sim[name]) for name in sorted({*real, *sim})}


def without_effect(pair: Pair, exercised: Exercised) -> dict[str, str]:
    """Return the mechanisms that are on but can't act, and why. `all` doesn't require them."""
    conditions, found = pair.real.derived(conditions_of).values(), {}
    if any(map(_has_unused_rates, pair.runs)):
        found["grad_aware"] = "`aggregate` never reads `view.rates`"
    if all(waits_for_all(each) and each.commit == (AggGoal(),) for each in conditions):
        found["suppressed_resends"] = "each round sends a new model"
    return {name: why for name, why in found.items() if not exercised.get(name, True)}


def unseen_plug_ins(run: Run, window: Window) -> list[str]:
    """Name the user's plug-ins that may stay idle, and of which no record shows an effect."""
    names = []
    commits = window.in_cycles(run.rounds).filter("committed")["cycle", "reason"].rows()
    for condition in run.derived(conditions_of).values():
        for setting, count in EFFECTS.items():
            policy = attrgetter(setting)(condition)
            if is_users(policy) and not count(run, window):
                names.append(policy.type)
        # A record has the reason of a commit, but not the rule that gave it.
        own = dict.fromkeys(rule.type for rule in condition.commit if is_users(rule))
        reasons = {why for at, why in commits if condition_in(run, at).commit == condition.commit}
        reasons -= {REASONS.get(rule.type, rule.type) for rule in condition.commit}
        if len(reasons) < len(own):
            names += [" or ".join(own)] if reasons else [*own]
    return [*dict.fromkeys(names)]


def parse_required(names: str | Iterable[str]) -> tuple[str, ...]:
    """Return the names in a list, or in a text such as `plateau,cap`. Raises ConfigError."""
    texts = [names] if isinstance(names, str) else names
    required = tuple(name.strip() for text in texts for name in text.split(","))
    known = [ALL, *MECHANISMS, *RULES]
    for name in required:
        if name not in known and not is_logged(name):
            raise unknown("mechanism", name, [*known, f"{PREFIX}<a logged name>"], " in `require`")
    return required


def unmet(
    required: str | Iterable[str], exercised: Exercised, idle: Container[str] = ()
) -> list[str]:
    """Return the required mechanisms that aren't known to have acted, also if they were off."""
    names = parse_required(required)
    mechanisms = (name for name in exercised if not is_logged(name) and name not in idle)
    wanted = dict.fromkeys([*mechanisms, *names] if ALL in names else names)
    return [name for name in wanted if name != ALL and not exercised.get(name)]


def _commits_by_rule(run: Run, window: Window) -> Counter[str]:
    commits, found = window.in_cycles(run.rounds).filter("committed"), Counter[str]()
    for cycle, reason in commits.select("cycle", "reason").iter_rows():
        rules = (rule.type for rule in condition_in(run, cycle).commit)
        found[next((rule for rule in rules if REASONS.get(rule, rule) == reason), OWN_RULE)] += 1
    return found


def _nonzero_logged(run: Run, window: Window) -> Counter[str]:
    found = Counter[str]()
    for text in window.in_cycles(run.rounds)["server_log"].drop_nulls():
        found.update({name: nonzero for name, (_, _, nonzero) in orjson.loads(text).items()})
    return found


def _records(run: Run, window: Window, kind: str, *columns: str) -> pl.DataFrame:
    return window.in_cycles(run.frame(kind, "cycle", *columns))


def _commits(run: Run, window: Window) -> int:
    return int(window.in_cycles(run.rounds)["committed"].sum())


def _evaluations(run: Run, window: Window) -> int:
    """That of the initial model says nothing about the training."""
    versions = run.frame("agg_eval", "version")["version"].unique()
    return int(versions.is_between(1, _commits(run, window)).sum())


def _outlasts_cycles(condition: Condition) -> bool:
    """Whether the loop closes cycles while clients are at work, and takes their updates later."""
    has_surplus = condition.start.concurrency > condition.buffer_size
    if condition.loop == "async":
        return has_surplus or (condition.refill != "at_close" and condition.concurrency > 1)
    return condition.stragglers != "drop" and (has_surplus or condition.deadline_s is not None)


def _stale_updates(run: Run, window: Window) -> int:
    updates = _records(run, window, "accepted", "version", "model_version")
    return updates.filter(pl.col("version") < pl.col("model_version")).height


def _suppressed_resends(run: Run, window: Window) -> int:
    """Count the jobs without weights. A real server may send these just ahead, with the id 0."""
    down = run.frame("comm", "direction", "peer", "id").filter(direction="down")
    after_weights = down.filter(pl.col("id").shift().over("peer") == 0)
    bare = _records(run, window, "dispatch", "id", "payload").filter(payload="none")
    return bare.join(after_weights, on="id", how="anti").height


def _has_unused_rates(run: Run) -> bool:
    """Whether neither the aggregation nor a weighted variance has used the updates' weights."""
    rules = (rule for each in run.derived(conditions_of).values() for rule in each.commit)
    is_ignored = run.frame("run_end", "ignores_rates")["ignores_rates"].any()
    return is_ignored and not any(isinstance(rule, Variance) and rule.weighted for rule in rules)


def _weighed_down(run: Run, window: Window) -> int:
    return 0 if _has_unused_rates(run) else int(window.in_cycles(run.rounds)["gated"].sum())


def _absences(run: Run, window: Window) -> int:
    """Count the updates that an absence delayed or cancelled, and the selections it narrowed."""
    delayed = _records(run, window, "withheld", "id")["id"]
    cancelled = _records(run, window, "straggler", "id", "why").filter(why="away")["id"]
    return len({*delayed, *cancelled}) + _narrowed_selections(run, window)


def _narrowed_selections(run: Run, window: Window) -> int:
    """A selection records how many clients were left out, but not why."""
    traces = None if run.condition.awareness == "none" else run.derived(known_traces)
    answers = run.frame("presence", "_seq", "went", "came").sort("_seq")
    if traces is None and answers.is_empty():
        return 0
    columns = "_seq", "stamp_ns", "candidates", "eligible", "in_flight"
    made = _records(run, window, "selection", *columns).drop_nulls("stamp_ns")
    narrowed = made.filter(pl.col("eligible") + pl.col("in_flight") < pl.col("candidates"))
    went, came = (answers[column].list.len().cast(pl.Int64) for column in ("went", "came"))
    kept_out = np.append(0, (went - came).cum_sum())
    away = [kept_out[np.searchsorted(answers["_seq"], narrowed["_seq"])] > 0]
    if traces is not None:
        noticed = np.maximum(0, narrowed["stamp_ns"].to_numpy() - run.condition.notice_ns)
        watched = spread(run.condition.nodes, WATCHED)
        away += [~available_at(traces[node], noticed) for node in watched]
    return int(np.any(away, axis=0).sum())


def _size_changes(run: Run, window: Window) -> int:
    has_changed = pl.any_horizontal(pl.col("goal", "concurrency").diff() != 0)
    return window.in_cycles(run.rounds).filter(has_changed).height


def _smaller_downloads(run: Run, window: Window) -> int:
    return int((_records(run, window, "dispatch", "payload")["payload"] != "full").sum())


def _rejected(run: Run, window: Window) -> int:
    return int(max(window.in_cycles(run.rounds)["rejects"], default=0))


EFFECTS = {
    "rate": _weighed_down,
    "payload.down": _smaller_downloads,
    "staleness": _rejected,
    "sizes": _size_changes,
}
"""What shows that a plug-in has acted, by its setting. Selectors and the like always act."""
MECHANISMS = {
    "commits": Mechanism("round{s}", lambda condition: True, _commits),
    "evaluations": Mechanism(
        "evaluation{s}", lambda condition: condition.eval.every > 0, _evaluations
    ),
    "stale_updates": Mechanism(
        "stale update{s}", _outlasts_cycles, _stale_updates, is_detailed=True
    ),
    "suppressed_resends": Mechanism(
        "suppressed resend{s}",
        lambda condition: condition.payload.down.type == "once_per_version",
        _suppressed_resends,
        is_detailed=True,
    ),
    "grad_aware": Mechanism(
        "update{s} weighed down by grad_aware",
        lambda condition: condition.rate.type == "grad_aware",
        _weighed_down,
    ),
    "absences": Mechanism(
        "absence{s}",
        lambda condition: condition.availability.trace != "syn_0",
        _absences,
        is_detailed=True,
    ),
    "sizes": Mechanism(
        "change{s} of K or C", lambda condition: condition.sizes.type != "static", _size_changes
    ),
}
