"""The study on as many conditions as fit into a test.

`python -m tests.determinism.study` runs it on a thousand. With all the rules no pair differs and no
run is stuck. Each rule that is removed must be noticed.
"""

from dataclasses import replace
from functools import cache
from itertools import pairwise
from random import Random

import pytest

from flame.core.time import MILLISECOND
from flame.telemetry.records import Accepted, AggEval, AggRound, Intrusion, Peer

from .conditions import random_condition
from .jitter import ROUGH, World
from .mutants import MUTANTS, Mutant
from .mutants_of_sizes import SIZES, WILD
from .study import Tally, is_stuck, live, resized, run_pairs, simulate
from .trace import Trace, difference, faults_of_sizes, faults_of_slots

ENDS = {"COMPLETED", "CONVERGED", "STALLED", "DID_NOT_CONVERGE", "STARVED"}
PAIRS = 150
MOST = 400
"""Conditions that are tried until a mutant is caught; most are caught at once."""


@cache
def pairs() -> Tally:
    return run_pairs(range(PAIRS))


@cache
def simulated() -> list[Trace]:
    return [simulate(random_condition(seed)) for seed in range(PAIRS)]


# ---- with all the rules


@pytest.mark.slow
def test_both_worlds_make_the_same_decisions() -> None:
    tally = pairs()
    assert (tally.unequal, tally.stuck, tally.second, tally.sizes, tally.raised) == (
        0,
        0,
        0,
        0,
        0,
    ), "\n".join(tally.examples)


@pytest.mark.slow
def test_both_worlds_agree_with_random_sizes_in_each_cycle() -> None:
    tally = run_pairs(range(60), WILD)
    assert (tally.unequal, tally.stuck, tally.second, tally.sizes, tally.raised) == (
        0,
        0,
        0,
        0,
        0,
    ), "\n".join(tally.examples)
    assert tally.counts["resized"] > 300


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(0, PAIRS, 10))
def test_ties_and_encoding_do_not_change_the_result(seed: int) -> None:
    plain = simulated()[seed]
    for ties in range(2):
        assert difference(plain, simulate(random_condition(seed), ties=Random(ties))) is None
    assert difference(plain, simulate(random_condition(seed), wire_roundtrip=True)) is None


@pytest.mark.slow
def test_all_kinds_of_faults_happened() -> None:
    counts = pairs().counts
    for what in (
        *(
            "lost assign",
            "lost update",
            "lost beat",
            "lost presence",
            "twice assign",
            "twice update",
            "twice presence",
        ),
        *(
            "crash",
            "hang",
            "stick",
            "cut",
            "cut_aggregator",
            "broker",
            "overruns",
            "silent",
            "noted respawn",
        ),
        *("again assign", "again update", "again weights", "noted duplicate", "noted reconnected"),
    ):
        assert counts[what] > 0, what


@pytest.mark.slow
def test_the_conditions_cover_all_rules() -> None:
    traces = simulated()
    assert {trace.verdict for trace in traces} == ENDS
    closes = [close for trace in traces for close in trace.of(AggRound)]
    assert {close.reason for close in closes} == {
        "goal",
        "natural",
        "plateau",
        "cap",
        "pool_size",
        "n_eff",
        "keep",
    }
    rules = [random_condition(seed) for seed in range(PAIRS)]
    assert {rule.sizes.type for rule in rules} == {"static", "var_tracking"}
    assert {rule.rate.type for rule in rules} == {"constant", "fedbuff", "felix", "grad_aware"}
    assert {rule.select.type for rule in rules} == {
        "all",
        "random",
        "fedbuff",
        "oort",
        "async_oort",
    }
    judged = [update for trace in traces for update in trace.of(Accepted)]
    assert any(not update.accepted for update in judged)
    assert any(update.accepted and update.staleness > 0 for update in judged)
    assert any(trace.of(AggEval) for trace in traces)
    assert {peer.up for trace in traces for peer in trace.of(Peer)} == {True, False}
    assert {rank for trace in traces for _, rank, _, _ in trace.released} == {0, 1, 2, 3, 4, 5}
    stamps = [[key[0] for key in trace.released] for trace in traces]
    assert any(len(set(each)) < len(each) for each in stamps)
    assert all(each == sorted(each) for each in stamps)


@pytest.mark.slow
def test_k_and_c_change_in_the_middle_of_bins_and_c_falls_below_what_is_in_flight() -> None:
    with WILD.applied():
        wild = [simulate(random_condition(seed)) for seed in range(40)]
    assert sum(resized(trace) > 0 for trace in simulated()) > PAIRS // 8
    for traces in (simulated(), wild):
        pairs = [pair for trace in traces for pair in pairwise(trace.of(AggRound))]
        assert any(one.goal != other.goal and not one.committed for one, other in pairs)
        assert any(one.goal < other.goal for one, other in pairs)
        assert any(one.in_flight > other.concurrency for one, other in pairs)


@pytest.mark.slow
def test_no_accepted_update_is_left_over_at_a_close() -> None:
    """K is sampled as soon as the previous cycle is complete, so a smaller K finds no surplus."""
    with WILD.applied():
        wild = [simulate(random_condition(seed)) for seed in range(40)]
    for trace in [*simulated(), *wild]:
        taken = [
            sum(
                1
                for each in trace.of(Accepted)
                if each.accepted and each.at.cycle == close.at.cycle
            )
            for close in trace.of(AggRound)
        ]
        assert taken == [len(close.cohort) for close in trace.of(AggRound)]
        assert not [*faults_of_sizes(trace)]


HARSH = {
    "lossy": replace(ROUGH, loss=0.25, duplicates=0.4, most=12, every=2500),
    "flapping": replace(
        ROUGH, loss=0.1, faults=("cut", "broker", "cut_aggregator"), most=30, every=700
    ),
    "dying": replace(ROUGH, faults=("crash",), duplicates=0.5, most=25, every=1000),
}


@pytest.mark.slow
@pytest.mark.parametrize("network", HARSH)
def test_the_worst_networks_do_not_change_the_result(network: str) -> None:
    for seed in range(PAIRS, PAIRS + 25):
        condition = random_condition(seed)
        assert difference(simulate(condition), live(condition, HARSH[network]).trace) is None, (
            f"condition {seed}"
        )


@pytest.mark.slow
def test_on_a_good_network_nothing_is_late() -> None:
    good = replace(ROUGH, loss=0.0, duplicates=0.0, most=0, scales=(0.01,))
    for seed in range(20):
        world = live(random_condition(seed), good)
        frontier = world.trace.released[-1][0]
        assert world.counts["overruns"] == 0
        assert frontier <= world.trace.wall <= frontier + 200 * MILLISECOND


@pytest.mark.slow
def test_a_worker_that_is_lost_for_good_is_an_intrusion_and_the_run_goes_on() -> None:
    lossy = replace(ROUGH, faults=("crash",), every=6000, respawns=0)
    traces = [live(random_condition(seed), lossy).trace for seed in range(40)]
    intruded = [trace for trace in traces if trace.of(Intrusion) and trace.released]
    assert len(intruded) > 10
    assert {"COMPLETED", "STARVED"} <= {trace.verdict for trace in intruded} <= ENDS
    assert {trace.verdict for trace in traces if not trace.released} <= {"CRASH", "STARVED"}
    assert not [fault for trace in traces for fault in faults_of_slots(trace)]


# ---- without one


@pytest.mark.slow
@pytest.mark.parametrize(
    "mutant", [*MUTANTS, *SIZES], ids=[mutant.name for mutant in [*MUTANTS, *SIZES]]
)
@pytest.mark.release
def test_removing_a_rule_is_noticed(mutant: Mutant) -> None:
    tally = run_pairs(range(mutant.first, MOST), mutant, enough=1)
    assert getattr(tally, mutant.by), (
        f"of {tally.pairs} pairs without `{mutant.rule}`:\n{tally.row(mutant.name)}"
    )


@pytest.mark.slow
def test_a_goal_over_concurrency_is_harmless_while_it_is_clamped() -> None:
    over = next(mutant for mutant in MUTANTS if mutant.name == "goal_over_c")
    tally = run_pairs(range(20), over._replace(patches=[]))
    assert not tally.caught, tally


# ---- the instruments


def test_the_fake_world_is_deterministic() -> None:
    runs = [live(random_condition(3)) for _ in range(2)]
    assert difference(runs[0].trace, runs[1].trace) is None
    assert runs[0].counts == runs[1].counts


def test_a_difference_is_located() -> None:
    ours = Trace(released=[(1, 5, "t1", 1)])
    theirs = Trace(released=[(1, 5, "t1", 1), (2, 5, "t2", 2)])
    assert difference(ours, theirs) == "release 1 of 1 and 2\n  nothing\n  (2, 5, 't2', 2)"


@pytest.mark.slow
@pytest.mark.release
def test_the_audit_of_sizes_finds_each_fault() -> None:
    trace = next(trace for trace in simulated() if len(trace.of(AggRound)) > 3)
    assert not list(faults_of_sizes(trace))
    close = trace.of(AggRound)[2]
    spoiled = replace(
        trace,
        decisions=[
            replace(each, goal=each.goal + 99) if each is close else each
            for each in trace.decisions
        ],
    )
    faults = list(faults_of_sizes(spoiled))
    assert any("over C" in fault for fault in faults)
    assert any("accepts, K" in fault for fault in faults)


def test_a_run_that_never_ends_is_stuck_and_one_that_starves_may_be() -> None:
    assert is_stuck(Trace(), doomed=True)
    assert [is_stuck(Trace(verdict="STARVED"), doomed) for doomed in (False, True)] == [True, False]
    assert not is_stuck(Trace(verdict="COMPLETED"), doomed=False)


def test_a_run_without_clients_ends_and_names_them() -> None:
    world: World = live(random_condition(3), replace(ROUGH, loss=1.0, faults=("none",)))
    assert "clients were missing after 120 s: t0, t1" in (world.trace.error or "")
