"""Whole runs on the device that `python -m tests.gpus` is given.

Commands that compute a run again aren't told the device: they must find it in the run.
"""

import os
import warnings

import pytest
import torch

import flame
from flame.cli.entry import call
from flame.launch.pair import compare
from flame.launch.preflight.estimates.measurements import measure
from flame.store.rundir import RunDir
from flame.tasks.device import choose_device, list_devices
from flame.tasks.task import TaskWarning
from tests.gpus.tasks import Doubles, Pictures, Putting, PuttingLoop, condition

DEVICE = os.environ.get("FLAME_TEST_DEVICE", "auto").replace("pretended", "cuda:all")
FIRST = choose_device(DEVICE)
NOISY = condition(Pictures(dropout=0.3))
SWEEP = """
run_sets:
  one: {task: {type: "tests.gpus.tasks:Pictures", dropout: 0.3}, baselines: [fedavg], seeds: [1],
        clients: 2, buffer_size: 2, concurrency: 2, stop: {rounds: 2}}
sweeps:
  rates: {run_set: one, grid: {method.lr: [0.1, 0.2, 0.3]}}
"""
on_a_gpu = pytest.mark.skipif(FIRST == "cpu", reason="needs a GPU")


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    return tmp_path_factory.mktemp("runs")


@pytest.fixture(scope="module")
def simulated(runs):
    """It stores no tensor, so a replay and a resume compute all again."""
    return simulate(NOISY, runs, blobs="0")


def simulate(what, runs, device=DEVICE, **world):
    run = flame.run(what, flame.World(device=device, **world), runs=runs)
    assert run.verdict == "COMPLETED", run.reason
    return run


def models(run):
    return RunDir(run).telemetry.frame("agg_round")["model"].to_list()


def newest(runs):
    return max(runs.glob("2*"))


def weights(run):
    return torch.nn.utils.parameters_to_vector(run.model().parameters()).detach()


def test_convolutions_agree_with_the_cpu(runs):
    """With TF32 they would be about 1 % of the training apart."""
    there, here = (weights(simulate(condition(Pictures()), runs, d)) for d in (DEVICE, "cpu"))
    earlier = weights(simulate(condition(Pictures(), rounds=1), runs, "cpu"))
    assert (there - here).norm() < 1e-3 * (here - earlier).norm()


@on_a_gpu
def test_dropout_draws_other_numbers_than_on_the_cpu(simulated, runs):
    """Else the checks below would also pass on the wrong device."""
    assert not torch.allclose(weights(simulated), weights(simulate(NOISY, runs, "cpu")), atol=1e-4)


def test_a_pool_has_the_same_bits(simulated, runs):
    assert models(simulate(NOISY, runs, pool=2).path) == models(simulated.path)


def test_a_sweep_deals_the_gpus_to_its_runs(tmp_path):
    (file := tmp_path / "experiments.yaml").write_text(SWEEP)
    flags = ["--experiments", str(file), "--runs", str(tmp_path), "--device", DEVICE, "--jobs", "2"]
    assert call("sweep", ["rates", *flags]) == 0
    made = [RunDir(path) for path in tmp_path.glob("2*")]
    used = [run.telemetry.frame("run_meta")["device"][0] for run in made]
    assert (len(used), set(used)) == (3, set(list_devices(DEVICE)[:2]))
    assert models(made[0].path) == models(simulate(made[0].runnable, tmp_path).path)


def test_a_real_run_equals_its_simulation_and_its_twin(simulated, runs):
    real = flame.run(NOISY, flame.World(kind="real", device=DEVICE, wait=False), runs=runs)
    assert real.verdict == "COMPLETED", real.reason
    twin = flame.twin(real.path, flame.World(level="full"))
    assert models(real.path) == models(simulated.path) == models(twin.path)
    assert compare(real.path, twin.path).verdict == "EQUAL"
    if FIRST != "cpu":
        with pytest.warns(TaskWarning, match="its twin computes on cpu"):
            assert models(flame.twin(real.path, device="cpu").path) != models(real.path)


@on_a_gpu
def test_the_scripts_precision_reaches_all_processes_and_is_recorded(simulated, tmp_path):
    torch.set_float32_matmul_precision("high")
    try:
        here, pooled = (simulate(NOISY, tmp_path, blobs="0", pool=each) for each in (0, 2))
        real = flame.run(NOISY, flame.World(kind="real", device=DEVICE, wait=False), runs=tmp_path)
    finally:
        torch.set_float32_matmul_precision("highest")
    assert models(here.path) == models(pooled.path) == models(real.path)
    assert RunDir(real.path).world.matmul_precision == "high"
    assert call("replay", [str(here.path)]) == 0
    assert models(flame.twin(real.path).path) == models(here.path)
    assert torch.get_float32_matmul_precision() == "highest"
    other = simulate(condition(Pictures(dropout=0.3), seed=2), tmp_path)
    unwrapped = " ".join(str(flame.open_runs([here, other]).table()).split())
    for precision, run in (("high", here), ("highest", other)):
        assert f"1 with matmul precision {precision}, such as `{run.path.name}`" in unwrapped
    if os.environ["FLAME_TEST_DEVICE"] == "pretended":  # an older GPU has no TF32
        assert models(here.path) != models(simulated.path)


def test_a_replay_computes_the_same_again(simulated):
    assert call("replay", [str(simulated.path)]) == 0
    assert call("replay", [str(simulated.path), "--device", "cpu"]) == (FIRST != "cpu")
    assert call("replay", [str(simulated.path), "--device", "cuda:99"]) == 2


def test_a_resumed_run_and_a_fork_have_the_same_bits(simulated, tmp_path):
    short = simulate(condition(Pictures(dropout=0.3), rounds=2), tmp_path, blobs="0")
    assert call("resume", [str(short.path), "--set", "stop.rounds=3"]) == 0
    assert models(newest(tmp_path)) == models(simulated.path)
    longer = flame.run(condition(Pictures(dropout=0.3), rounds=4), runs=tmp_path, resume=True)
    assert set(longer.frame("run_meta")["device"]) == {FIRST}
    assert call("resume", [str(short.path), "--fork-at", "1", "--set", "server_opt.lr=0.5"]) == 0
    assert models(newest(tmp_path))[0] == models(short.path)[0]


@pytest.mark.parametrize(
    "what",
    [condition(Putting()), condition(Pictures(), method=PuttingLoop())],
    ids=["in the model", "in a loop"],
)
def test_a_kernel_without_a_deterministic_form_is_named(what, runs):
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        simulate(what, runs)
    named = [line for line in said if "no deterministic kernel for `put_`" in str(line.message)]
    assert len(named) == (FIRST != "cpu")
    assert not torch.are_deterministic_algorithms_enabled()


def test_labels_of_float64_train(runs):
    losses = simulate(condition(Doubles()), runs).frame("agg_eval")["loss"]
    assert losses[-1] < losses[0]


@pytest.mark.skipif(not FIRST.startswith("cuda"), reason="needs CUDA")
def test_the_pre_flight_gives_its_memory_back():
    def reserved_afterwards():
        assert measure(NOISY, flame.World(kind="real", device=DEVICE)).device_bytes
        return torch.cuda.memory_reserved(FIRST)

    before = reserved_afterwards()
    torch.empty(1 << 28, dtype=torch.uint8).to(FIRST)  # torch keeps it, like those of a large model
    assert reserved_afterwards() < before + (1 << 27)
