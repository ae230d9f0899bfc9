"""`bench.faults.false_alarms` on one small pair, and its tables."""

import json
from pathlib import Path

import numpy as np
import pytest

from bench.faults.false_alarms import (
    SHAPES,
    ComparedPair,
    RecordedStatistic,
    alarm_table,
    compare_pair,
    condition,
    power_table,
    read_pairs,
    record_statistics,
    summarize,
    total_table,
    with_shift,
)
from parity.measures import statistics
from parity.measures.statistics import ks, mean

pytestmark = [pytest.mark.slow, pytest.mark.release]

LAW = {"latency": {"legs_s": [0.0, 0.004, 0.02], "hold_s": [0.0, 0.001, 0.01]}}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> ComparedPair:
    """A pair whose runs have different random latencies of some milliseconds."""
    file = tmp_path_factory.mktemp("law") / "law.json"
    file.write_text(json.dumps(LAW))
    return compare_pair(file, "sync", 20, 0)


def test_a_pair_that_differs_by_chance_passes(pair: ComparedPair) -> None:
    assert summarize(pair.report)["failed"] == {}
    assert pair.recorded
    one, other = (run.rounds["wall_s"].len() for run in pair.report.pair.runs)
    assert one == other == 20
    assert (
        pair.report.pair.real.rounds["vclock_ns"].to_list()
        != pair.report.pair.sim.rounds["vclock_ns"].to_list()
    )


@pytest.mark.parametrize("relative", [False, True])
def test_with_shift_changes_a_mean_by_the_requested_size(relative: bool) -> None:
    series = np.random.default_rng(1).normal(5, 1, 60)
    with record_statistics() as made:
        mean(series, series, 0.15, relative=relative)
    assert with_shift(made[0][0], 2.0, 40).effect == pytest.approx(0.3)


def test_with_shift_moves_a_share_of_a_distribution() -> None:
    series = np.random.default_rng(2).normal(5, 1, 60)
    with record_statistics() as made:
        ks(series, series, 0.2)
    measure = with_shift(made[0][0], 1.5, 40)
    assert (measure.n, measure.effect) == (40, pytest.approx(0.3))


def test_a_recorded_statistic_gives_the_same_measure_again() -> None:
    with record_statistics() as made:
        done = mean([1.0, 2.0, 4.0], [1.0, 2.0, 3.0], 0.1, name="m")
    recorded: RecordedStatistic = made[0][0]
    assert made[0][1] == done
    assert (
        statistics._measure(
            recorded.name, recorded.statistic, recorded.real, recorded.sim, tol=0.1, aligned=False
        )
        == done
    )


def test_tables_count_alarms_and_power(tmp_path: Path) -> None:
    shift_outcomes = [
        {"rung": "K3", "measure": "KS", "n": 40, "factor": 2.0, "ended": ended}
        for ended in ("FAIL", "FAIL", "SKIP", "PASS")
    ]
    plain = {
        "shape": "sync",
        "cycles": 20,
        "failed": {},
        "of_the_machine": {},
        "by_statistic": {"PASS": 4, "SKIP": 2},
    }
    held = [
        plain | {"pair": 0, "power": shift_outcomes},
        plain | {"pair": 1, "failed": {"K8": "far"}},
        plain | {"pair": 2, "of_the_machine": {"Lt": "late"}},
    ]
    file = tmp_path / "pairs.jsonl"
    file.write_text("\n".join(map(json.dumps, held)))
    assert alarm_table(read_pairs(file))[-1].startswith(
        "| all | - | 3 | 2 | 66.7%, 9.4% to 99.2% | K8 1, Lt 1 | 4.0, 2.0 |"
    )
    assert "50% / 25% (4)" in power_table(held)[-1]
    assert total_table(held)[-1] == "| 2 | 2 | 1 | 1 |"


def test_all_conditions_are_in_the_fidelity_tier() -> None:
    assert {condition(shape, 5, 1).tier for shape in SHAPES} == {"fidelity"}
