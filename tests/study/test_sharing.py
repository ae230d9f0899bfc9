"""Jobs share a study by making the same call."""

import logging
import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

import flame
from bench.faults import shared_study
from flame.errors import ConfigError
from flame.launch.folder import lease
from flame.launch.resumption.reuse import RunClaim
from flame.launch.resumption.run_request import RunRequest
from flame.store import rundir

SHARED = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 1}}


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")


def claim_of(seed):
    condition = flame.Condition(baseline="fedavg", seed=seed, **SHARED)
    return closing(RunClaim(RunRequest(condition, flame.World(), "custom", Path("runs"))))


@pytest.mark.slow
def test_a_job_takes_other_work_and_then_the_run_of_one_that_has_gone(monkeypatch):
    said = []
    with claim_of(1) as theirs:
        assert theirs.take().action == "compute"
        handler = logging.Handler(logging.WARNING)
        handler.emit = lambda record: (said.append(record.getMessage()), theirs.close())
        monkeypatch.setattr(logging.getLogger("flame"), "handlers", [handler])
        first, second = flame.experiment("fedavg", seeds=[1, 2], **SHARED).paths
    assert sorted(Path("runs").iterdir()) == [second, first]
    assert (
        f"waiting for `fedavg seed 1`, which is being made by process {os.getpid()} on" in said[0]
    )


def test_a_job_gives_up_on_a_lock_without_a_heartbeat(monkeypatch):
    monkeypatch.setattr(lease, "touch", lambda file: None)
    with claim_of(1) as theirs:
        theirs.take()
        os.utime(next(Path("runs").glob(".claim-*/lock")), (0, 0))
        with pytest.raises(ConfigError, match=r"1 of 2 runs .* no heartbeat"):
            flame.experiment("fedavg", seeds=[1, 2], **SHARED)
        with pytest.raises(ConfigError, match="no heartbeat"):
            flame.run(flame.Condition(baseline="fedavg", seed=1, **SHARED), resume=True)


@pytest.mark.slow
def test_a_claim_has_one_holder_although_its_file_comes_and_goes():
    def compete(_):
        taken = 0
        with claim_of(1) as claim:
            while taken < 10:
                if claim.take().action == "compute":
                    Path("alone").mkdir()
                    Path("alone").rmdir()
                    taken += 1
                    claim.close()
        return taken

    with ThreadPoolExecutor(3) as threads:
        assert sum(threads.map(compete, range(3))) == 30


@pytest.mark.slow
def test_no_description_is_read_again_for_each_later_run(monkeypatch):
    opened, load = Counter(), rundir._load
    monkeypatch.setattr(rundir, "_load", lambda path: opened.update([path]) or load(path))
    rates = [{"baseline": "fedavg", "method": {"lr": n / 10}} for n in range(1, 6)]
    flame.experiment(rates, seeds=[1], **SHARED)
    assert max(opened.values()) <= min(opened.values()) + 1
    opened.clear()
    flame.experiment(rates, seeds=[1], **SHARED)
    assert [*opened.values()] == [2] * 5  # for the study, and for its results


@pytest.mark.slow
def test_three_jobs_of_which_one_is_killed_give_the_table_of_one(tmp_path):
    alone = shared_study.carry_out(tmp_path / "alone", runs=10, jobs=1)
    shared = shared_study.carry_out(tmp_path / "shared", runs=10, jobs=3, kill_at=2)
    assert (shared.finished, shared.tables) == (10, alone.tables * 2)
