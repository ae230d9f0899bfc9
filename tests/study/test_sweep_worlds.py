"""Where many runs are made: on GPUs, on the GPUs of a Ray cluster, and for real."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from flame.config.experiments import Resolved, load
from flame.config.free_runs import freed
from flame.config.world import World
from flame.launch.preflight import gpu_assignment
from flame.launch.preflight.estimates.duration import runs_at_once
from flame.launch.preflight.estimates.measurements import LearnerFacts, MachineResources
from flame.launch.preflight.run_plan import RunPlan
from flame.launch.resumption.reuse_decision import decide
from flame.launch.run import make_directory
from flame.runtime.compute import ray_executor
from flame.store.provenance import host_differences
from flame.store.rundir import RunDir
from flame.study.planned_runs import PlannedRun, RunBatch
from tests.refusals import assert_refused
from tests.stage import condition

GIB = 1 << 30


@pytest.fixture(autouse=True)
def one_point(sections):
    sections["sweeps"] = {
        "it": {"run_set": "small", "only": ["plain"], "grid": {"buffer_size": [2]}}
    }


@pytest.mark.parametrize(
    ("needed", "lanes"),
    [(2 * GIB, ["cuda:0", "cuda:2", "cuda:2"]), (5 * GIB, ["cuda:2"]), (9 * GIB, ["cuda:0"])],
)
def test_runs_get_the_gpus_of_one_kind_that_have_room(needed, lanes, monkeypatch):
    free = {"cuda:0": 4 * GIB, "cuda:1": 80 * GIB, "cuda:2": 7 * GIB}
    monkeypatch.setattr(gpu_assignment, "list_devices", lambda asked: [*free])
    monkeypatch.setattr(gpu_assignment, "free", free.get)
    monkeypatch.setattr(gpu_assignment, "processor", lambda gpu: gpu == "cuda:1")
    long = condition(clients=4, buffer_size=2, stop={"rounds": 100_000})
    samples, world = dict.fromkeys(long.nodes, 8), World(device="cuda:all", pool="auto")
    facts = LearnerFacts(unit_s=1e-4, samples=samples, device="cuda:0", device_bytes=needed)
    assert gpu_assignment.gpu_lanes(world, [LearnerFacts(), facts]) == lanes
    assert gpu_assignment.gpu_lanes(world, [LearnerFacts()]) == []
    seeds = [Resolved("it", long.model_copy(update={"seed": n}), {}) for n in range(6)]
    plan, machine = RunPlan("it", seeds, [world], Path()), MachineResources(8, 1 << 50, 1)
    assert runs_at_once(plan, {long.baseline: facts}, machine) == len(lanes)


def test_the_number_of_a_gpu_makes_no_other_host():
    first, second, cpu = ([{"device": name}] for name in ("cuda:0", "cuda:1", "cpu"))
    assert [*host_differences(first, second)] == []
    assert [*host_differences(second, cpu)] == ["device cuda against cpu"]


def test_a_gpu_of_ray_must_be_reserved(monkeypatch):
    resources = {"CPU": 4}
    ray = SimpleNamespace(cluster_resources=lambda: resources)
    monkeypatch.setattr(ray_executor, "connect", lambda where: ray)
    ray_executor.check_device("ray", "auto", 0)
    resources["GPU"] = 2
    for device, gpus in (("cpu", 0), ("auto", 0.5), ("cuda", 1)):
        ray_executor.check_device("ray", device, gpus)
    assert_refused(lambda: ray_executor.check_device("ray", "auto", 0), "first GPU", "--gpus")
    assert_refused(lambda: ray_executor.check_device("ray", "cuda", 0), "first GPU", "--gpus")
    assert_refused(lambda: ray_executor.check_device("ray", "cuda:1", 1), "Ray chooses")


@pytest.mark.parametrize(
    ("flags", "named"),
    [
        ("--device gpu", "unknown device `gpu`"),
        ("--device cuda", "no effect with `task: toy`"),
        ("--gpus 1", "--executor ray"),
        ("--workers 3", "`--workers 3` has no effect with `--mode sim`"),
        ("--free --mode sim", "`--mode sim` has none"),
        ("--free --executor ray", "`--executor ray` has no effect with `--mode real`"),
        ("--mode real --jobs 2", "`--jobs`"),
        ("--mode real --remote 1", "--broker HOST:PORT"),
    ],
)
def test_a_flag_without_sense_is_refused(flags, named, refused):
    refused(["sweep", "it", *flags.split()], named)


@pytest.mark.parametrize(
    ("is_free", "stored", "asked", "counts"),
    [
        (False, {"device": "cuda"}, {"level": "summary"}, True),
        (False, {"level": "summary"}, {}, False),
        (False, {"executor": "stacked", "allow_rounding": True}, {}, False),
        (False, {"kind": "real"}, {}, False),
        (False, {"kind": "real", "workers": 3}, {"kind": "real"}, True),
        (True, {"kind": "real", "workers": 3}, {"kind": "real"}, False),
    ],
)
def test_a_run_counts_only_if_its_world_gives_the_same(is_free, stored, asked, counts, tmp_path):
    exact = condition(clients=4, buffer_size=2)
    arm = PlannedRun({}, Resolved("it", freed(exact) if is_free else exact, {}))
    run = make_directory(tmp_path, "other", arm.condition, World(**stored))
    (run / "verdict.json").write_text('{"verdict": "COMPLETED", "reason": ""}')
    arm.follow(decide(RunBatch([arm], World(**asked), tmp_path).request_for(arm), open_task=None))
    assert arm.well == counts


@pytest.mark.slow
@pytest.mark.real
def test_a_free_sweep_makes_real_runs_once(flame, tmp_path):
    first = flame("sweep", "it", "--free", "--workers", "1")
    assert first.exit_code == 0, first.output
    [run] = map(RunDir, (tmp_path / "runs").iterdir())
    [(_, resolved)] = load(tmp_path / "experiments.yaml").swept("it")
    assert (run.world.kind, run.world.workers) == ("real", 1)
    assert run.condition == freed(resolved.condition)
    assert "1 done" in flame("sweep", "it", "--free", "--workers", "1").output
    assert "0 done" in flame("sweep", "it", "--dry-run").output
