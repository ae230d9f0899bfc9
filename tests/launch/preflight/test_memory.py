"""The estimated memory of a run: how it grows with N, K, C and p, and how close it is."""

from pathlib import Path
from typing import Any

import pytest

from flame.config import Condition
from flame.launch.preflight import blockers
from flame.launch.preflight.estimates import measurements
from flame.launch.preflight.estimates.measurements import MachineResources
from flame.launch.preflight.estimates.memory import bytes_held, most_uploads

BARE: dict[str, Any] = {
    "task": "surrogate",
    "clients": 100,
    "buffer_size": 10,
    "concurrency": 20,
    "loop": "async",
    "commit": ["agg_goal"],
    "stop": {"cycles": 5},
}


def condition(**changes: Any) -> Condition:
    return Condition.model_validate(BARE | changes)


def test_the_estimate_grows_with_the_kept_vectors() -> None:
    plain = bytes_held(condition(), 4_000)
    gated = [{"type": "variance", "threshold": 0.1}, {"type": "cap", "max": 6}]
    assert bytes_held(condition(commit=gated), 4_000) - plain == 5 * 10 * 4_000, (
        "six cycles of K uploads instead of one"
    )
    assert bytes_held(condition(clients=101), 0) - bytes_held(condition(), 0) == 1024


@pytest.mark.parametrize(
    ("commit", "uploads"),
    [
        (["agg_goal"], 10),
        ([{"type": "pool_size", "n": 25}], 34),
        ([{"type": "pool_size", "n": 25}, {"type": "cap", "max": 2}], 20),
        ([{"type": "variance", "threshold": 1}], 600),
    ],
)
def test_the_pool_is_limited_by_the_first_rule_that_must_commit(
    commit: list[Any], uploads: int
) -> None:
    assert most_uploads(condition(commit=commit)) == uploads


def test_a_possible_shortage_is_a_warning_and_a_certain_one_an_error() -> None:
    weights = [
        [issue.blocking for issue in blockers._memory(MachineResources(1, 100, *needed))]
        for needed in ((90, 10), (90, 11), (101, 0))
    ]
    assert weights == [[], [False], [True]]


def test_gpus_are_listed_without_importing_torch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(measurements, "DRIVER", tmp_path)
    monkeypatch.delitem(measurements.sys.modules, "torch", raising=False)
    assert measurements.gpus_here() == []
    for name in ("0000:01:00.0", "0000:02:00.0"):
        (tmp_path / name).mkdir()
    assert measurements.gpus_here() == ["cuda:0", "cuda:1"]


def test_each_probe_counts_in_float64() -> None:
    def held(probes: int) -> int:
        method = {"type": "forward_gradient", "perturb": {"type": "mean_of", "probes": probes}}
        return bytes_held(condition(task="toy", method=method), 4_000)

    assert held(10) - held(1) == 9 * 8_000
