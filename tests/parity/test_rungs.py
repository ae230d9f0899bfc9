"""Reasons of single rungs for particular pairs. `mutations.py` has a failure of every rung."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from flame.config import Condition
from flame.core.progress import Progress
from flame.store.rundir import RunPair
from flame.telemetry.records import Fault, Intrusion, Peer
from parity.engine import Report
from tests.parity.conftest import set_replay_result
from tests.parity.edits import Edit, Line, cycle_is, id_is
from tests.parity.fixtures import condition, fidelity, write_pair
from tests.parity.mutations import Spoil, both, compute, member, real, sim, without

Judge = Callable[..., Report]


def upload(record: Line) -> bool:
    """Return whether a record is the message with update 9."""
    return bool(record["id"] == 9 and record["direction"] == "up")


def last_dispatch(record: Line) -> bool:
    return bool(record["kind"] == "dispatch" and record["id"] == 48)


def swap(pair: RunPair) -> None:
    """Exchange two members of a cohort, which also changes the model."""
    sim(
        Edit.set,
        "agg_round",
        cycle_is(5),
        cohort=lambda r: [r["cohort"][place] for place in (0, 2, 1, 3)],
        model="f" * 32,
    )(pair)


def wait_for(fault: str, pair: RunPair) -> None:
    """Delay two updates by a fault."""
    real(Edit.set, "lateness", lambda record: record["id"] < 9, late_s=0.9)(pair)
    real(Edit.add, Fault(fault, "w0", "killed"), cycle_is(0))(pair)


def send_again(pair: RunPair) -> None:
    """Let a restarted worker send its update again."""
    real(Edit.repeat, "comm", upload)(pair)

    def respawned(lines: list[Line]) -> list[Line]:
        same = [
            line for line in lines if line["record"]["kind"] == "comm" and upload(line["record"])
        ]
        for line in same[1:]:
            line["incarnation"] = "2"
        return lines

    Edit(pair.real).lines(respawned)


def stop(pair: RunPair) -> None:
    """Interrupt the simulation after 8 cycles."""
    sim(Edit.drop, "agg_round", lambda record: record["at"]["cycle"] >= 8)(pair)
    sim(Edit.verdict, verdict="INTERRUPTED")(pair)


def lose(number: int, pair: RunPair) -> None:
    """Close the last cycle without an update that was dispatched."""
    both(Edit.drop, "accepted", id_is(number))(pair)
    both(Edit.set, "agg_round", cycle_is(11), cohort=without(number), goal=3)(pair)


def leave(pair: RunPair) -> None:
    """Let a client leave as planned while it works."""
    lose(48, pair)
    both(Edit.add, Peer("t3", False, "planned", True), last_dispatch)(pair)


def void(pair: RunPair) -> None:
    """End an assignment by the loss of its client."""
    lose(46, pair)
    both(Edit.add, Intrusion(Progress(cycle=11), "lost `t1`", [46]), last_dispatch)(pair)


def evaluate_others(pair: RunPair) -> None:
    """Let the two runs evaluate different versions."""
    sim(Edit.drop, "agg_eval", lambda record: record["version"] < 3)(pair)
    real(Edit.drop, "agg_eval", lambda record: record["version"] > 2)(pair)


def unlink_journal(pair: RunPair) -> None:
    (pair.sim.path / "journal" / "aggregator-1.jsonl").unlink()


def replay_nothing(pair: RunPair) -> None:
    for run in (pair.real, pair.sim):
        set_replay_result(run, steps=0)


FIRST = (
    "first at cycle 5 (lap 0, bin 1, iteration 2) real [t0 t2 t1 t3]   sim [t0 t1 t2 t3]  "
    " differs in: order"
)
NO_TIME = "no measured wall time"

SAID: list[tuple[str, Spoil, str, str]] = [
    ("Lt", real(Edit.set, "lateness", id_is(3), late_s=20.0), "FAIL", "later than the grace"),
    ("Lt", real(Edit.set, "lateness", id_is(3), late_s=0.3), "SKIP", ""),
    (
        "Lt",
        partial(wait_for, "respawn"),
        "PASS",
        "that waited for the recovery from a fault; faults: respawn 1",
    ),
    (
        "Lt",
        partial(wait_for, "reconnected"),
        "PASS",
        "that waited for the recovery from a fault; faults: reconnected 1",
    ),
    ("Lt", partial(wait_for, "refused"), "FAIL", "; faults: refused 1"),
    (
        "P0",
        lambda pair: set_replay_result(pair.real, skipped="no blobs before step 40"),
        "SKIP",
        "no blobs before step 40",
    ),
    ("P0", replay_nothing, "SKIP", ""),
    ("P0", lambda pair: set_replay_result(pair.real, schema=3), "SKIP", "a journal has schema 3"),
    ("P0", unlink_journal, "SKIP", "sim: no journal"),
    ("L1", swap, "FAIL", FIRST),
    ("L1", swap, "FAIL", "hint: flame replay"),
    (
        "L1",
        sim(Edit.drop, "agg_round", cycle_is(11)),
        "FAIL",
        "real closed 12 cycles, sim 11; the first 11 are equal",
    ),
    (
        "L1",
        real(Edit.drop, "agg_round", cycle_is(4)),
        "FAIL",
        "first at cycle 4 (lap 0, bin 1, iteration 1) real has no record of it",
    ),
    ("L1", stop, "PASS", ""),
    (
        "Cm",
        real(Edit.repeat, "comm", lambda r: r["id"] == 9 and not upload(r), payload="resend"),
        "PASS",
        "1 repeated messages of",
    ),
    ("Cm", real(Edit.repeat, "comm", upload), "FAIL", ""),
    ("Cm", send_again, "PASS", ""),
    ("Cm", sim(Edit.drop, "comm", id_is(9)), "FAIL", "sim nothing"),
    ("Cm", both(Edit.set, "comm", id=999), "SKIP", "no message of the compared updates"),
    ("K7", sim(Edit.verdict, wall_s=0.0), "SKIP", NO_TIME),
    ("Sp", sim(Edit.verdict, wall_s=0.0), "SKIP", NO_TIME),
    (
        "P3",
        sim(Edit.set, "dispatch", lambda record: record["trainer"] == "t1", trainer="t9"),
        "PASS",
        "3 clients",
    ),
    ("P3", sim(Edit.set, "dispatch", trainer="x"), "SKIP", "no client was dispatched in both"),
    (
        "T2",
        both(Edit.set, "trainer_round", phases={"queue": 0.0}),
        "SKIP",
        "no job with a measured compute time",
    ),
    (
        "T3",
        both(Edit.set, "trainer_round", phases={"queue": 0.0}),
        "SKIP",
        "no job with a measured compute time",
    ),
    (
        "Tph",
        both(Edit.set, "trainer_round", phases={"queue": 0.0}),
        "SKIP",
        "no job with a measured compute time",
    ),
    ("Tph", sim(Edit.set, "trainer_round", phases=compute(0.5)), "DIAG", "compute 20.0 / 500.0"),
    ("Tph", sim(Edit.set, "trainer_round", phases={"compute": 0.02}), "DIAG", "encode 2.0 / -"),
    ("C1", evaluate_others, "SKIP", ""),
    (
        "C1",
        sim(Edit.drop, "agg_eval", lambda record: record["version"] == 4),
        "PASS",
        "3 evaluations equal",
    ),
    (
        "U4",
        sim(Edit.drop, "dispatch", id_is(9)),
        "FAIL",
        "release of id 9, which was never dispatched",
    ),
    (
        "U4",
        sim(Edit.drop, "dispatch", id_is(9)),
        "FAIL",
        "close of id 9, which was never dispatched",
    ),
    (
        "U4",
        real(Edit.set, "agg_round", cycle_is(3), cohort=member(1, trainer="t0")),
        "FAIL",
        "real: cycle 3 counts `t0` 2 times",
    ),
    (
        "U4",
        real(Edit.repeat, "accepted", id_is(9)),
        "FAIL",
        "real: id 9 of `t0` was accepted 2 times",
    ),
    ("U4", partial(lose, 46), "FAIL", ""),
    ("U4", leave, "PASS", ""),
    ("U4", void, "PASS", ""),
]


@pytest.mark.slow_except("Lt-<lambda>-FAIL-later than the grace", "U4-void-PASS-")
@pytest.mark.parametrize(("rung", "spoil", "verdict", "words"), SAID)
@pytest.mark.release
def test_a_rung_gives_its_reason(
    rung: str, spoil: Spoil, verdict: str, words: str, good: RunPair, judge: Judge
) -> None:
    spoil(good)
    result = judge(good, rung).of(rung)
    said = " ".join([result.reason, *result.finding.detail])
    assert result.verdict == verdict, said
    assert words in said


@pytest.mark.slow
def test_a_statistic_says_what_it_lacks(tmp_path: Path, judge: Judge) -> None:
    pair = write_pair(tmp_path, fidelity(), noise=(1, 2))
    assert (
        judge(pair, "V1")
        .of("V1")
        .reason.startswith("4 values are too few to see a difference of 0.20, 16 would do")
    )
    Edit(pair.sim).set("agg_round", lambda record: record["at"]["cycle"] < 11, variance=None)
    assert judge(pair, "V2").of("V2").reason == "sim: no `variance` to compare"


@pytest.mark.slow
@pytest.mark.parametrize("made", [condition, fidelity])
def test_rungs_about_bins_and_gates_are_skipped_without_them(
    made: Callable[..., Condition], tmp_path: Path, judge: Judge
) -> None:
    results = judge(
        write_pair(tmp_path, made(method="local_sgd", commit=["agg_goal"])),
        "V1",
        "V1c",
        "V2",
        "V2b",
        "V3",
        "V4",
        "DK1",
    ).results
    assert {result.reason for result in results} == {
        "each round takes K updates, from all of a client's data"
    }


def test_rungs_about_absences_are_skipped_without_them(good: RunPair, judge: Judge) -> None:
    results = judge(good, "A1", "A3", "A4", "A4dur", "A5", "A6", "A7", "A8").results
    assert {result.reason for result in results} == {
        "all clients are always available (`availability.trace: syn_0`)"
    }


@pytest.mark.slow
def test_a_run_without_evaluations_need_not_have_them(tmp_path: Path, judge: Judge) -> None:
    pair = write_pair(tmp_path, condition(eval={"every": 0}))
    both(Edit.drop, "agg_eval")(pair)
    assert [result.verdict for result in judge(pair, "TC1", "C1").results] == ["PASS", "SKIP"]
