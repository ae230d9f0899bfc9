"""Whether the cycles of a run keep to its rules for slots and stragglers (docs/algorithms.md), and
to what its scheduler has decided.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import chain, repeat

import numpy as np
import polars as pl

from flame.config import rounds
from flame.config.sections import Availability, Population
from flame.core.time import in_seconds, seconds
from parity.derived.assignment_ledger import ledger_of
from parity.derived.availability import by_rule, has_rule, known_traces, switches
from parity.run_pair import Run


def straggler_ids(run: Run, *, dropped: bool) -> set[int]:
    """Return the assignments that were dropped, or those that were carried over."""
    return set(run.frame("straggler", "id", "dropped").filter(dropped=dropped)["id"])


def wrong_cohorts(run: Run) -> Iterator[str]:
    """Yield cycles that have a wrong number of updates, or two of one client."""
    condition = run.condition
    if not rounds.frees_client_at_arrival(condition):
        twice = run.members.group_by("cycle", "trainer").len().filter(pl.col("len") > 1)
        for cycle, client, times in twice.sort("cycle", "trainer").iter_rows():
            yield f"cycle {cycle} counts `{client}` {times} times"
    if is_scheduled(run):
        yield from wrong_decisions(run)
        return
    late = _late_members(run)
    if rounds.straggler_rule(condition) == "drop":
        yield from (f"cycle {cycle} counts {n} dropped stragglers" for cycle, n in late.items())
    may_be_short = rounds.may_close_short(condition)
    sizes = run.rounds.select("cycle", "goal", pl.col("cohort").list.len())
    for place, (cycle, goal, size) in enumerate(sizes.iter_rows()):
        least = 1 if may_be_short or (size < goal and _has_all_who_stay(run, place)) else goal
        if not least <= size <= goal + late[cycle]:
            yield f"cycle {cycle} closed with {size} updates, K = {goal}"


def _has_all_who_stay(run: Run, place: int) -> bool:
    """Whether a round may be short, because all outside its cohort were gone, or kept out."""
    condition, close = run.condition, run.rounds.row(place, named=True)
    if not rounds.goes_on_with_fewer(condition) or close["in_flight"]:
        return False
    lost = run.frame("intrusion", "_seq", "change").unnest("change")
    planned = run.frame("peer").filter("planned")
    changes = pl.concat(each.select("_seq", "node", "up") for each in (lost, planned)).sort("_seq")
    is_up = dict(changes.filter(pl.col("_seq") < close["_seq"]).drop("_seq").iter_rows())
    ruled = run.derived(by_rule).filter(pl.col("seq") < close["_seq"])
    kept_out = ruled.unique("node", keep="last").filter(~pl.col("online"))["node"]
    to_join = condition.population.joins if len(kept_out) else {}  # no such round waits for them
    staying = {node for node in condition.nodes if is_up.get(node, node not in to_join)}
    staying -= {*kept_out}
    if condition.availability.trace != "syn_0":  # no record says that a trace has ended
        later = run.frame("dispatch", "_seq", "trainer").filter(pl.col("_seq") > close["_seq"])
        staying &= {*later["trainer"].unique()}
        if len(kept_out) and (known := run.derived(known_traces)) and condition.awareness != "none":
            noticed = max(0, close["stamp_ns"] - condition.notice_ns)
            staying = {node for node in staying if known[node].available(noticed)}
    return staying <= {each["trainer"] for each in close["cohort"]}


def wrong_refills(run: Run) -> Iterator[str]:
    """Yield the dispatches of an asynchronous loop at which other slots were taken than should."""
    if run.condition.loop != "async":
        return
    given_up = run.frame("abandoned", "id", "_seq").unique("id")
    rows = run.derived(ledger_of).rows.join(given_up, on="id", how="left")
    arrival = ["accept_seq"] if rounds.frees_slot_at_arrival(run.condition) else []
    freed = rows.select(pl.min_horizontal("end_seq", "_seq", *arrival)).to_series()
    sent = run.frame("dispatch", "_seq", "id", "in_flight").sort("_seq")
    taken = np.arange(1, sent.height + 1) - np.searchsorted(freed.drop_nulls().sort(), sent["_seq"])
    wrong = sent.with_columns(taken=taken).filter(pl.col("taken") != pl.col("in_flight"))
    for _, key, found, wanted in wrong.iter_rows():
        yield f"id {key}: {found} slots in use, but `refill: {run.condition.refill}` gives {wanted}"
    if rounds.frees_slot_at_arrival(run.condition) and _fills_at_once(run):
        yield from _idle_slots(run)


def _fills_at_once(run: Run) -> bool:
    """Whether a free client stays free, and nothing else can keep a free slot empty."""
    condition = run.condition
    is_steady = condition.availability == Availability() and condition.population == Population()
    is_steady &= not has_rule(run)
    is_plain = condition.sizes.type == "static" and not condition.changes and not is_scheduled(run)
    takes_any = condition.select.type in ("all", "random", "fedbuff", "oort", "async_oort")
    return is_steady and is_plain and takes_any and run.frame("intrusion").is_empty()


def _idle_slots(run: Run) -> Iterator[str]:
    """Between two updates there must be a selection, if the one before has left a client free."""
    chosen = run.frame("selection", "_seq", "eligible", "chosen").sort("_seq")
    spare = chosen.select(last="_seq", spare=pl.col("eligible") > pl.col("chosen").list.len())
    updates = run.frame("accepted", "_seq", "id").sort("_seq")
    updates = updates.join_asof(spare, left_on="_seq", right_on="last")
    for key in updates.filter("spare", pl.col("last") == pl.col("last").shift(-1))["id"]:
        yield f"id {key}: its slot stayed idle, in spite of `refill: {run.condition.refill}`"


def _late_members(run: Run) -> Counter[int]:
    """Return how many updates of earlier rounds each cycle has, if they don't count towards K."""
    if rounds.straggler_rule(run.condition) == "keep":
        return Counter()
    sent = run.frame("dispatch", "id", "cycle").unique("id").rename({"cycle": "sent_in"})
    members = run.members.select("id", "cycle").join(sent, on="id", maintain_order="left")
    return Counter(members.filter(pl.col("sent_in") < pl.col("cycle"))["cycle"])


def wrong_stragglers(run: Run) -> Iterator[str]:
    """Yield assignments that were given up without a reason, and updates that should have been."""
    condition = run.condition
    withheld = dict(run.frame("withheld", "id", "done_ns").iter_rows())
    closes = dict(run.rounds.select("cycle", "stamp_ns").iter_rows())
    may_cancel = is_scheduled(run) or run.rounds.is_empty()
    stragglers = run.frame("straggler", "id", "cycle", "stamp_ns", "why")
    for key, cycle, stamp, why in stragglers.iter_rows():
        if why == "away" and stamp < withheld.get(key, stamp + 1):
            yield f"id {key} was dropped as away, but wasn't overdue"
        if why == "cancelled" and not may_cancel:
            yield f"id {key} was cancelled, but the run has no scheduler"
        if why == "surplus" and closes.get(cycle, stamp) != stamp:
            yield f"id {key} was given up at {in_seconds(stamp):.6f}, when no round closed"
    if condition.tier != "exact":  # else timers and updates race
        return
    released = run.frame("accepted", "id", "interval_ns")
    if condition.dropouts == "drop":
        for key in sorted(withheld.keys() & set(released["id"])):
            yield f"id {key} was waited for, although its client was away"
    if condition.deadline_s is not None:
        took = pl.col("interval_ns").list.last() - pl.col("interval_ns").list.first()
        slow = set(released.filter(took > seconds(condition.deadline_s))["id"])
        # A slot that `abandon_s` has freed before the deadline holds up no round.
        in_time = pl.col("age_ns") <= seconds(condition.deadline_s)
        abandoned = set(run.frame("abandoned", "id", "age_ns").filter(in_time)["id"])
        for key in sorted(slow - abandoned - straggler_ids(run, dropped=False)):
            yield f"id {key} was waited for beyond the deadline"


# ---- Whether a run did what its `flame.Scheduler` decided (docs/own-algorithm.md#a-scheduler).


def is_scheduled(run: Run) -> bool:
    """Whether a scheduler closed the run's cycles, and not the number of their updates."""
    return run.frame("scheduled", "_seq").height > 0


def holds(run: Run) -> pl.DataFrame:
    """Return each change of who is held back, in order: seq, node, allowed."""
    return switches(run, "scheduled", "allowed", off="held", on="released")


def wrong_decisions(run: Run) -> Iterator[str]:
    """Yield what contradicts the decisions: other cohorts, lost updates, work for the held."""
    yield from _wrong_cohorts(run)
    yield from _wrong_waiting(run)
    jobs = run.frame("dispatch", "_seq", "id", "trainer").select("id", seq="_seq", node="trainer")
    both = pl.concat([jobs, holds(run)], how="diagonal").sort("seq")
    held = both.filter(pl.col("id").is_not_null() & ~pl.col("allowed").forward_fill().over("node"))
    for key, node in held.select("id", "node").iter_rows():
        yield f"`{node}` got id {key} while `schedule` held it back"


def _wrong_cohorts(run: Run) -> Iterator[str]:
    """The run may end before the last cohorts are combined."""
    combined: list[list[int]] = run.frame("scheduled").sort("_seq")["combined"].to_list()
    asked = filter(None, combined)
    closes = [each for each in run.rounds.select("cycle", "cohort").rows() if each[1]]
    for (cycle, cohort), ids in zip(closes, chain(asked, repeat([])), strict=False):
        if (found := sorted(each["id"] for each in cohort)) != sorted(ids):
            yield f"cycle {cycle} has the ids {found}, but `schedule` combined {sorted(ids)}"


def _wrong_waiting(run: Run) -> Iterator[str]:
    accepted = run.frame("accepted", "_seq", "accepted").filter("accepted")["_seq"].sort()
    decided = run.frame("scheduled", "_seq", "stamp_ns", "combined", "waiting").sort("_seq")
    combined = 0
    for seq, stamp, ids, waiting in decided.iter_rows():
        combined += len(ids)
        if waiting != (left := int(accepted.search_sorted(seq)) - combined):
            yield f"at {stamp / 1e9:.6f} {waiting} updates waited, but {left} were in no cycle"
