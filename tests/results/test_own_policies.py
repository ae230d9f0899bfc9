"""Readers of runs don't load the user's classes, so they can't ask them anything."""

from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config.wording.descriptions import describe
from flame.figures.families import FAMILIES
from flame.store.rundir import RunDir
from tests.cli.fixtures import terminal
from tests.counting.small import TwoLayers
from tests.policies.logging_plugins import Logging, WithVariance
from tests.results import own_policies as own

SHARED = {
    "task": TwoLayers(),
    "clients": 4,
    "buffer_size": 2,
    "delays": {"values": [0.2, 0.3]},
    "eval": {"initial": True},
    "stop": {"cycles": 6},
}
RULES = {
    "loop": "async",
    "concurrency": 3,
    "commit": [own.OwnGate(threshold=0.3), own.OwnCap(max=2)],
    "select": own.OwnSelector(),
    "rate": own.OwnRate(),
    "server_opt": own.OwnStep(lr=0.1),
    "aggregate": own.OwnMean(),
    "sizes": own.OwnSizes(),
    "staleness": own.OwnStaleness(),
    "payload": {"down": own.OwnDownload(), "up": own.OwnUpload()},
}
PROBING = {"estimator": own.OwnEstimator(), "perturb": own.OwnProbes()}
ARMS = {
    "own_algorithm": {"method": own.OwnAlgorithm(lr=0.1), "concurrency": 2},
    "own_method": RULES | {"method": own.OwnForward(**PROBING)},
    "own_policies": RULES | {"method": {"type": "forward_gradient"} | PROBING},
}
FIGURES = {
    "bars": {"cost": "time"},
    "productivity": {"per": "gb"},
    "row": {"panels": ["learning", "bars"]},
    "sessions": {"of": "uploads"},
    "variance": {"least": 1, "arms": ["own_method", "own_policies"]},
}
NEEDING_A_GRID = {"ablation", "sweep"}
NEEDING_HARDWARE = {"client_energy"}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    made = tmp_path_factory.mktemp("own")
    for name, settings in ARMS.items():
        condition = flame.Condition.model_validate(SHARED | settings | {"baseline": name})
        flame.run(condition, runs=made / "runs", run_set="own")
    return made


@pytest.fixture(autouse=True)
def inside(folder, monkeypatch):
    monkeypatch.chdir(folder)
    terminal(monkeypatch, 200)


def typed(command):
    done = CliRunner().invoke(app, command)
    assert done.exit_code == 0, (done.output, done.exception)
    return done


def test_every_family_of_figures_draws_them():
    families = FAMILIES.keys() - NEEDING_A_GRID - NEEDING_HARDWARE
    figs = {
        "runs": "runs",
        "target": 0.2,
        "arms": {name: {"dirs": [f"runs/*_{name}_*"]} for name in ARMS},
        "figures": {name: {"family": name} | FIGURES.get(name, {}) for name in families},
    }
    Path("figs.yaml").write_text(yaml.safe_dump(figs))
    typed("figs figs.yaml")
    assert {file.stem for file in Path("figures/latest").glob("*.png")} == families


@pytest.mark.slow_except("table --versus own_policies")
@pytest.mark.parametrize(
    "command", ["table --target 0.2", "table --versus own_policies", "plot", "runs"]
)
def test_a_command_names_them_all(command):
    shown = typed(command).stdout
    assert all(name in shown for name in ARMS)


@pytest.mark.slow_except("own_method")
@pytest.mark.parametrize("arm", ARMS)
def test_a_run_is_checked_and_exported(arm):
    [run] = Path("runs").glob(f"*_{arm}_*")
    typed(f"check {run}")
    for number, command in enumerate(["export curve", "export trace", "portal save"]):
        out = Path(f"{arm}{number}")
        typed(f"{command} {run} --out {out}")
        assert out.exists()


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("arm", ARMS)
def test_a_pair_is_equal(arm, tmp_path):
    condition = flame.Condition.model_validate(SHARED | ARMS[arm] | {"baseline": arm})
    flame.pair(condition, wait=False, runs=tmp_path)
    assert "(EQUAL)" in typed(f"parity {tmp_path} --yes").stdout


def test_a_title_has_only_the_first_sizes_of_a_users_rule():
    [run] = Path("runs").glob("*_own_policies_*")
    title = describe(RunDir(run).condition)
    assert title.endswith("asynchronous rounds of 2 at first, 3 at work at first")


@pytest.mark.parametrize(("method", "has_size"), [(WithVariance, True), (Logging, False)])
def test_a_title_has_the_size_of_rounds_unless_a_scheduler_chooses_it(method, has_size):
    condition = flame.Condition(method=method, loop="async", refill="at_arrival", **SHARED)
    assert ("rounds of 2" in describe(condition)) == has_size


def test_a_title_has_no_more_clients_at_work_than_there_are():
    condition = flame.Condition(baseline="fedbuff", clients=4, buffer_size=2, stop={"rounds": 1})
    assert describe(condition).endswith("4 clients, asynchronous rounds of 2, 4 at work")
