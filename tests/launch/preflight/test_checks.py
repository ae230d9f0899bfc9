"""What the command line refuses in a condition, Python refuses too, or warns of."""

import pytest

import flame
from flame.config.experiments import Resolved
from flame.errors import ConfigError
from flame.launch.preflight.findings import examine
from flame.launch.preflight.run_plan import RunPlan

SMALL = {
    "task": {"type": "toy", "features": 4, "samples": 24},
    "baseline": "fedavg",
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 2,
    "stop": {"cycles": 2},
}
UNSCORED = {"eval": {"every": 0}}
EVERYBODY = {"buffer_size": 4, "concurrency": 4}
TRIMMED = {"aggregate": {"type": "trimmed_mean", "trim": 0.25}}
AWAY = EVERYBODY | {"availability": {"trace": "phone_2st"}}
ERRORS = {
    "`stop.target` needs": UNSCORED | {"stop": {"cycles": 2, "target": {"at_least": 0.1}}},
    "`stop.stall` needs": UNSCORED | {"stop": {"cycles": 2, "stall": {"window_s": 5}}},
    "needs all 4 clients": AWAY,
}
OBJECTIONS = {
    "time_scale` has no effect": {"availability": {"time_scale": 10}},
    "only 3 clients stay": EVERYBODY | TRIMMED | {"population": {"leaves": {"t0": 1000.0}}},
    "but no cap": {"baseline": "fwdllm", "commit": [{"type": "variance", "threshold": 0.5}]},
}


def refused_by_command(condition, world, runs):
    return examine(RunPlan("it", [Resolved("it", condition, {})], [world], runs)).issues[0]


@pytest.mark.slow
@pytest.mark.parametrize("words", OBJECTIONS)
def test_python_warns_of_what_the_command_line_refuses(words, tmp_path, recwarn):
    condition = flame.Condition(**SMALL | OBJECTIONS[words])
    issue = refused_by_command(condition, flame.World(), tmp_path)
    assert words in issue.what
    assert flame.run(condition, runs=tmp_path).cycles == 2
    assert f"{issue.what}; {issue.remedy}" in [str(warning.message) for warning in recwarn]


@pytest.mark.parametrize("fields", [{"latency": "missing.json"}, {"executor": "nowhere:Mine"}])
def test_both_refuse_an_impossible_run_in_the_same_words(fields, tmp_path):
    condition, world = flame.Condition(**SMALL), flame.World(**fields)
    with pytest.raises(ConfigError) as raised:
        flame.run(condition, world, runs=tmp_path)
    issue = refused_by_command(condition, world, tmp_path)
    assert (issue.what, issue.remedy) == (raised.value.what, raised.value.hint)


@pytest.mark.parametrize("words", ERRORS)
def test_python_refuses_what_no_flag_can_force(words, tmp_path):
    condition = flame.Condition(**SMALL | ERRORS[words])
    issue = refused_by_command(condition, flame.World(), tmp_path)
    assert issue.blocking
    with pytest.raises(ConfigError, match=words) as raised:
        flame.run(condition, runs=tmp_path)
    assert (issue.what, issue.remedy) == (f"fedavg: {raised.value.what}", raised.value.hint)
    with pytest.raises(ConfigError, match=words):
        flame.experiment([SMALL, SMALL | ERRORS[words]], runs=tmp_path)
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(
    "meant",
    [
        {"dropouts": "wait"},
        {"deadline_s": 60},
        {"buffer_size": 3, "concurrency": 3},
        {"clients": 1, "buffer_size": 1, "concurrency": 1},
    ],
)
def test_rounds_under_a_trace_run_if_they_need_not_or_are_meant_to_wait(meant, tmp_path):
    away = {"availability": {"trace": "syn_20"}}
    assert flame.run(flame.Condition(**SMALL | EVERYBODY | away | meant), runs=tmp_path).cycles == 2
