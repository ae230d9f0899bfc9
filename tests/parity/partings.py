"""Pairs that differ from a given cycle on, one for each cause.

Each function returns (pair, number of the first row that differs, the real run's row there).
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import polars as pl

from flame.core.progress import Progress
from flame.store.rundir import RunPair
from flame.telemetry.records import Fault, Intrusion
from tests.parity.edits import Edit, Line, id_is
from tests.parity.fixtures import arriving, condition, write_pair

FIRST, SECOND = "t2", "t1"
"""The second and the third to answer in each cycle, half a second apart."""

Parted = tuple[RunPair, int, str]


def ids(pair: RunPair, cycle: int) -> tuple[int, int]:
    """Return the assignments of FIRST and SECOND in a cycle."""
    rows = pair.sim.telemetry.frame("dispatch").select("trainer", "cycle", "id").rows()
    found = {(client, at): key for client, at, key in rows}
    return found[FIRST, cycle], found[SECOND, cycle]


def row_of(pair: RunPair, cycle: int) -> int:
    """Return the number of a cycle's second update among the released rows.

    In stamp order, evaluations are rows too.
    """
    evaluations = pair.sim.telemetry.frame("agg_eval").filter(pl.col("cycle") <= cycle).height
    return 4 * cycle + 1 + (evaluations if pair.sim.condition.tier == "exact" else 0)


def overtaken(pair: RunPair, cycle: int, late_s: float) -> Parted:
    """Let FIRST's update arrive after SECOND's in the real run, `late_s` after its due."""
    one, two = ids(pair, cycle)
    edit = Edit(pair.real)
    edit.swap("accepted", one, two)

    def later(record: Line) -> None:
        start, due = record["interval_ns"]
        record["interval_ns"] = [start, due + round(late_s * 1e9)]

    def close(record: Line) -> None:
        places = {member["id"]: place for place, member in enumerate(record["cohort"])}
        if one in places:
            cohort, first, second = record["cohort"], places[one], places[two]
            cohort[first], cohort[second] = cohort[second], cohort[first]

    edit.each("accepted", later, id_is(one))
    edit.each("agg_round", close)
    edit.set("lateness", id_is(one), late_s=late_s)
    return pair, row_of(pair, cycle), f"update {two} of {SECOND}"


def race(folder: Path, cycle: int) -> Parted:
    """Exchange two updates that are 2 ms apart, while lateness varies by 4 ms."""
    pair = write_pair(folder, arriving(condition(delays={"values": (1.0, 1.502, 1.5, 2.5)})))
    return overtaken(pair, cycle, 0.0045)


def overrun(folder: Path, cycle: int) -> Parted:
    """Let FIRST compute for longer than modelled, so that SECOND overtakes it."""
    parted = overtaken(write_pair(folder, arriving(condition())), cycle, 0.52)
    one, _ = ids(parted[0], cycle)
    phases = {"queue": 0.0, "compute": 2.02, "hold": 0.0}
    Edit(parted[0].real).set("trainer_round", id_is(one), overran=True, phases=phases)
    return parted


def lost(folder: Path, cycle: int, **changes: Any) -> Parted:
    """Lose FIRST's update after it was sent."""
    pair = write_pair(folder, arriving(condition(**changes)))
    one, two = ids(pair, cycle)
    for kind in ("accepted", "lateness"):
        Edit(pair.real).drop(kind, id_is(one))
    return pair, row_of(pair, cycle), f"update {two} of {SECOND}"


def lost_before_a_fault(folder: Path, cycle: int) -> Parted:
    """Like `lost`, and restart a worker one cycle later.

    By then the update had been resent long ago, so the restart explains nothing.
    """
    parted = lost(folder, cycle, limits={"resend_s": 0.5})
    Edit(parted[0].real).add(Fault("respawn", "w0", "exit code -9"), accepted_first(cycle + 1))
    return parted


def respawned(folder: Path, cycle: int) -> Parted:
    """Restart FIRST's worker while it computes."""
    parted = overtaken(write_pair(folder, arriving(condition())), cycle, 0.52)
    Edit(parted[0].real).add(Fault("respawn", "w0", "exit code -9"), accepted_first(cycle))
    return parted


def two_held_up(folder: Path, cycle: int) -> Parted:
    """Restart FIRST's worker, which delays another of its clients even more."""
    parted = respawned(folder, cycle)
    pair = parted[0]
    rows = (
        pair.sim.telemetry.frame("dispatch")
        .filter(pl.col("cycle") == cycle)
        .select("trainer", "id")
        .rows()
    )
    Edit(pair.real).set("lateness", id_is(dict(rows)["t3"]), late_s=25.0)
    return parted


def peer_lost(folder: Path, cycle: int) -> Parted:
    """Lose FIRST for good."""
    pair = write_pair(folder, condition())
    one, _ = ids(pair, cycle)
    Edit(pair.real).add(
        Intrusion(Progress(cycle=cycle), f"lost `{FIRST}`: its respawns are spent", [one]),
        accepted_first(cycle),
    )
    return pair, row_of(pair, cycle), "intrusion"


def another_result(folder: Path, cycle: int) -> Parted:
    """Give another loss to the same assignment."""
    pair = write_pair(folder, condition())
    one, _ = ids(pair, cycle)
    Edit(pair.real).set("accepted", id_is(one), loss=0.25)
    return pair, row_of(pair, cycle), f"update {one} of {FIRST}"


def out_of_order(folder: Path, cycle: int) -> Parted:
    """Exchange two updates in stamp order, half a second apart, without any cause."""
    return overtaken(write_pair(folder, condition()), cycle, 0.0)


def unexplained(folder: Path, cycle: int) -> Parted:
    """Exchange two updates in arrival order, half a second apart, although none was late."""
    return overtaken(write_pair(folder, arriving(condition())), cycle, 0.0)


def accepted_first(cycle: int) -> Callable[[Line], bool]:
    """Return a function that recognises the first accepted update of a cycle."""
    return lambda record: record["kind"] == "accepted" and record["at"]["cycle"] == cycle


CAUSES: list[tuple[str, Callable[[Path, int], Any]]] = [
    ("RACE", race),
    ("OVERRUN", overrun),
    ("LOST", lost),
    ("LOST", lost_before_a_fault),
    ("FAULT", respawned),
    ("FAULT", two_held_up),
    ("FAULT", peer_lost),
    ("LOGIC", another_result),
    ("LOGIC", out_of_order),
    ("UNKNOWN", unexplained),
]
