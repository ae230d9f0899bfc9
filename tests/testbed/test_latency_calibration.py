"""`flame calibrate` and `flame replicate` on small runs."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import orjson
import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.cli.screens.calibration import table
from flame.config import World
from flame.config.latency import Law
from flame.config.registry import delays
from flame.launch.replicate import plan_of
from flame.store.rundir import RunDir, RunPair
from flame.testbed.latency_calibration import make_registry
from parity.engine import check
from parity.ladder import Ladder
from parity.rungs import LADDER
from tests.parity.edits import Edit
from tests.parity.fixtures import DELAYS, condition, fidelity, write_run
from tests.refusals import assert_refused


@pytest.fixture
def real(tmp_path: Path) -> RunDir:
    """A real run in arrival order.

    Its clients take exactly their modelled time, and updates arrive up to 0.1 s late.
    """
    return write_run(tmp_path, fidelity(20), "real", noise=3)


def test_latencies_are_what_the_run_took_beyond_the_model(real: RunDir) -> None:
    made = make_registry([real])
    law = Law.model_validate(made["latency"])
    assert {node: each["delay"] for node, each in made["clients"].items()} == pytest.approx(
        dict(zip(real.condition.nodes, DELAYS, strict=True))
    )
    assert law.hold_s[-1] == pytest.approx(0, abs=1e-6)
    assert 0.05 < law.legs_s[-1] < 0.11
    assert law.legs_s[100] == pytest.approx(0.05, abs=0.02)
    assert made["measured"]["updates"] == sum(each["n"] for each in made["clients"].values()) == 80


def test_a_slower_client_is_measured(real: RunDir) -> None:
    def slow(record: dict[str, Any]) -> None:
        record["phases"]["hold"] += 0.04

    Edit(real).each("trainer_round", slow, lambda record: record["trainer"] == "t2")
    made = make_registry([RunDir(real.path)])
    assert made["clients"]["t2"]["delay"] == pytest.approx(DELAYS[2] + 0.04)
    assert made["clients"]["t2"]["modelled"] == pytest.approx(DELAYS[2])
    assert made["latency"]["hold_s"][-1] == pytest.approx(0.04)
    assert made["latency"]["hold_s"][100] == pytest.approx(0, abs=1e-6)


def test_a_shortened_wait_makes_no_device_faster(real: RunDir) -> None:
    Edit(real).each("trainer_round", lambda record: record["phases"].update(hold=0.0))
    clients = make_registry([RunDir(real.path)])["clients"]
    assert [each["delay"] for each in clients.values()] == pytest.approx(list(DELAYS))


def test_the_written_file_can_be_used_as_a_device_registry(real: RunDir, tmp_path: Path) -> None:
    file = tmp_path / "calibrated.json"
    file.write_bytes(orjson.dumps(make_registry([real])))
    assert delays(str(file), real.condition.nodes, reuse=False) == pytest.approx(list(DELAYS))


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize(("per_pass", "delay"), [(None, 0.03), ({"batch_size": 32}, 0.015)])
def test_measured_devices_take_their_measured_time(tmp_path: Path, per_pass, delay) -> None:
    def on(**devices: Any) -> flame.Condition:
        return flame.Condition(
            task="toy",
            method=flame.LocalSgd(lr=0.1, steps=7, batch_size=32),
            clients=10,
            buffer_size=10,
            concurrency=10,
            delays={**devices, "factor": 2, "per_pass": per_pass},
            stop={"cycles": 3},
        )

    def as_modelled(record):
        record["phases"] = dict.fromkeys(record["phases"], 0.0) | {"hold": record["delay_ns"] / 1e9}

    path = flame.run(on(values=[delay]), "real", runs=tmp_path).path
    Edit(RunDir(path)).each("trainer_round", as_modelled)
    real = RunDir(path)
    (tmp_path / "found.json").write_bytes(orjson.dumps(make_registry([real])))
    sim = RunDir(flame.run(on(registry=str(tmp_path / "found.json")), runs=tmp_path).path)
    assert sim.delays == pytest.approx(real.delays, rel=0.01)


def test_a_run_that_measured_nothing_is_refused(real: RunDir, tmp_path: Path) -> None:
    sim = write_run(tmp_path, condition(), "sim")
    other = write_run(tmp_path / "other", fidelity(21), "real", noise=3)
    short = write_run(tmp_path / "short", fidelity(3), "real", noise=3)
    brief = write_run(tmp_path / "brief", fidelity(20), "real", noise=3, level="commits")
    for runs, name in (
        ([sim], "real run"),
        ([real, other], other.run_fp),
        ([short], "30"),
        ([brief], "--level full"),
    ):
        assert_refused(lambda runs=runs: make_registry(runs), name)


def test_replicates_have_the_same_condition_and_world(real: RunDir, tmp_path: Path) -> None:
    plan = plan_of(real, 3, tmp_path / "replicates")
    assert plan.worlds == [real.world] * 3
    assert plan.conditions == [real.condition]
    assert (plan.run_set, plan.runs) == ("quick", tmp_path / "replicates")


@pytest.mark.slow
@pytest.mark.parametrize("at_once", [1, 2])
def test_the_command_makes_each_replicate(at_once, tmp_path, monkeypatch):
    monkeypatch.setattr("flame.launch.preflight.findings.runs_at_once", lambda *_: at_once)
    (law := tmp_path / "law.json").write_text('{"latency": {"legs_s": [0, 1], "hold_s": [0, 0]}}')
    first = flame.run(fidelity(3), World(latency=str(law)), runs=tmp_path)
    monkeypatch.chdir(first.path)
    for count in ("2", "1"):
        done = CliRunner().invoke(app, ["replicate", ".", "-n", count, "--yes"])
        assert done.exit_code == 0, done.output
    replicates = [RunDir(path) for path in (tmp_path / "replicates").glob("*_sim")]
    assert sorted(run.world.draw for run in replicates) == [1, 2, 3]
    assert len({run.verdict.virtual_s for run in replicates}) == 3


def test_a_simulation_without_random_latencies_cannot_be_replicated(tmp_path: Path) -> None:
    sim = write_run(tmp_path, fidelity(3), "sim", noise=1)
    assert_refused(lambda: plan_of(sim, 2, tmp_path), sim.label)
    Edit(sim).stored(
        lambda stored: stored.update(
            world=World(latency="law.json", draw=4).model_dump(mode="json")
        )
    )
    assert [world.draw for world in plan_of(RunDir(sim.path), 2, tmp_path).worlds] == [5, 6]


def test_a_run_whose_files_have_changed_cant_be_replicated(real: RunDir, tmp_path: Path) -> None:
    Edit(real).stored(lambda stored: stored.update(run_fp="0" * 12))
    assert_refused(lambda: plan_of(RunDir(real.path), 2, tmp_path), real.label, "0" * 12)


@pytest.mark.slow
def test_residuals_list_each_statistical_rung(real: RunDir, tmp_path: Path) -> None:
    sims = [
        write_run(tmp_path / str(noise), real.condition, "sim", noise=noise) for noise in (4, 3)
    ]
    few = Ladder(
        [
            replace(rung, upstream=())
            for rung in LADDER.rungs
            if rung.id in ("K3b", "U3", "W1", "P3")
        ]
    )
    before, after = (check(RunPair(RunDir(real.path), sim), few) for sim in sims)
    lines = zip(*(column.cells for column in table(before, after).columns), strict=True)
    rows = {name.split()[0]: cells for name, _, _, *cells in lines}
    assert rows.keys() == {"K3b", "U3", "W1"}
    without, calibrated = before.of("K3b"), after.of("K3b")
    assert without.finding.effect > calibrated.finding.effect
    *effects, verdicts = rows["K3b"]
    assert effects == [f"{each.finding.effect:.3f}" for each in (without, calibrated)]
    assert verdicts.startswith(without.verdict)
    assert verdicts.endswith(calibrated.verdict)
