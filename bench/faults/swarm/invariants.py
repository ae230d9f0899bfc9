"""What must be true of any run, written from the manual without the code of `parity`."""

from collections.abc import Iterator
from itertools import compress, pairwise
from math import inf, isclose
from types import SimpleNamespace
from typing import Any

import numpy as np

from bench.faults.swarm.outcomes import RunHistory
from flame import Scheduler
from flame.config import Condition
from flame.core.rng import derive
from flame.core.time import seconds
from flame.fleet.availability import traces

Fault = tuple[str, str]
"""Its kind, and what was seen."""


def broken_invariants(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    for check in (_order, _presence, _rule, _cohorts, _limits, _evaluations, _work, _energy):
        yield from check(condition, history)


def _order(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    if any(one["now"] > two["now"] for one, two in pairwise(history.records)):
        yield "time-backwards", "the clock"
    for kind in ("dispatch", "agg_round", "agg_eval"):
        for one, two in pairwise(history.by_kind[kind]):
            if one["stamp_ns"] > two["stamp_ns"]:
                yield "time-backwards", f"{kind} at {one['stamp_ns']}, then at {two['stamp_ns']}"


def _presence(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    kinds, people = history.by_kind, condition.population
    dropped = {each["id"]: each["stamp_ns"] for each in kinds["straggler"] if each["dropped"]}
    arrived = {each["id"]: each["interval_ns"][1] for each in kinds["accepted"]}
    online, busy_until = traces(condition), {}
    for job in kinds["dispatch"]:
        who, start, key = job["trainer"], job["stamp_ns"], job["id"]
        joins = seconds(people.joins.get(who, 0))
        leaves = seconds(people.leaves[who]) if who in people.leaves else inf
        what = f"job {key} of {who}, sent at {start}"
        if start < busy_until.get(who, 0):
            yield "two-jobs-at-once", what
        busy_until[who] = dropped.get(key, arrived.get(key, inf))
        if busy_until[who] < start:
            yield "ended-before-sent", what
        if not joins <= start <= leaves or arrived.get(key, 0) > leaves:
            yield "work-of-absent", what
        noticed = max(0, start - condition.notice_ns)
        if condition.awareness != "none" and not online[who].available(noticed):
            yield "job-for-offline", what
        if key in arrived and not online[who].available(job["due_ns"] - job["up_ns"]):
            yield "upload-while-offline", what
        if key in arrived and key in dropped:
            yield "dropped-and-counted", what


def _kept_out(history: RunHistory) -> Iterator[tuple[dict[str, Any], set[str]]]:
    """Yield each record, and the clients that a rule has offline then."""
    kept_out = set[str]()
    for record in history.records:
        if record["kind"] == "presence":
            kept_out = (kept_out - {*record["came"]}) | {*record["went"]}
        yield record, kept_out


def _rule(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    """A job goes to a client that is online. A rule without joules is played again to know that."""
    model = condition.system_model
    is_replayed = model is not None and model.type.endswith(":Moody")
    notes, step, told = {}, -1, 0
    for record, kept_out in _kept_out(history):
        told = record["step"] if record["kind"] == "presence" else told
        if record["kind"] != "dispatch":
            continue
        if record["trainer"] in kept_out:
            yield "job-against-rule", f"job {record['id']} of {record['trainer']}"
        if not is_replayed:
            continue
        now = record["stamp_ns"] // seconds(model.every_s) if model.every_s else told
        while step < now:
            step += 1
            rng = np.random.default_rng(derive(condition.seed, "online", step))
            online = model.online(SimpleNamespace(count=condition.clients, rng=rng, notes=notes))
        if kept_out != {*compress(condition.nodes, ~online)}:
            yield "other-presence", f"at job {record['id']}, in step {step}"


def _cohorts(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    kinds = history.by_kind
    accepted = [each["id"] for each in kinds["accepted"] if each["accepted"]]
    used = [each["id"] for close in kinds["agg_round"] for each in close["cohort"]]
    if is_scheduled := isinstance(condition.method, Scheduler):  # it may take them in any order
        accepted.sort(key=lambda key: used.index(key) if key in used else inf)
    if used != accepted[: len(used)]:
        yield "cohorts", "they aren't the accepted updates in their order"
    may_vary = condition.deadline_s or condition.dropouts == "drop" or is_scheduled
    for close in () if may_vary or condition.stragglers == "carry" else kinds["agg_round"]:
        if len(close["cohort"]) != close["goal"] and not _has_all_who_stay(
            condition, history, close
        ):
            yield "cohort-size", f"{len(close['cohort'])} updates for a goal of {close['goal']}"
    downloads = [each["id"] for each in kinds["comm"] if each["direction"] == "down"]
    if sorted(downloads) != [job["id"] for job in kinds["dispatch"]]:
        yield "downloads", "they aren't one for each job"


def _has_all_who_stay(condition: Condition, history: RunHistory, close: dict[str, Any]) -> bool:
    """Whether a round is short only by clients that have left, whose trace has ended, or that a
    rule keeps out. One whose steps are rounds waits for nobody.
    """
    kinds, now = history.by_kind, close["stamp_ns"]
    gone = {who for who, when in condition.population.leaves.items() if seconds(when) <= now}
    gone |= {each["node"] for each in kinds["peer"] if each["why"] == "memory"}
    if condition.availability.trace != "syn_0":
        gone |= {*condition.nodes} - {
            job["trainer"] for job in kinds["dispatch"] if job["due_ns"] > now
        }
    kept_out = next(out for record, out in _kept_out(history) if record is close)
    if kept_out and condition.system_model.every_s is None:
        joins, online = condition.population.joins, traces(condition)
        gone |= kept_out | {who for who, when in joins.items() if seconds(when) >= now}
        noticed = max(0, now - condition.notice_ns)
        gone |= {who for who in condition.nodes if not online[who].available(noticed)}
    has_all = gone.union(each["trainer"] for each in close["cohort"]) == {*condition.nodes}
    may_go_on = condition.loop == "sync" and condition.aggregate.type != "dp"
    return may_go_on and has_all and len(close["cohort"]) < close["goal"]


def _limits(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    closes, stop = history.by_kind["agg_round"], condition.stop
    commits = sum(close["committed"] for close in closes)
    if len(closes) > (stop.cycles or inf) or commits > (stop.rounds or inf):
        yield "beyond-limit", f"{len(closes)} cycles and {commits} commits"
    if stop.runtime_s and any(close["stamp_ns"] > seconds(stop.runtime_s) + 1 for close in closes):
        yield "beyond-limit", f"a cycle closed after {stop.runtime_s} s"


def _evaluations(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    every = condition.eval.every
    commits = sum(close["committed"] for close in history.by_kind["agg_round"])
    wanted = [*range(every, commits + 1, every)] if every else []
    made = [each["version"] for each in history.by_kind["agg_eval"] if each["version"]]
    if history.verdict == "COMPLETED" and made != wanted:
        yield "evaluations", f"of the versions {made}, and not {wanted}"


def _work(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    """A run has cost the FLOPs of the updates that have come. Unfinished work adds some."""
    if not condition.counts_work:
        return
    kinds = history.by_kind
    planned = {job["id"]: job["flops"] for job in kinds["dispatch"]}
    is_disturbed = condition.faults or condition.availability.trace != "syn_0"
    is_exact = not (is_disturbed or kinds["straggler"] or kinds["poll"] or kinds["peer"])
    spent = least = open_jobs = 0
    for close in kinds["agg_round"]:
        came = [each["id"] for each in kinds["accepted"] if each["at"] == close["at"]]
        open_jobs += sum(job["at"] == close["at"] for job in kinds["dispatch"]) - len(came)
        spent, least = spent + close["flops"], least + sum(planned[key] for key in came)
        if spent < least or (is_exact and not open_jobs and spent != least):
            yield "flops", f"{spent} until cycle {close['at']['cycle']} for work of {least}"


def _energy(condition: Condition, history: RunHistory) -> Iterator[Fault]:
    """All clients at their highest power can have spent only so much."""
    kinds = history.by_kind
    jobs = [*kinds["dispatch"], *(each for poll in kinds["poll"] for each in poll["answers"])]
    jobs += [each for end in kinds["run_end"] for each in end.get("open_answers") or ()]
    watts, spent = max((each for job in jobs for each in job["watts"] or ()), default=0), 0.0
    for close in kinds["agg_round"]:
        spent += close["joules"] or 0
        if spent > (most := condition.clients * watts * close["ready_ns"] / 1e9) * (1 + 1e-9):
            yield "joules", f"{spent} until cycle {close['at']['cycle']}, of at most {most}"


def wrong_curve(
    history: RunHistory, curve: list[dict[str, Any]], later: list[dict[str, Any]]
) -> Iterator[Fault]:
    """Hold the rows of a learning curve against the records, and the scores made after the run."""
    evaluations = history.by_kind["agg_eval"] + later
    if len(curve) != len(evaluations):
        yield "curve", f"{len(curve)} rows for {len(evaluations)} evaluations"
        return
    for row, evaluation in zip(curve, evaluations, strict=True):
        wanted = {name: evaluation[name] for name in ("version", "score", "loss", "stamp_ns")}
        wanted |= _traffic_until(history, row["version"]) | _work_until(history, row["version"])
        for name, value in wanted.items():
            if not _is_same(row[name], value):
                yield "curve", f"{name} of version {row['version']} is {row[name]}, not {value}"


def _traffic_until(history: RunHistory, version: int) -> dict[str, int]:
    """Add up what the server had dealt with when it made this version."""
    sizes = {
        (each["direction"], each["id"]): each["counted_bytes"] or each["message_bytes"]
        for each in history.by_kind["comm"]
    }
    totals = {"down_bytes": 0, "up_bytes": 0}
    for record in history.records:
        if "at" not in record or record["at"]["model_version"] >= version:
            continue
        if record["kind"] == "dispatch":
            totals["down_bytes"] += sizes["down", record["id"]]
        if record["kind"] == "accepted":
            totals["up_bytes"] += sizes["up", record["id"]]
        for name in totals:
            totals[name] += record.get(name, 0)  # of questions, and of jobs that were given up
            totals[name] += record.get(f"unreported_{name}", 0)
    return totals


def _work_until(history: RunHistory, version: int) -> dict[str, float]:
    closes = [c for c in history.by_kind["agg_round"] if c["at"]["model_version"] < version]
    totals = {"flops": sum, "joules": sum, "peak_bytes": max}
    return {
        name: total(close[name] for close in closes)
        for name, total in totals.items()
        if any(close[name] for close in closes)
    }


def _is_same(one: float | None, two: float | None) -> bool:
    return one == two or (one is not None and two is not None and isclose(one, two, rel_tol=1e-12))


def differing_rows(short: list[dict[str, Any]], long: list[dict[str, Any]]) -> Iterator[Fault]:
    """A run's curve must be the beginning of a longer one's, which may skip its last model."""
    if short and short[-1]["version"] not in (row["version"] for row in long):
        short = short[:-1]
    for one, two in zip(short, long, strict=False):
        for name in sorted(one.keys() - {"wall_s", "compute_s"}):
            if not _is_same(a := one[name], b := two.get(name)):
                yield "curve-depends-on-stop", f"{name} of version {one['version']}: {a} or {b}"
