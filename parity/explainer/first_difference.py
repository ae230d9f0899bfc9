"""Finds the first difference between two runs: in the rows they released, in what followed, and in
a single quantity.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, zip_longest
from typing import Any, Literal, NamedTuple

import polars as pl

from flame.core.messages import SERVER
from flame.migrations.end_reasons import comparable_texts
from flame.store.replay_outcomes import CorruptFile
from flame.telemetry.columns import KINDS, columns
from flame.telemetry.record_diff import Mismatch, first_mismatch
from flame.tensors.result_digests import mark_of
from parity.derived.server_input_sequence import (
    DEADLINE,
    FAULT,
    JOIN,
    STOP,
    TIMER,
    UPDATE,
    ReleasedRow,
    ReleasedUpdates,
    StepEffect,
    View,
    journal_steps,
)
from parity.explainer.deciding_settings import in_causal_order
from parity.run_pair import Pair, Run

What = Literal["row", "content", "effects"]


@dataclass(frozen=True, slots=True)
class Parting:
    """The first difference.

    what: `row` for different rows, `content` for the same row with different content, `effects` for
        equal rows with different effects.
    index: number of the row; for `effects` of the last row before them, None if there is none.
    step: journal step of both runs, real first; None without a journal.
    effects: for `effects`, the first two that differ; None for a run that has no more.
    """

    index: int | None
    what: What
    real: ReleasedRow | None
    sim: ReleasedRow | None
    step: tuple[int | None, int | None]
    effects: tuple[StepEffect | None, ...] = ()


def first_unequal[Item: (ReleasedRow, StepEffect, dict[str, Any])](
    real: Iterable[Item], sim: Iterable[Item], is_same: Callable[[Item, Item], bool]
) -> tuple[int | None, Item | None, Item | None]:
    """Return the first place at which two sequences differ, and what each has there.

    The place is None if they are equal. Neither is read beyond it.
    """
    for place, (one, two) in enumerate(zip_longest(real, sim)):
        if one is None or two is None or not is_same(one, two):
            return place, one, two
    return None, None, None


def parting(real: ReleasedUpdates, sim: ReleasedUpdates, view: View) -> Parting | None:
    """Return the first difference between two sequences; None when they are equal."""
    index, one, two = first_unequal(real.rows, sim.rows, view.same_row)
    _, mine, theirs = first_unequal(real.effects(), sim.effects(), lambda a, b: a.plain == b.plain)
    # Other rows have other effects, so effects count only if they came before these rows.
    rows_before = [run.rows_until(each.step) for run, each in ((real, mine), (sim, theirs)) if each]
    if rows_before and (index is None or min(rows_before) <= index):
        index = min(rows_before) - 1 if min(rows_before) else None
        one, two = (None, None) if index is None else (real.rows[index], sim.rows[index])
        steps = _step(real, mine or one), _step(sim, theirs or two)
        return Parting(index, "effects", one, two, steps, (mine, theirs))
    if index is None:
        return None
    what: What = "content" if one and two and view.same_key(one.key, two.key) else "row"
    return Parting(index, what, one, two, (_step(real, one), _step(sim, two)))


def _step(sequence: ReleasedUpdates, at: ReleasedRow | StepEffect | None) -> int | None:
    return sequence.last if at is None else at.step


# ---- Finds the first quantity in which two runs of the exact tier differ.
#
# Both servers write the same records in the same order, so the first two that differ are where the
# runs part. What a client has recorded of an update is compared just before the server takes that
# update. This needs no replay, so it also works for runs of other code.
#
# Journals have more than records: timers, messages and requests to compute. Where both can be read,
# and one of these differs first, that is the answer.


Plain = dict[str, Any]

MEASURED = {"vclock_ns", "wall_s", "lag_s", "phases", "overran", "passes_total"}
"""Fields that may differ between equal runs. A real client finishes some work that is cancelled."""
TIMERS = {STOP: "run_end", FAULT: "peer", JOIN: "peer", TIMER: "abandoned", DEADLINE: "straggler"}
"""The record that a timer of each rank leads to."""
CANDIDATES = 10_000
"""The first update that differs is among so many of the lowest ids that do."""


class DifferingRecords(NamedTuple):
    """The first two things that differ: records, or effects and messages in the form of records.

    one, two: None if that run has no more.
    mismatch: None if they are of different kinds.
    in_transit: the run in which the two are one message, as it was sent and as it arrived.
    """

    cycle: int
    one: Plain | None
    two: Plain | None
    mismatch: Mismatch | None
    in_transit: Run | None = None


def first_split(pair: Pair, view: View, parted: Parting | None) -> DifferingRecords | None:
    """Return where the runs first differ; None if their records and journals don't."""
    recorded = _in_records(pair, view)
    row = parted.real if parted else None
    if parted is not None and parted.effects:
        return _in_effects(parted, recorded) or recorded
    has_journals = parted is not None and None not in parted.step
    if not (parted and row and has_journals and parted.what == "content" and row.key[1] == UPDATE):
        return recorded
    *_, client, job = row.key
    for run in pair.runs:
        with suppress(CorruptFile):  # `replay_identity` reports a worker's damaged journal
            if in_transit := _in_transit(run, client, job, row.cycle):
                return in_transit
    if recorded and recorded.one and recorded.one["kind"] == "trainer_round":
        return recorded
    one, two = (_arrived(run, SERVER, job) for run in pair.runs)
    about = {"trainer": client}
    return (one and two and split_of(row.cycle, one | about, two | about)) or recorded


def split_of(cycle: int, one: Plain | None, two: Plain | None) -> DifferingRecords | None:
    """Return the first field in which two records differ; None if they are equal."""
    if one is None or two is None or one["kind"] != two["kind"]:
        return DifferingRecords(cycle, one, two, None)
    if one["kind"] == "run_end":
        one, two = (end | comparable_texts(end) for end in (one, two))
    # A run of an earlier release lacks the newer fields.
    names = in_causal_order(one["kind"], (one.keys() & two.keys()) - MEASURED)
    if all(one[name] == two[name] for name in names):
        return None
    mismatch = first_mismatch(*({name: side[name] for name in names} for side in (one, two)))
    return DifferingRecords(cycle, one, two, mismatch)


# ---- records


def _in_records(pair: Pair, view: View) -> DifferingRecords | None:
    of_clients = differing_jobs(pair, view)

    def difference(one: Plain | None, two: Plain | None) -> DifferingRecords | None:
        cycle = min(each["at"]["cycle"] for each in (one, two) if each)
        results = None
        if one and two and one["kind"] == two["kind"] == "accepted" and one["id"] == two["id"]:
            results = of_clients.get(one["id"])
        return (results and split_of(cycle, *results)) or split_of(cycle, one, two)

    mine, theirs = (_decisions(run, view) for run in pair.runs)
    place, one, two = first_unequal(mine, theirs, lambda a, b: difference(a, b) is None)
    found = None if place is None else difference(one, two)
    if found is not None and found.mismatch is None:
        return found._replace(one=_or_end(one, mine), two=_or_end(two, theirs))
    return found


def _or_end(record: Plain | None, rest: Iterator[Plain]) -> Plain | None:
    """Return the run's end in place of an evaluation, if it only waits for its last ones."""
    later = next((each for each in chain([record], rest) if not _is_evaluation(each)), None)
    return later if later and later["kind"] == "run_end" else record


def _is_evaluation(record: Plain | None) -> bool:
    return record is not None and record["kind"] == "agg_eval"


def _decisions(run: Run, view: View) -> Iterator[Plain]:
    """Yield the records of the server's decisions: those that say how far the run was."""
    kinds = [
        kind
        for kind in view.kinds - {"intrusion"}
        if any("at" in column.path for column in columns(kind))
    ]
    for line in run.dir.telemetry.lines(*kinds):
        yield view.bare(line["record"])


def differing_jobs(pair: Pair, view: View) -> dict[int, tuple[Plain, Plain]]:
    """Return what the clients of both runs have recorded, for the jobs in which that differs."""
    kind = "trainer_round"
    if kind not in view.kinds:
        return {}
    names = [name for name in KINDS[kind].__annotations__ if name not in {*MEASURED, "level"}]
    names = [*view.bare(dict.fromkeys(name for name in names if name != "kind"))]
    one, two = (run.frame(kind, *names).unique("id", keep="first") for run in pair.runs)
    both = one.join(two, on="id", suffix="_sim")
    differs = [pl.col(name) != pl.col(f"{name}_sim") for name in names if name != "id"]
    jobs = both.filter(pl.any_horizontal(differs))["id"].sort().head(CANDIDATES).to_list()
    rows = (side.filter(pl.col("id").is_in(jobs)).sort("id").to_dicts() for side in (one, two))
    return {
        mine["id"]: (mine | {"kind": kind}, theirs | {"kind": kind})
        for mine, theirs in zip(*rows, strict=True)
    }


# ---- journals


def _in_effects(parted: Parting, recorded: DifferingRecords | None) -> DifferingRecords | None:
    """Return the first effects that differ, unless the records say the same in better words."""
    effects = [each.plain if each else None for each in parted.effects]
    if all(effect is None or effect["kind"] in ("emit", "stop") for effect in effects):
        return None
    one, two = (effect and _as_record(effect) for effect in effects)
    is_assigning = any(each and each["kind"] == "assign" for each in (one, two))
    if is_assigning and recorded and _is_about_dispatch(recorded, one or two or {}):
        return None
    return split_of(min(each.cycle for each in parted.effects if each), one, two)


def _is_about_dispatch(recorded: DifferingRecords, assign: Plain) -> bool:
    return any(
        each and each["kind"] == "dispatch" and each["id"] == assign.get("id")
        for each in (recorded.one, recorded.two)
    )


def _as_record(effect: Plain) -> Plain:
    match effect:
        case {"kind": "emit", "record": record}:
            return dict(record)
        case {"kind": "send", "to": client, "msg": message}:
            return {**message, "trainer": client}
        case {"kind": "compute", "request": request}:
            return {**request, "not_before": effect.get("not_before")}
        case {"kind": "set_timer" | "cancel_timer" as action, "key": [*at, rank, client, job]}:
            kind = "wake" if rank == TIMER and not client else TIMERS.get(rank, action)
            timer = {"kind": kind, "timer": action, "timer_ns": at[0] if at else None}
            return timer | ({"trainer": client, "id": job} if client else {})
    return effect


def _in_transit(run: Run, client: str, job: int, cycle: int) -> DifferingRecords | None:
    """Return the assignment or the update of a job if it arrived otherwise than it was sent."""
    for sender, receiver in ((SERVER, client), (client, SERVER)):
        sent, arrived = _sent(run, sender, job), _arrived(run, receiver, job)
        if sent is None or arrived is None or _hashes(sent) != _hashes(arrived):
            continue
        about = {"trainer": client}
        if found := split_of(cycle, sent | about, arrived | about):
            return found._replace(in_transit=run)
    return None


def _hashes(message: Plain) -> set[str]:
    """Digests of large tensors are of another kind, which can't be compared with the usual one."""
    tensors = message["payload"]["tensors"].values()
    return {mark_of(each["blob"]) for each in tensors}


def _sent(run: Run, node: str, job: int) -> Plain | None:
    effects = (effect for step in journal_steps(run, node) for effect in step["effects"] or ())
    return _message_of(effects, job)


def _arrived(run: Run, node: str, job: int) -> Plain | None:
    return _message_of((step["event"] for step in journal_steps(run, node)), job)


def _message_of(carriers: Iterator[Plain], job: int) -> Plain | None:
    messages = (each["msg"] for each in carriers if "msg" in each)
    return next((each for each in messages if "payload" in each and each.get("id") == job), None)
