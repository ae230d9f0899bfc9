"""A run whose large models are hashed in a thread writes what it would without one."""

from threading import Event, current_thread, main_thread

import numpy as np
import pytest

import flame
from flame.core.tensor import LARGE
from flame.methods.uploads import measure
from flame.runtime import background_digests
from flame.runtime.storage.journal import Inputs
from flame.system import thread_pool
from flame.tensors.result_digests import as_results
from flame.vectors import tensor, to_bfloat16
from tests.waiting import EVENT_S

TASK = {"type": "surrogate", "parameters": LARGE // 4, "computes": "all"}
SIZES = {"clients": 6, "buffer_size": 3, "concurrency": 3, "stop": {"rounds": 4}}


@pytest.fixture
def late(monkeypatch):
    """Each digest comes only when the simulation waits for it."""
    asked, finish, digest_of = (
        Event(),
        background_digests.LateDigests.finish,
        background_digests.digest_of,
    )
    places = []

    def waiting_digest(weights):
        places.append(current_thread() is main_thread())
        assert asked.wait(EVENT_S)
        return digest_of(weights)

    def asking_finish(self):
        asked.set()
        try:
            finish(self)
        finally:
            asked.clear()

    monkeypatch.setattr(thread_pool, "_count", lambda process: 2)
    monkeypatch.setattr(background_digests, "digest_of", waiting_digest)
    monkeypatch.setattr(background_digests.LateDigests, "finish", asking_finish)
    return places


def written(run):
    [journal] = run.path.glob("journal/*.jsonl")
    rounds = run.frame("agg_round").select("model", "sent", "variance", "vclock_ns", "_seq")
    return run.verdict, rounds.rows(), journal.read_bytes().splitlines()[1:]


@pytest.mark.parametrize("baseline", ["fedavg", "fedbuff"])
@pytest.mark.parametrize("checkpoint", [0, 2])
def test_journal_and_records_are_the_same(baseline, checkpoint, late, monkeypatch, tmp_path):
    condition = flame.Condition(task=TASK, baseline=baseline, **SIZES)
    world = flame.World(checkpoint=checkpoint)
    found = written(flame.run(condition, world, runs=tmp_path / "late"))
    assert (found[0], len(late)) == ("COMPLETED", 4)
    monkeypatch.setattr(thread_pool, "_count", lambda process: 1)
    assert found == written(flame.run(condition, world, runs=tmp_path / "at once"))
    assert len(late) == 4


def test_a_write_that_fails_in_the_thread_ends_the_run(late, monkeypatch, tmp_path):
    write = Inputs._write

    def fail_late(self, step):
        if late:
            raise OSError("the disk is full")
        write(self, step)

    monkeypatch.setattr(Inputs, "_write", fail_late)
    run = flame.run(flame.Condition(task=TASK, baseline="fedavg", **SIZES), runs=tmp_path)
    assert run.verdict == "CRASH"
    assert "the disk is full" in run.reason


def test_an_update_counts_as_checked_only_if_what_travels_is_finite():
    def is_checked(value, rounded=lambda each: each):
        delta = np.ones(LARGE, np.float32)
        delta[-1] = value
        packed, same = (as_results({"": rounded(tensor(delta))})[""] for _ in range(2))
        measure(delta, packed)
        assert packed.digest == same.digest
        return packed.is_finite

    largest = np.finfo(np.float32).max
    assert is_checked(largest)
    assert not is_checked(largest, to_bfloat16)
    assert not any(map(is_checked, (np.nan, np.inf)))
