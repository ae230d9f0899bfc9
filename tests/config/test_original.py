"""The run-sets of the original's experiments, and the settings that they need."""

import pytest

import flame
from flame.config.experiments import shipped
from flame.core.time import in_seconds
from flame.fleet.work_durations import profiles
from flame.store.rundir import RunDir
from parity.invariants.laws import check_run
from tests.refusals import assert_refused

SETS = ("original", "original-cpu", "original-ablation", "original-ablation-cpu")


def seconds_of_work(baseline, **delays):
    delays = {"values": [1, 9], "computing_s": 0.25} | delays
    condition = flame.Condition(
        baseline=baseline,
        clients=2,
        buffer_size=1,
        concurrency=1,
        delays=delays,
        stop={"cycles": 1},
    )
    found = profiles(condition, dict.fromkeys(condition.nodes, 8))
    return [in_seconds(profile.delay_ns) for profile in found.values()]


@pytest.mark.parametrize(
    ("baseline", "delays", "expected"),
    [
        ("fluxtune", {}, [5, 9]),
        ("fluxtune", {"factor": 2}, [5, 5]),
        ("fwdllm", {}, [1, 9]),
        ("fwdllm", {"floor": 4, "factor": 2}, [2, 4.5]),
        ("fwdllm", {"factor": 4}, [0.5, 2.25]),
        ("backprop", {"factor": 4}, [0.75, 2.25]),
        ("fwdllm", {"factor": 10, "per_pass": {}}, [0.5, 1.8]),
    ],
)
def test_work_lasts_as_long_as_the_longer_of_delay_and_passes(baseline, delays, expected):
    assert seconds_of_work(baseline, **delays) == pytest.approx(expected)


def test_passes_that_are_unknown_cannot_be_timed():
    class Unknown(flame.LocalSgd):
        def unit_cost(self, samples):
            return None

    settings = {"delays": {"values": [1], "computing_s": 1}, "stop": {"cycles": 1}}
    assert_refused(
        lambda: flame.Condition(method=Unknown(), **settings), "`delays.computing_s`", "`unit_cost`"
    )


@pytest.mark.parametrize("run_set", [*SETS, "original-ablation-small"])
def test_only_the_gate_of_fluxtune_has_a_cap(run_set):
    for resolved in shipped().resolve(run_set):
        rules = {rule.type: rule for rule in resolved.condition.commit}
        assert ("cap" in rules) == ("variance" in rules and "fluxtune" in resolved.condition.name)
        assert "pool_size" in rules or rules["variance"].weighted


def test_the_ablation_ends_with_the_fluxtune_of_the_comparison():
    compared, whole = (shipped().resolve(name, only=["fluxtune"])[0] for name in SETS[1::2])
    assert compared.condition == whole.condition


@pytest.mark.slow
def test_a_weighted_gate_sees_the_square_of_the_rate(tmp_path):
    def first_variance(weighted):
        condition = flame.Condition(
            baseline="fedbuff_forward_lap",
            select={"every": 2},
            buffer_size=3,
            rate={"type": "felix", "c": 0, "b": 1e-30},  # 0.5 for every update
            commit=[{"type": "variance", "threshold": 1e-4, "weighted": weighted}, "agg_goal"],
            stop={"cycles": 6},
        )
        run = flame.run(condition, runs=tmp_path)
        assert all(ruling.holds is not False for ruling in check_run(RunDir(run.path)))
        return run.frame("agg_round")["variance"][0]

    assert first_variance(True) == pytest.approx(first_variance(False) / 4)
