"""Summing uploads as they come saves their memory, and changes no bit."""

import tracemalloc
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

import flame
from flame.roles.updates import running_sums
from flame.vectors import BLOCK, half_variance, same_bytes
from tests.determinism.study import simulate
from tests.determinism.trace import difference

pytestmark = pytest.mark.slow

NORMED = {"type": "tests.runtime.stackable:Mlp", "norm": True, "uneven": True}


def condition(**fields: Any) -> flame.Condition:
    usual = {
        "method": {"type": "local_sgd", "batch_size": 16},
        "buffer_size": 7,
        "stop": {"cycles": 4},
    }
    return flame.Condition(**usual | {"loop": "async", "delays": {"lognormal": {}}} | fields)


@pytest.mark.parametrize(
    ("fields", "summed"),
    [
        ({"rate": "fedbuff", "task": NORMED}, True),
        ({"loop": "sync", "staleness": "exact", "buffer_size": 8}, True),
        ({"method": {"type": "diloco", "steps": 5}, "payload": {"up": "int8"}}, True),
        ({"method": "scaffold"}, True),
        ({"method": "fednova"}, False),
        ({"aggregate": "median"}, False),
        ({"rate": "grad_aware"}, False),
        ({"rate": "refl"}, False),
        ({"commit": [{"type": "pool_size", "n": 10}]}, False),
        ({"changes": [{"cycle": 2, "set": {"rate": "refl"}}]}, False),
    ],
)
def test_a_run_is_the_same(fields: Any, summed: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    of = condition(**fields)
    kept = simulate(of)
    monkeypatch.setattr(running_sums, "LARGE", 0)
    assert (running_sums.sums_for(of, 10) is not None) == summed
    assert (kept.verdict, difference(kept, simulate(of))) == ("COMPLETED", None)


@pytest.mark.warns("`loop: async` runs synchronous rounds")
def test_memory_does_not_grow_with_the_goal(tmp_path: Path) -> None:
    task = {"type": "surrogate", "parameters": running_sums.LARGE, "computes": "all"}
    of = condition(task=task, clients=40, buffer_size=40, concurrency=40, stop={"cycles": 1})
    tracemalloc.start()
    try:
        assert flame.run(of, flame.World(journal=False), runs=tmp_path).verdict == "COMPLETED"
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 15 * 8 * running_sums.LARGE


def test_an_upload_whose_array_is_used_again_is_added_at_once():
    summed, reused = running_sums.Sums(flame.FedAvg(), 2), np.empty(3)
    for value in (1.0, 5.0):
        reused[:] = value
        summed.add(SimpleNamespace(delta=reused, rate=1.0, samples=1, sent={}))
    assert summed.take_mean(float)[0].tolist() == [3.0] * 3


def test_sparse_and_dense_uploads_give_the_bits_of_the_dense_sums():
    draws, shape = np.random.default_rng(0), (10, 20 * BLOCK + 1)
    rows = draws.standard_normal(shape, np.float32)
    rows[::3] *= draws.random(shape)[::3] < 0.02  # some come alone, and some behind dense ones
    rows.flags.writeable = False
    summed = running_sums.Sums(flame.FedAvg(), len(rows))
    for row in rows:
        summed.add(SimpleNamespace(delta=row, rate=0.3, samples=1, sent={}))
    assert summed.take_variance() == half_variance([*rows])
    assert same_bytes(summed.take_mean(float)[0], sum(0.3 * row for row in rows.astype(float)) / 10)
