"""Rounding is named as such, and nothing else is taken for it."""

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

import flame
from flame.launch.pair import compare
from flame.store.rundir import MOVED, RunDir, RunPair
from parity.reports.full_report import closing
from parity.rounding_gaps import TOLERANCE, gap_of
from parity.run_pair import Pair, Run
from tests.parity.command import main
from tests.parity.edits import Edit, cycle_is, id_is
from tests.parity.pairs import Pairs, round_differently
from tests.waiting import COMMAND_S

FOUR = {"clients": 4, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 6}}
SIMULATE = "import flame, sys; flame.run(flame.Condition.model_validate_json(sys.argv[1]))"


@pytest.mark.slow
@pytest.mark.real
def test_other_kernels_are_named_with_the_size_of_the_gap(tmp_path, real_replay, capsys):
    what = flame.Condition(**FOUR, task="tests.pairs.small:Small", method="local_sgd")
    real = flame.run(what, flame.World(kind="real", wait=False), runs=tmp_path).path
    other = {"ATEN_CPU_CAPABILITY": "default", "MKL_CBWR": "COMPATIBLE"}
    env = os.environ | other | {"PYTHONPATH": str(Path(__file__).parents[2])}
    command = [sys.executable, "-c", SIMULATE, what.model_dump_json()]
    subprocess.run(command, cwd=tmp_path, env=env, check=True, timeout=COMMAND_S)
    (sim,) = (tmp_path / "runs").iterdir()
    one, two = (load_file(run / "model.safetensors") for run in (real, sim))
    gap = max(np.abs(one[name] - two[name]).max() for name in one)
    if not gap:
        pytest.skip("torch has only one set of kernels for this processor")
    report = compare(real, sim)
    assert report.verdict == "ROUNDING", report.notes
    assert (report.gap.cycle, report.gap.largest) == (0, pytest.approx(gap))
    assert main([str(real), str(sim)]) == 0
    assert "ATEN_CPU_CAPABILITY=default" in capsys.readouterr().out
    assert [main([str(real), str(sim), "--rounding", each]) for each in ("0", "nan")] == [1, 2]


@pytest.mark.slow
def test_equal_hosts_have_no_excuse(tmp_path, judge):
    pair = Pairs(tmp_path / "made").copy(flame.Condition(**FOUR, method="local_sgd"), tmp_path)
    round_differently(pair)
    report = judge(pair)
    assert report.verdict == "ROUNDING"
    assert "equal up to rounding" in closing(report)
    assert "fail" not in closing(report)
    Edit(pair.real).set("run_meta", processor="another")
    assert judge(pair).verdict == "DIFFERENT"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("where", "lr", "commits"),
    [("method", 1e-5, 2), ("server_opt", 1e-5, 2), ("method", 0.1, 6), ("server_opt", 1.0, 150)],
)
def test_a_learning_rate_that_is_one_percent_off_is_no_rounding(
    where, lr, commits, tmp_path, judge
):
    """From a model that has hardly moved to one that has converged."""
    right = {"method": {"type": "local_sgd", "lr": lr}, "server_opt": {"type": "sgd", "lr": 1.0}}
    wrong = right | {where: right[where] | {"lr": 1.01 * right[where]["lr"]}}
    shape = FOUR | {"stop": {"rounds": commits}}
    real = Pairs(tmp_path / "made").copy(flame.Condition(**shape, **right), tmp_path).real
    sim = RunDir(flame.run(flame.Condition(**shape, **wrong), runs=tmp_path).path)
    Edit(sim).stored(lambda stored: stored.update(run_fp=real.run_fp))
    Edit(sim).set("run_meta", processor="another")
    report = judge(RunPair(real, sim), "L1")
    assert (report.verdict, "over the tolerance" in report.gap.why_not) == ("DIFFERENT", True)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return Pairs(tmp_path_factory.mktemp("made"))


@pytest.fixture
def rounded(made, tmp_path):
    """A pair that differs only by rounding."""
    pair = made.copy(flame.Condition(**FOUR, method="local_sgd"), tmp_path)
    round_differently(pair)
    return pair


def scale(kind, name, factor=1.015, where=lambda record: True):
    def change(record):
        return None if record[name] is None else factor * record[name]

    return lambda pair: Edit(pair.sim).set(kind, where, **{name: change})


def in_cohort(name, change):
    def edit(record):
        record["cohort"][0][name] = change(record["cohort"][0][name])

    return lambda pair: Edit(pair.sim).each("agg_round", edit, cycle_is(2))


def with_weights(change):
    def edit(pair):
        weights = load_file(pair.real.path / "model.safetensors")
        changed = {name: change(values) for name, values in weights.items()}
        save_file(changed, pair.sim.path / "model.safetensors")

    return edit


def without(name):
    def remove(pair):
        for run in (pair.real, pair.sim):
            Edit(run)  # without checksums
            (run.path / name).unlink()

    return remove


def other_condition(pair):
    Edit(pair.sim).stored(lambda stored: stored.update(run_fp="0" * len(stored["run_fp"])))


def small_client_is_off(pair):
    """Its updates are a fiftieth of the others."""
    for run, factor in ((pair.real, 0.02), (pair.sim, 0.02 * 1.015)):
        Edit(run).set(
            "trainer_round",
            lambda record: record["trainer"] == "t1",
            delta_norm=lambda record, factor=factor: factor * record["delta_norm"],
        )


NO_MODELS, DECISIONS = "last models can't be compared", "their decisions differ"
REFUSALS = {
    "another condition": (other_condition, "their conditions differ"),
    "other data": (lambda pair: Edit(pair.sim).set("run_meta", data="x"), "their data or frozen"),
    "another close": (
        lambda pair: Edit(pair.sim).set("agg_round", cycle_is(2), state="x"),
        DECISIONS,
    ),
    "another staleness": (in_cohort("staleness", lambda old: old + 1), DECISIONS),
    "another end": (lambda pair: Edit(pair.sim).verdict(reason="x"), DECISIONS),
    "no model": (lambda pair: (pair.sim.path / "model.safetensors").unlink(), NO_MODELS),
    "no distance from the first model": (without(MOVED), NO_MODELS),
    "a cycle less": (lambda pair: Edit(pair.sim).drop("agg_round", cycle_is(5)), NO_MODELS),
    "other shapes": (with_weights(lambda values: values[None]), NO_MODELS),
    "equal models": (with_weights(lambda values: values), "only their records differ"),
    "other weights": (with_weights(lambda values: values + 0.01), "what training changed"),
    "weights that are no numbers": (with_weights(lambda values: values * np.nan), "share of inf"),
    "a variance": (lambda pair: Edit(pair.sim).set("agg_round", variance=9.0), "the variance"),
    "a step": (scale("agg_round", "grad_norm"), "the norm of a step"),
    "a weight in a cohort": (in_cohort("rate", lambda old: 1.015 * old), "a weight in a cohort"),
    "a test loss": (scale("agg_eval", "loss"), "the test loss"),
    "a score": (scale("agg_eval", "score", 0.9), "the score"),
    "an evaluation less": (
        lambda pair: Edit(pair.sim).drop("agg_eval", lambda record: record["version"] == 6),
        "share of inf",
    ),
    "a loss": (scale("accepted", "loss", where=id_is(2)), "the loss of an update"),
    "a utility": (scale("accepted", "utility", where=id_is(2)), "the utility of an update"),
    "a rate": (scale("accepted", "rate", where=id_is(2)), "the rate of an update"),
    "one update": (scale("trainer_round", "delta_norm", where=id_is(2)), "norm of an update of"),
    "the updates of a small client": (small_client_is_off, "the norm of an update of `t1`"),
}


def gap(pair, failed=("L1",)):
    real, sim = Run("real", RunDir(pair.real.path)), Run("sim", RunDir(pair.sim.path))
    return gap_of(Pair(real, sim), failed, 0, TOLERANCE)


@pytest.mark.slow_except("another condition", "no model")
@pytest.mark.parametrize(("change", "reason"), REFUSALS.values(), ids=REFUSALS)
def test_one_other_difference_is_enough_to_refuse(change, reason, rounded):
    change(rounded)
    found = gap(rounded)
    assert found.why_not is not None
    assert reason in f"{found}; {found.why_not}"


@pytest.mark.slow
def test_a_failed_check_of_something_else_is_no_rounding(rounded):
    assert gap(rounded).why_not is None
    assert gap(rounded, ("L1", "U4")).why_not == "other checks have failed too"


def test_last_bits_of_updates_are_rounding_also_in_one_that_is_nearly_zero(rounded):
    scale("trainer_round", "delta_norm", 1 + 1e-5)(rounded)
    for run, norm in ((rounded.real, 1e-8), (rounded.sim, 2e-8)):
        Edit(run).set("trainer_round", lambda record: record["trainer"] == "t1", delta_norm=norm)
    assert gap(rounded).why_not is None
