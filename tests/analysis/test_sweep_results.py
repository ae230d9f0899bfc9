"""The results of a sweep as a table."""

from pathlib import Path
from shutil import copytree

import pytest

from flame.analysis.run_metrics import LearningRun
from flame.analysis.tuning.sweep_results import cells, field, swept
from flame.config import Condition
from flame.config.experiments import Experiments, load
from flame.launch.run import run as run_flame
from flame.store.rundir import RunDir
from tests.analysis.conftest import PLAIN
from tests.parity.edits import Edit
from tests.refusals import assert_refused

REGISTRY = """
baselines:
  one: {loop: async, select: random, commit: [{type: cap, max: 2}], rate: constant,
    server_opt: {type: sgd, lr: 0.1}}
run_sets:
  small: {task: toy, clients: 6, buffer_size: 2, concurrency: 3, delays: {values: [0.2, 0.3]},
    stop: {cycles: 8}, baselines: [one], seeds: [1, 2]}
sweeps:
  steps: {run_set: small, list: [{server_opt: {type: sgd, lr: 0.1}}, {server_opt: {type: momentum,
    lr: 0.1}, commit.cap.max: 1}]}
"""
AXES = ["server_opt.type", "commit.cap.max"]


@pytest.fixture(scope="module")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Experiments:
    file = tmp_path_factory.mktemp("sweep") / "experiments.yaml"
    file.write_text(REGISTRY)
    return load(file)


@pytest.fixture(scope="module")
def runs(registry: Experiments, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """All simulations of the sweep except the last one."""
    folder = tmp_path_factory.mktemp("swept")
    for _, each in registry.swept("steps")[:-1]:
        run_flame(each.condition, runs=folder, run_set="small")
    return folder


@pytest.mark.slow
def test_each_point_has_its_runs_and_a_missing_run_gives_no_mean(
    registry: Experiments, runs: Path
) -> None:
    with pytest.warns(match="of 4 simulations aren't in"):
        table = swept(registry, "steps", runs, AXES, "peak")
    assert table.select(*AXES, "seed").rows() == [
        ("sgd", 2, 1),
        ("sgd", 2, 2),
        ("momentum", 1, 1),
        ("momentum", 1, 2),
    ]
    there = {path.name: path for path in runs.iterdir()}
    for label, value in table.select("run", "value").iter_rows():
        assert (value is None) == (label is None)
    momentum, sgd = cells(table, AXES).rows(named=True)
    assert (momentum["n"], momentum["of"], momentum["shown"]) == (1, 2, None)
    assert (sgd["n"], sgd["of"], sgd["shown"]) == (
        2,
        2,
        pytest.approx(table["value"].head(2).mean()),
    )
    assert len(there) == 3


@pytest.mark.slow
def test_a_run_that_the_sweep_doesnt_count_isnt_shown(registry, runs, tmp_path):
    own = min(runs.iterdir())
    copytree(own, tmp_path / own.name)
    newer = RunDir(copytree(own, tmp_path / f"2999{own.name[4:]}"))
    Edit(newer).stored(lambda stored: stored["world"].update(latency="testbed.json"))
    with pytest.warns(match="of 4 simulations aren't in"):
        table = swept(registry, "steps", tmp_path, AXES, "peak")
    assert table["run"].drop_nulls().to_list() == [own.name]


@pytest.mark.slow
@pytest.mark.parametrize(
    "measure", ["sustained", "peak", "loss_drop", "time_to", "passes_to", "bytes_to"]
)
def test_measures_are_those_of_the_run(registry: Experiments, runs: Path, measure: str) -> None:
    with pytest.warns(match="of 4 simulations aren't in"):
        value = swept(registry, "steps", runs, AXES, measure, 0.2)["value"][0]
    found = next(iter(sorted(runs.iterdir())))
    learned = LearningRun(RunDir(found))
    at = learned.reaching(0.2).row.get("stamp_ns")
    expected = {
        "sustained": learned.sustained(),
        "peak": learned.peak(),
        "loss_drop": learned.loss_drop(),
        "time_to": at / 1e9 if at else None,
        "passes_to": learned.to_reach(0.2, "passes"),
        "bytes_to": learned.to_reach(0.2, "bytes"),
    }
    assert value == pytest.approx(expected[measure])


@pytest.mark.slow
def test_an_invalid_request_is_refused(registry: Experiments, runs: Path, tmp_path: Path) -> None:
    assert_refused(
        lambda: swept(registry, "steps", tmp_path, AXES, "peak"), "`steps`", str(tmp_path)
    )
    assert_refused(
        lambda: swept(registry, "steps", runs, AXES, "passes_to"), "`passes_to`", "target"
    )
    assert_refused(lambda: swept(registry, "stepz", runs, AXES, "peak"), "`stepz`", "`steps`")
    assert_refused(
        lambda: swept(registry, "steps", runs, ["server_opt.tpye"], "peak"),
        "`server_opt.tpye`",
        "`type`",
    )


def test_fields_are_found_by_name_and_by_type() -> None:
    condition = Condition.model_validate(PLAIN)
    paths = ("buffer_size", "method.perturb.probes", "commit.cap.max", "commit.variance.threshold")
    assert [field(condition, path) for path in paths] == [2, 3, 3, 0.5]
    assert_refused(lambda: field(condition, "goal.size"), "`buffer_size`")
