"""Finds the cause of the first difference between two runs.

Each cause has one or more witnesses (`WITNESSES`). A witness looks for evidence in the telemetry
and the journals, and returns it as lines of text, or None. Stronger explanations are tried first:

1. A role that isn't deterministic explains everything after it.
2. A lost process, a lost message or an overrun explains a late update.
3. Two updates that arrived almost together can swap. This explains only what nothing else does.

Most witnesses look at the row that one run *lacks*: the other run released it at this place.

Only one cause is named. A slow network looks like a RACE, one very late update widens what counts
as normal for the whole run, and against a forecast OVERRUN can be blamed wrongly.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import polars as pl

from flame.store.replay_outcomes import NodeReplay
from flame.telemetry.record_diff import first_mismatch, in_words
from parity.derived.code_changes import edits_since
from parity.derived.durations import with_phases
from parity.derived.journal_replay import replayed_if_readable
from parity.derived.lateness import disturbances, end_ns, is_on_time, jitter_s, span_of
from parity.derived.server_input_sequence import (
    INTRUSION,
    UPDATE,
    ReleasedRow,
    ReleasedUpdates,
    View,
)
from parity.explainer.explanation import Cause, Names
from parity.explainer.first_difference import Parting
from parity.rounding_gaps import host_difference
from parity.run_pair import Pair, Run

RECENT = 2
"""This many times C rows before the first difference count as "just before" it."""

Evidence = list[str]


@dataclass(frozen=True, slots=True)
class Case:
    """The two runs that are explained.

    parting: the first difference; None when only a replay differs.
    """

    pair: Pair
    names: Names
    view: View
    sequences: tuple[ReleasedUpdates, ReleasedUpdates]
    parting: Parting | None

    def sides(self) -> Iterator["RunAtParting"]:
        """Yield each run with the row that it lacks and the row that it released instead."""
        if self.parting is not None and self.parting.what == "row":
            rows = (self.parting.real, self.parting.sim)
            for run, name, sequence, has, lacks in zip(
                self.pair.runs, self.names, self.sequences, rows, rows[::-1], strict=True
            ):
                yield RunAtParting(run, name, sequence, has, lacks)


@dataclass(frozen=True, slots=True)
class RunAtParting:
    """One run at the first difference.

    has: the row that it released there; None if the run had ended.
    lacks: the row that the other run released there.
    """

    run: Run
    name: str
    sequence: ReleasedUpdates
    has: ReleasedRow | None
    lacks: ReleasedRow | None

    @property
    def update(self) -> int | None:
        """Id of the missing update; None if the missing row isn't an update."""
        return self.lacks.key[3] if self.lacks is not None and self.lacks.key[1] == UPDATE else None

    @property
    def is_real(self) -> bool:
        return self.run.dir.world.kind == "real"


def judge(case: Case) -> tuple[Cause, Evidence]:
    """Return the cause, and the evidence for it as lines of text."""
    for cause, witness in WITNESSES:
        evidence = witness(case)
        if evidence is not None:
            return cause, evidence
    return "UNKNOWN", [
        "there was no fault, no lost update and no overrun, and the two updates arrived farther"
        " apart than the jitter"
    ]


# ---- LOGIC


def first_replay_difference(case: Case) -> tuple[Run, str, NodeReplay] | None:
    """Return the first node whose replay differs, unless the runs parted before."""
    found = [
        (run, name, node)
        for run, name, row in zip(case.pair.runs, case.names, _rows(case), strict=True)
        for node in replayed_if_readable(run)
        if node.difference is not None
        and (row is None or row.now is None or node.now is None or node.now <= row.now)
    ]
    return min(found, key=lambda each: each[2].now or 0, default=None)


def _rows(case: Case) -> tuple[ReleasedRow | None, ReleasedRow | None]:
    return (None, None) if case.parting is None else (case.parting.real, case.parting.sim)


def _replays_differently(case: Case) -> Evidence | None:
    found = first_replay_difference(case)
    if found is None:
        return None
    run, name, node = found
    if run.derived(edits_since):
        return [f"the code has changed since {name}, and replays it otherwise: {node.difference}"]
    return [f"{name} `{node.node}` isn't a function of its inputs: {node.difference}"]


def _other_effects(case: Case) -> Evidence | None:
    if case.parting is None or not case.parting.effects:
        return None
    real, sim = (each and each.plain for each in case.parting.effects)
    one, two = case.names
    lines = [f"equal updates had different effects: {one} {in_words(real)}, {two} {in_words(sim)}"]
    if (found := first_mismatch(real, sim)) and found.path:
        lines.append(f"`{found.field}` {one} {in_words(found.one)}   {two} {in_words(found.two)}")
    return lines


def _another_result(case: Case) -> Evidence | None:
    parted = case.parting
    if parted is None or parted.what != "content" or parted.real is None:
        return None
    hosts = host_difference(case.pair, case.names)
    why = f": the hosts may round differently: {hosts}" if hosts else ""
    return [f"{parted.real} has another content in each run{why}"]


def _out_of_order(case: Case) -> Evidence | None:
    if not case.pair.exact or case.parting is None:
        return None
    real, sim = _rows(case)
    if real is not None and sim is not None and real.key[1:] == sim.key[1:]:
        return ["both runs released the same update at different simulated times"]
    return ["in this tier, timing can't change what is released: look at the roles and the inbox"]


# ---- FAULT and LOST


def _lost_peer(case: Case) -> Evidence | None:
    for side in case.sides():
        if side.has is not None and side.has.key[1] == INTRUSION and _names_a_peer(side):
            return [
                f"{side.name} lost `{side.has.key[2]}`: {side.has.content}"
                if side.has.key[2]
                else f"{side.name} {side.has.content}"
            ]
        if side.update is not None and (reasons := _down_meanwhile(side, side.update)):
            return [
                f"{side.name} released update {side.update} late or never, because of a fault",
                *reasons,
            ]
    return None


def _names_a_peer(side: RunAtParting) -> bool:
    """Return whether the intrusion is a lost process, and not a request to stop."""
    assert side.has is not None
    voids = (
        side.run.frame("intrusion")
        .filter(pl.col("what").str.starts_with("lost `"))["what"]
        .to_list()
    )
    return bool(side.has.key[2]) or side.has.content in voids


def _down_meanwhile(side: RunAtParting, update: int) -> Evidence:
    """Return the faults that happened while the missing update was under way, if it was late."""
    span = span_of(side.run, update)
    if span is None or is_on_time(side.run, update):
        return []
    between = side.run.derived(disturbances).filter(
        pl.col("_t_ns").is_between(*span, closed="none")
    )
    return [f"{side.name} {at / 1e9:.3f} {reasons}" for at, reasons in between.head(3).iter_rows()]


def _never_received(case: Case) -> Evidence | None:
    for side in case.sides():
        if side.update is None or side.update in side.sequence.received:
            continue
        sent = (
            side.run.frame("task_send")
            .filter(pl.col("id") == side.update)
            .select("trainer", "_t_ns")
        )
        if sent.height and end_ns(side.run) - sent["_t_ns"][0] > jitter_s(side.run) * 1e9:
            at, client = sent["_t_ns"][0] / 1e9, sent["trainer"][0]
            return [
                (
                    f"{side.name} `{client}` sent update {side.update} at {at:.3f}, and it was"
                    " never received"
                ),
                *_refused(side),
            ]
    return None


def _refused(side: RunAtParting) -> Evidence:
    refused = side.run.frame("fault").filter(pl.col("what") == "refused")["detail"]
    return [f"{side.name} refused {refused.len()} messages: {refused[0]}"] if refused.len() else []


def _ended_from_outside(case: Case) -> Evidence | None:
    for side in case.sides():
        if side.has is not None and side.has.key[1] == INTRUSION:
            return [f"{side.name} was ended from outside: {side.has.content}"]
        verdict = side.run.verdict
        if side.has is None and (verdict is None or verdict.verdict == "CRASH"):
            return [
                f"{side.name} has no more rows:"
                f" {'it has no verdict' if verdict is None else f'CRASH, {verdict.reason}'}"
            ]
    return None


# ---- OVERRUN and RACE


def _overran(case: Case) -> Evidence | None:
    for side in case.sides():
        if side.is_real and side.update is not None and (reasons := _overruns(side, [side.update])):
            return reasons
    return None


def _overran_before(case: Case) -> Evidence | None:
    for side in case.sides():
        if side.is_real and (
            reasons := _overruns(
                side, [row.key[3] for row in _recent(case, side) if row.key[1] == UPDATE]
            )
        ):
            return ["just before:", *reasons]
    return None


def _overruns(side: RunAtParting, ids: list[int]) -> Evidence:
    """Return a line for each update in `ids` whose computation took longer than modelled."""
    jobs = with_phases(side.run, "id", "trainer", "delay_ns", "overran")
    rounds = jobs.filter(pl.col("overran") & pl.col("id").is_in(ids))
    return [
        f"{side.name} `{row['trainer']}` computed update {row['id']} for {_seconds(row['compute'])}"
        f" (after {_seconds(row['queue'])} in the queue), which is modelled to take"
        f" {row['delay_ns'] / 1e9:.3f} s"
        for row in rounds.head(2).iter_rows(named=True)
    ]


def _seconds(measured: float | None) -> str:
    return "- s" if measured is None else f"{measured:.3f} s"


def _recent(case: Case, side: RunAtParting) -> list[ReleasedRow]:
    end = _index(case)
    return side.sequence.rows[max(0, end - RECENT * case.pair.condition.concurrency) : end]


def _index(case: Case) -> int:
    return 0 if case.parting is None or case.parting.index is None else case.parting.index


def _close_arrivals(case: Case) -> Evidence | None:
    return _race(
        case, max((jitter_s(run) for run in case.pair.runs), default=0.0), "lateness spreads over"
    )


def _close_after_drift(case: Case) -> Evidence | None:
    """Arrivals of the same updates drift apart over the cycles."""
    side = next(case.sides(), None)
    if case.pair.exact or side is None:
        return None
    count, end = len(_recent(case, side)), _index(case)
    recent = [sequence.rows[end - count : end] for sequence in case.sequences]
    apart = [one.key[0] - two.key[0] for one, two in zip(*recent, strict=True)]
    return (
        _race(
            case,
            (max(apart) - min(apart)) / 1e9,
            "arrivals before it differ between the runs by up to",
        )
        if apart
        else None
    )


def _race(case: Case, jitter: float, how: str) -> Evidence | None:
    parted = case.parting
    if (
        parted is None
        or parted.real is None
        or parted.sim is None
        or parted.real.key[1:] == parted.sim.key[1:]
        or case.pair.exact  # stamps decide the order there
    ):
        return None
    gaps = [
        (abs(one.key[0] - two.key[0]) / 1e9, name)
        for sequence, name in zip(case.sequences, case.names, strict=True)
        if (one := sequence.find(*parted.real.key[1:]))
        and (two := sequence.find(*parted.sim.key[1:]))
    ]
    gap, name = min(gaps, default=(None, ""))
    if gap is None or gap > jitter:
        return None
    return [
        f"{parted.real.name} and {parted.sim.name} are {1e3 * gap:.1f} ms apart in {name}; {how}"
        f" {1e3 * jitter:.1f} ms"
    ]


WITNESSES: tuple[tuple[Cause, Callable[[Case], Evidence | None]], ...] = (
    ("LOGIC", _replays_differently),
    ("FAULT", _lost_peer),
    ("LOST", _never_received),
    ("FAULT", _ended_from_outside),
    ("LOGIC", _other_effects),
    ("LOGIC", _another_result),
    ("OVERRUN", _overran),
    ("RACE", _close_arrivals),
    ("OVERRUN", _overran_before),
    ("RACE", _close_after_drift),
    ("LOGIC", _out_of_order),
)
"""The witnesses, in the order in which they are tried."""
