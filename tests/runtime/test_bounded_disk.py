"""A run keeps to its budgets of disk and memory, and still replays and resumes exactly."""

import os
import signal
from dataclasses import replace

import pytest

import flame
from flame.config.experiments import load
from flame.launch.preflight.estimates import disk
from flame.launch.preflight.findings import examine
from flame.launch.preflight.run_plan import RunPlan
from flame.launch.run import RunJob, resume
from flame.methods.method import Answer
from flame.methods.steps import torch_loop
from flame.runtime.replay import recorded_steps, replay
from flame.runtime.storage import memory_spill, tensor_store
from flame.runtime.storage.checkpoint import Checkpoint
from tests.pairs.support import Harm
from tests.runtime.wide import models, wide

MODEL = 4 * (502 * 601 + 602 * 3)


def size(folder):
    return sum(each.stat().st_size for each in folder.rglob("*") if each.is_file())


def outcomes(run):
    return {each.difference or each.skipped or "identical" for each in replay(run.path)}


def interrupted(condition, world, runs):
    ui = Harm(runs, 4, lambda path: os.kill(os.getpid(), signal.SIGINT))
    run = RunJob(condition, world, runs=runs).make(ui)
    assert run.verdict == "INTERRUPTED"
    return run.path


@pytest.mark.slow
@pytest.mark.parametrize(("budget", "least", "most"), [("0", 0, 0), ("9MB", 7e6, 9e6)])
def test_what_is_beyond_the_budget_is_computed_again(budget, least, most, tmp_path, monkeypatch):
    monkeypatch.setattr(tensor_store, "FEWEST", 2)
    of = wide("scaffold", loop="async", concurrency=3, delays={"lognormal": {}})
    whole, run = (flame.run(of, flame.World(blobs=each), runs=tmp_path) for each in ("all", budget))
    assert least <= size(run.path / "blobs") <= most < size(whole.path / "blobs")
    assert outcomes(run) == {"identical"}
    one, two = ([*recorded_steps(r.path, r.path / "journal/sim-1.jsonl")] for r in (whole, run))
    assert one == two


@pytest.mark.slow
@pytest.mark.parametrize("of", [wide("scaffold"), wide(payload={"down": "delta"})])
def test_a_real_run_is_replayed_without_its_tensors(of, tmp_path):
    pair = flame.pair(of, runs=tmp_path, wait=False, workers=1, blobs="0")
    assert pair.passed, pair.explain()
    assert (size(pair.real.path / "blobs"), outcomes(pair.real)) == (0, {"identical"})


@pytest.mark.slow
def test_other_bits_are_named_and_never_identical(tmp_path, monkeypatch):
    run = flame.run(wide(), flame.World(blobs="0"), runs=tmp_path)

    def other(sent, *rest, **named):
        return Answer({"delta": sent["delta"] * 1.0001}, *rest, **named)

    monkeypatch.setattr(torch_loop, "Answer", other)
    [said] = outcomes(run)
    assert "now has other bits" in said


@pytest.mark.slow_except("True")
@pytest.mark.parametrize("is_damaged", [False, True])
def test_spilled_memory_is_resumed_in_another_place(is_damaged, tmp_path, monkeypatch):
    of, world = wide("scaffold"), flame.World(blobs="0", checkpoint=1)
    expected = models(flame.run(of, runs=tmp_path))
    monkeypatch.setattr(memory_spill, "IN_RAM", 0)
    path = interrupted(of, world, tmp_path / "here")
    path = path.rename(tmp_path / path.name)
    saved = memory_spill.saved_files(path)
    assert 4 <= len(saved) <= 8
    if is_damaged:
        saved[0].write_bytes(bytes(MODEL))
    ui = Harm(tmp_path, 99, print)
    run = resume(path, of, world, ui)
    assert any("rebuilt" in each for each in ui.notes) == is_damaged
    assert (models(run), outcomes(run)) == (expected, {"identical"})
    assert size(path) < 2 * MODEL


@pytest.mark.slow
def test_idle_clients_keep_no_outdated_weights(tmp_path):
    of = wide(clients=24, stop={"rounds": 11})
    run = flame.run(of, flame.World(checkpoint=10), runs=tmp_path)
    assert Checkpoint.read(run.path).state.server.cycle.progress.model_version == 10
    assert (run.path / "checkpoint").stat().st_size // MODEL == 1, "only the current model"


@pytest.mark.slow
@pytest.mark.parametrize("budget", ["all", "0"])
def test_the_estimate_is_close_and_refuses_what_cannot_fit(budget, tmp_path, monkeypatch):
    of, world = wide(stop={"rounds": 12}), flame.World(blobs=budget)
    plan = RunPlan("toy", [replace(load(None).resolve("toy")[0], condition=of)], [world], tmp_path)
    found, used = examine(plan), size(flame.run(of, world, runs=tmp_path).path)
    assert not found.issues
    assert used <= disk.disk_needed([(plan, found.measured)])[0] <= used + 4 * MODEL
    monkeypatch.setattr(disk, "_free", lambda runs: used // 2)
    [issue] = examine(plan).issues
    assert issue.blocking
    assert "don't fit" in issue.what


@pytest.mark.parametrize("text", ["5", "-1GB", "some", "1 Gbit"])
def test_a_budget_needs_a_unit(text):
    with pytest.raises(ValueError, match="such as `500MB`"):
        flame.World(blobs=text)
