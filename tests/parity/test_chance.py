"""Differences that chance explains don't fail a rung in the fidelity tier.

These are rungs about pools, traces and stamps.
"""

from pathlib import Path

import numpy as np
import pytest

from flame.store.rundir import RunDir, RunPair
from parity.derived.availability import watched_traces
from parity.engine import check
from parity.measures.availability_noise import lead_measure, span_measure
from parity.run_pair import Pair, Run, window_of
from parity.rung import Finding
from tests.parity.conftest import only
from tests.parity.edits import Edit, Line
from tests.parity.fixtures import away, fidelity, write_pair

ARRIVING = {"commit_order": "arrival", "pacing": "relative"}


def result_of(pair: RunPair, rung: str) -> tuple[str, Finding]:
    """Return the verdict and the finding of a rung for the files as they are now."""
    result = check(RunPair(RunDir(pair.real.path), RunDir(pair.sim.path)), only(rung)).of(rung)
    return result.verdict, result.finding


def read_pair(pair: RunPair) -> Pair:
    return Pair(Run("real", RunDir(pair.real.path)), Run("sim", RunDir(pair.sim.path)))


def lengthen(pair: RunPair, shares: np.ndarray) -> None:
    """Lengthen each cycle of the simulation by a share of its duration, in stamps only."""

    def change(lines: list[Line]) -> list[Line]:
        before = after = 0
        for line in lines:
            record = line["record"]
            if record["kind"] == "agg_round":
                step, before = record["stamp_ns"] - before, record["stamp_ns"]
                after += round(step * (1 + shares[record["at"]["cycle"]]))
                record["stamp_ns"] = after
        return lines

    Edit(pair.sim).lines(change)


@pytest.mark.slow
@pytest.mark.parametrize("rung", ["A4", "A4dur", "A5"])
def test_a_random_lead_passes_and_another_speed_fails(rung: str, tmp_path: Path) -> None:
    """Cycles whose durations differ by 60 % in both directions add up to a lead.

    A simulation that ends before any client has left follows another distribution.
    """
    n = 150
    signs = np.random.default_rng(4).choice([-0.6, 0.6], n)
    by_chance = write_pair(tmp_path / "chance", away(n, **ARRIVING))
    lengthen(by_chance, signs)
    assert result_of(by_chance, rung)[0] != "FAIL"
    fast = write_pair(tmp_path / "fast", away(n, **ARRIVING))
    lengthen(fast, np.full(n, -0.998))
    assert result_of(fast, rung)[0] == "FAIL"


def test_the_chance_of_a_lead_is_the_mean_lead_times_the_changes(tmp_path: Path) -> None:
    """A constant lead is compared with a sum by hand."""
    made = write_pair(tmp_path, away(40, **ARRIVING))
    lengthen(made, np.full(40, 0.5))
    pair = read_pair(made)
    window = window_of(pair)
    held = list(watched_traces(pair.real).values())
    measure = lead_measure(pair, window, 0.3, 0.05, "lead", held)
    real, sim = (run.rounds["stamp_ns"].to_numpy() / 1e9 for run in pair.runs)
    end = max(real[-1], sim[-1])
    one_lap = [(trace, min(end * 1e9, trace.period or end * 1e9)) for trace in held]
    rate = (
        1e9
        * sum(sum(0 < at < lap for at in trace.instants) for trace, lap in one_lap)
        / sum(lap for _, lap in one_lap)
    )
    assert measure.samples is not None
    lead = abs(float(np.mean(measure.samples.real) - np.mean(measure.samples.sim)))
    assert lead == pytest.approx(float(np.abs(np.mean(real - sim))) * rate)
    assert measure.effect == 0.3


def test_a_share_of_time_is_compared_with_the_speed(tmp_path: Path) -> None:
    made = write_pair(tmp_path, away(40, **ARRIVING))
    lengthen(made, np.full(40, 0.5))
    pair = read_pair(made)
    measure = span_measure(pair, window_of(pair), 0.1, 0.2, "share")
    assert (measure.effect, measure.n) == (0.1, 40)
    assert measure.p < 0.01


@pytest.mark.slow
def test_choices_are_enforced_only_if_the_pools_are_equal(tmp_path: Path) -> None:
    """In every second selection of the simulation, the pool and the chosen clients differ."""
    pair = write_pair(tmp_path, fidelity(20, select="all"))
    assert result_of(pair, "S1")[0] == "PASS"
    numbered = iter(range(1_000))

    def other_pool(record: Line) -> None:
        if next(numbered) % 2:
            record.update(chosen=["t0"], eligible_fp="0" * 16)

    Edit(pair.sim).each("selection", other_pool)
    verdict, finding = result_of(pair, "S1")
    assert (verdict, finding.effect, finding.n) == ("PASS", 1.0, 20)
    Edit(pair.sim).set("selection", chosen=["t0"])
    assert result_of(pair, "S1")[0] == "FAIL"
    Edit(pair.sim).set("selection", eligible_fp="0" * 16)
    assert result_of(pair, "S1")[0] == "DIAG"


@pytest.mark.slow
def test_contributors_are_not_enforced_if_the_pools_differ(tmp_path: Path) -> None:
    """All clients are chosen, and each cycle waits for all of them."""
    pair = write_pair(tmp_path, fidelity(20, select="all"))
    Edit(pair.sim).each("agg_round", lambda record: record["cohort"][0].update(trainer="t9"))
    assert result_of(pair, "P1")[0] == "FAIL"
    Edit(pair.sim).set("selection", eligible_fp="0" * 16)
    assert result_of(pair, "P1")[0] == "DIAG"


def test_a_client_may_leave_after_sending_its_update_but_not_before(
    tmp_path: Path,
) -> None:
    """`known_availability` checks where the client was when it sent the update."""
    pair = write_pair(tmp_path, away(40, **ARRIVING))
    Edit(pair.sim).each(
        "accepted", lambda record: record.update(interval_ns=[record["interval_ns"][0], 10**15])
    )
    assert result_of(pair, "A7")[0] == "PASS"
    known = watched_traces(read_pair(pair).sim)
    gone = {
        node: next(
            at for at, state in zip(trace.instants, trace.states, strict=True) if state == "UN_AVL"
        )
        for node, trace in known.items()
        if "UN_AVL" in trace.states
    }
    Edit(pair.sim).each(
        "accepted",
        lambda record: record.update(due_ns=gone[record["trainer"]]),
        lambda record: record["trainer"] in gone,
    )
    Edit(pair.sim).set("dispatch", up_ns=0)
    assert result_of(pair, "A7")[0] == "FAIL"
