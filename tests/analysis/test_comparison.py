"""Comparing baselines: which runs are used, and which comparisons are refused."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson
import pytest

from flame.analysis.comparison import comparison, differences, one_arm, same_condition
from flame.analysis.finished_runs import by_fingerprint, finished_runs, own
from flame.analysis.run_metrics import LearningRun
from flame.analysis.summary import summary
from flame.config import Condition
from flame.config.experiments import Experiments, load
from flame.config.layers import Patch
from flame.config.stop_rules import StopRules
from flame.config.world import World
from flame.launch.run import launching, start
from flame.launch.run import run as run_flame
from flame.store.rundir import Parent, RunDir
from tests.analysis.conftest import PLAIN
from tests.refusals import assert_refused

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Runs of two baselines with two seeds each. One was run twice, and one was interrupted."""
    runs = tmp_path_factory.mktemp("compared")
    for baseline, seed in (("one", 1), ("one", 2), ("two", 1), ("two", 2), ("one", 1)):
        fields = (
            PLAIN
            | {"baseline": baseline, "seed": seed, "stop": {"cycles": 12}}
            | ({"rate": "fedbuff"} if baseline == "two" else {})
        )
        last = run_flame(Condition.model_validate(fields), runs=runs, run_set="small")
    cut = runs / f"2999{last.path.name[4:]}"
    cut.mkdir()
    (cut / "condition.json").write_bytes((last.path / "condition.json").read_bytes())
    (cut / "verdict.json").write_bytes(orjson.dumps({"verdict": "INTERRUPTED", "reason": "SIGINT"}))
    return runs


def test_the_newest_completed_run_is_used(folder: Path) -> None:
    all_ended = list(finished_runs(folder))
    assert len(all_ended) == 5
    found = own(folder, "small").runs
    assert sorted(found) == [("one", 1), ("one", 2), ("two", 1), ("two", 2)]
    assert found["one", 1].label == all_ended[-1].label
    assert (
        own(folder, "small", world="real").runs
        == own(folder, "other").runs
        == own(folder / "none", "small").runs
        == {}
    )
    assert set(by_fingerprint(folder)) == {run.run_fp for run in all_ended}


def test_algorithms_without_a_baseline_are_found_by_their_names(tmp_path: Path) -> None:
    for method in ("fedavg", "fedprox"):
        run_flame(Condition(method=method, stop={"rounds": 1}), runs=tmp_path, run_set="mine")
    found = own(tmp_path, "mine").runs
    assert sorted(name for name, _ in found) == ["fedavg", "fedprox"]
    assert all(run.condition.name == name for (name, _), run in found.items())


def test_a_row_has_the_means_of_its_seeds(folder: Path) -> None:
    found = own(folder, "small").runs
    arms = {name: [LearningRun(found[name, seed]) for seed in (1, 2)] for name in ("one", "two")}
    target = min(max(each.evaluations["score"]) for group in arms.values() for each in group)
    table = comparison(arms, [target, 1.01])
    assert table.select("baseline", "n").rows() == [("one", 2), ("two", 2)]
    for row, group in zip(table.iter_rows(named=True), arms.values(), strict=True):
        assert row["sustained"] == pytest.approx(sum(each.sustained() or 0 for each in group) / 2)
        assert row["worst"] == min(each.sustained() or 0 for each in group)
        assert row["passes"] == sum(each.whole_cost.passes or 0 for each in group) / 2
        assert row[f"reached_{target:g}"] == 2
        assert (
            row[f"passes_to_{target:g}"]
            == sum(each.to_reach(target, "passes") or 0 for each in group) / 2
        )
        assert (row["reached_1.01"], row["passes_to_1.01"], row["time_s_to_1.01"]) == (
            0,
            None,
            None,
        )


def test_mixed_conditions_are_refused_with_their_difference(
    simulate: Callable[..., RunDir],
) -> None:
    one, other = simulate(), simulate(buffer_size=3)
    assert list(differences(one.condition, other.condition)) == ["`buffer_size` is `2` and `3`"]
    both = {"one": [LearningRun(one)], "other": [LearningRun(other)]}
    assert_refused(lambda: comparison(both), one.label, other.label, "`buffer_size`", "`2`", "`3`")
    same_condition([one, simulate(server_opt={"type": "sgd", "lr": 0.1})])


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"server_opt": {"type": "sgd", "lr": 0.7}}, "server_opt.lr"),
        (
            {"commit": [{"type": "variance", "threshold": 0.5}, {"type": "cap", "max": 2}]},
            "commit.cap.max",
        ),
        ({"baseline": "other", "rate": "fedbuff"}, "baseline"),
        ({"limits": {"max_rejects": 99}}, "limits.max_rejects"),
    ],
)
def test_runs_that_differ_in_more_than_the_seed_have_no_mean(
    simulate: Callable[..., RunDir], changes: dict[str, Any], field: str
) -> None:
    one, other = simulate(), simulate(seed=2, **changes)
    assert_refused(
        lambda: comparison({"mine": [LearningRun(one), LearningRun(other)]}),
        "`mine`",
        one.label,
        other.label,
        f"`{field}`",
    )
    one_arm("mine", [one, simulate(seed=2), simulate(seed=3, limits={"grace_s": 20})])


REGISTRY = """
baselines:
  one: {loop: async, select: random, commit: [{type: cap, max: 2}], server_opt: {type: sgd,
    lr: 0.01}}
  two: {loop: async, select: random, commit: [{type: cap, max: 2}], server_opt: {type: sgd,
    lr: 0.02}}
run_sets:
  tiny: {clients: 4, buffer_size: 2, concurrency: 3, delays: {values: [0.2]}, stop: {cycles: 4},
    baselines: [one, two], seeds: [1]}
"""


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> tuple[Experiments, Path]:
    """Runs of a run-set, and others beside them: another seed, a point of a sweep, and a fork."""
    folder = tmp_path_factory.mktemp("mixed")
    (folder / "experiments.yaml").write_text(REGISTRY)
    registry = load(folder / "experiments.yaml")
    for each in registry.resolve("tiny", only=["one"], seeds=[1, 5]):
        made = run_flame(each.condition, runs=folder / "runs", run_set="tiny")
    for each in registry.resolve(
        "tiny", seeds=[1], patches=[Patch(("server_opt", "lr"), 0.7, "lr")]
    ):
        run_flame(each.condition, runs=folder / "runs", run_set="tiny")
    fork = (
        made.path.name,
        RunDir(made.path).condition.model_copy(update={"stop": StopRules(cycles=5)}),
    )
    with launching(fork[1], World(), None) as launch:
        start(launch, "tiny", folder / "runs", Parent(fork[0], 2))
    return registry, folder / "runs"


def test_an_unknown_run_set_is_defined_by_its_newest_run(
    mixed: tuple[Experiments, Path],
) -> None:
    its = own(mixed[1], "tiny")
    assert {key: run.condition.server_opt.lr for key, run in its.runs.items()} == {
        ("one", 1): 0.7,
        ("two", 1): 0.7,
    }  # type: ignore[union-attr]


def test_a_summary_is_json_and_has_the_verdict(plain: LearningRun) -> None:
    told = orjson.loads(orjson.dumps(summary(plain, (0.1, 1.01))))
    assert told["verdict"]["verdict"] == "COMPLETED"
    assert told["score"]["sustained"] == plain.sustained()
    assert told["spent"]["passes"] == plain.whole_cost.passes
    assert [each["passes"] is None for each in told["to_target"]] == [False, True]
    assert sum(told["utilisation"].values()) == pytest.approx(1)
    assert sum(each["closes"] for each in told["commit_reasons"]) == 25
