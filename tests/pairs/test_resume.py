"""A real run that is killed and resumed, even twice, ends like its simulation."""

from pathlib import Path
from typing import Any

import pytest

from flame.config import World
from flame.launch.run import resume
from flame.runtime.storage.checkpoint import NoCheckpoint

from .support import (
    ASYNC,
    GATED,
    SCAFFOLD,
    SCALARS,
    Harm,
    condition,
    kill_server,
    members,
    parted,
    run_for_real,
    simulate,
)

pytestmark = pytest.mark.slow

STATEFUL = SCAFFOLD | {
    "select": "async_oort",
    "server_opt": {"type": "momentum", "lr": 0.05},
    "rate": "grad_aware",
}
"""A pacer, a moving average, momentum, what clients remember: all of it goes on."""


@pytest.mark.real
def test_faults_on_purpose_change_nothing(tmp_path: Path) -> None:
    what = condition(ASYNC, stop={"cycles": 60})
    sim, ui = simulate(what, tmp_path), Harm(tmp_path, 10**9, kill_server)
    real = run_for_real(what, tmp_path, ui, faults=0.8)
    assert real.verdict == "COMPLETED", real.reason
    assert sum("is killed on purpose" in note for note in ui.notes) >= 2
    assert parted(real, sim) == []
    assert members(real.path) == []


ALONE: dict[str, Any] = {"limits": {"respawns": 0}}
"""The run ends when its server is killed."""


@pytest.mark.real
@pytest.mark.parametrize("shape", [GATED, ASYNC, STATEFUL], ids=["gated", "async", "stateful"])
def test_a_run_continues_when_its_server_is_killed(shape: dict[str, Any], tmp_path: Path) -> None:
    what = condition(shape)
    sim, ui = simulate(what, tmp_path), Harm(tmp_path, 4, kill_server)
    real = run_for_real(what, tmp_path, ui)
    assert real.verdict == "COMPLETED", real.reason
    assert any("continues from its last checkpoint" in note for note in ui.notes)
    assert parted(real, sim) == []
    assert members(real.path) == []


@pytest.mark.real
@pytest.mark.parametrize(
    "shape", [GATED, ASYNC, SCALARS, STATEFUL], ids=["gated", "async", "scalars", "stateful"]
)
def test_a_run_killed_twice_ends_like_its_simulation(shape, tmp_path: Path):
    what, world = condition(shape | ALONE), World(kind="real")
    sim = simulate(what, tmp_path)
    ui = Harm(tmp_path, 3, kill_server)
    assert run_for_real(what, tmp_path, ui).verdict == "CRASH"
    assert resume(ui.path, what, world, Harm(tmp_path, 6, kill_server)).verdict == "CRASH"
    real = resume(ui.path, what, world)
    assert real.verdict == "COMPLETED"
    assert parted(real, sim) == []
    assert sorted(file.stem for file in (real.path / "telemetry").glob("w0-*.jsonl")) == [
        "w0-0",
        "w0-1",
        "w0-2",
    ]
    assert members(real.path) == []


@pytest.mark.real
def test_the_clock_continues_from_its_last_value(tmp_path: Path):
    what = condition(ASYNC | ALONE)
    ui = Harm(tmp_path, 8, kill_server)
    run_for_real(what, tmp_path, ui)
    real = resume(ui.path, what, World(kind="real"))
    closes = real.frame("agg_round").select("wall_s", "stamp_ns").rows()
    assert [wall for wall, _ in closes] == sorted(wall for wall, _ in closes)


@pytest.mark.real
def test_a_run_without_a_checkpoint_is_resumed_from_its_journal(tmp_path: Path):
    what = condition(ASYNC | ALONE)
    ui = Harm(tmp_path, 3, kill_server)
    run_for_real(what, tmp_path, ui, checkpoint=0)
    world, aside = (
        World(kind="real", checkpoint=0),
        (ui.path / "journal").rename(tmp_path / "aside"),
    )
    with pytest.raises(NoCheckpoint, match="needs its journal"):
        resume(ui.path, what, world)
    aside.rename(ui.path / "journal")
    real, sim = resume(ui.path, what, world), simulate(what, tmp_path)
    assert real.frame("agg_round")["model"].equals(sim.frame("agg_round")["model"])
