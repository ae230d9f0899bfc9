"""Runs in a folder that several hosts share, and in the jobs of a batch system."""

import errno
import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from time import time

import psutil
import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config import Condition, World
from flame.errors import ConfigError
from flame.launch.folder import lease
from flame.launch.folder.lease import Lease
from flame.launch.folder.leftover_processes import trace
from flame.launch.run import resume
from flame.runtime.storage import file_authentication
from flame.store.rundir import RunDir
from flame.system import cores_and_memory
from tests.waiting import COMMAND_S, wait_until

SHORT = Condition(task="surrogate", commit=["agg_goal"], stop={"cycles": 3})
THERE = {"host": "node7", "boot": "another", "pids": "another"}


def command(*words):
    return CliRunner().invoke(app, [*map(str, words)], catch_exceptions=False)


@pytest.fixture
def unfinished(tmp_path):
    """A run of another host, whose launcher has the pid of a process of this one."""
    run = flame.run(SHORT, runs=tmp_path).path
    for name in ("verdict.json", "checksums.json"):
        (run / name).unlink()
    (run / "launcher.json").write_text(json.dumps(THERE | {"pid": os.getpid()}))
    return run


def is_pruned(run):
    command("runs", "prune", "--runs", run.parent, "--keep", 0, "--yes")
    return not run.exists()


@pytest.mark.slow
def test_a_suspended_job_keeps_its_run_by_the_lock(unfinished):
    with Lease(unfinished):
        (unfinished / "lock").write_text(json.dumps(THERE))
        os.utime(unfinished / "lock", (0, 0))
        assert "GOING  on node7" in command("status", "--runs", unfinished.parent).output
        assert "node7" in command("resume", unfinished).output
        with pytest.raises(ConfigError, match="still running on node7"):
            resume(unfinished, SHORT, World())
        assert not is_pruned(unfinished)
    assert is_pruned(unfinished)


def test_without_locks_the_heartbeat_keeps_a_run(unfinished, monkeypatch):
    def unsupported(*arguments):
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr("flame.system.locks._lock", unsupported)
    monkeypatch.setattr(lease, "BEAT_S", 0.05)
    monkeypatch.setattr(lease, "time", lambda: time() + 3600)  # this host's clock is wrong
    with Lease(unfinished):
        assert "is still running" in " ".join(command("resume", unfinished).output.split())
        assert not is_pruned(unfinished)


@pytest.mark.slow
def test_resume_waits_until_the_lease_of_a_killed_job_has_expired(unfinished):
    (unfinished / "lock").write_text(json.dumps(THERE))
    assert not is_pruned(unfinished)
    os.utime(unfinished / "lock", (0, time() - lease.EXPIRY_S + 0.5))
    assert command("resume", unfinished).exit_code == 0
    assert RunDir(unfinished).verdict.verdict == "COMPLETED"


def test_a_run_of_an_earlier_release_is_kept_while_it_writes(unfinished):
    (unfinished / "lock").unlink()
    (unfinished / "launcher.json").write_text(json.dumps({"pid": 1 << 30}))
    assert trace(unfinished).going
    assert not is_pruned(unfinished)
    os.utime(unfinished / "telemetry" / "sim-1.blocks", (0, 0))
    assert is_pruned(unfinished)


def test_a_key_is_read_without_writing(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    first = file_authentication._key.__wrapped__()
    monkeypatch.setattr(Path, "mkdir", lambda *_, **__: pytest.fail("it wrote to the home"))
    assert file_authentication._key.__wrapped__() == first


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("how", ["--pool 1", "--mode real --workers 1 --no-wait"])
def test_the_job_script_of_the_docs_continues_after_term_to_all(how, tmp_path):
    """The job has a long TMPDIR, and no home to store a key in."""
    page = (Path(__file__).parents[3] / "docs" / "speed.md").read_text()
    script = re.search(r"```bash\n(.*?)```", page, re.DOTALL)[1]
    script = script.replace("run main", "run toy --only fwdllm --runs runs/job")
    script = script.replace("--yes", f"--yes --force --set stop.cycles=150 --checkpoint 1 {how}")
    (scratch := tmp_path / ("x" * 80)).mkdir()
    environment = os.environ | {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "SLURM_JOB_ID": "7",
        "TMPDIR": str(scratch),
        "XDG_STATE_HOME": os.devnull,
    }
    job = psutil.Popen(["bash", "-c", script], cwd=tmp_path, env=environment)
    wait_until(lambda: any(tmp_path.glob("runs/*/*/checkpoint")), job)
    for process in [*job.children(recursive=True), job]:  # the launcher learns of it last
        with suppress(psutil.NoSuchProcess):
            process.terminate()
    job.wait(COMMAND_S)
    [run] = map(RunDir, tmp_path.glob("runs/*/*"))
    assert (run.verdict.verdict, run.verdict.reason) == ("INTERRUPTED", "SIGTERM")
    subprocess.run(
        ["bash", "-c", script], cwd=tmp_path, env=environment, check=True, timeout=COMMAND_S
    )
    whole = flame.run(run.runnable, runs=tmp_path).frame("agg_round")
    assert run.telemetry.frame("agg_round")["model"].equals(whole["model"])


V2 = {
    "cgroup": "0::/job/step",
    "job/step/memory.max": "max",
    "job/step/memory.current": "900",
    "job/step/cpu.max": "max 100000",
    "job/memory.max": "1000",
    "job/memory.current": "900",
    "job/memory.stat": "anon 400\nactive_file 200\ninactive_file 300",
    "job/cpu.max": "250000 100000",
}
V1 = {
    "cgroup": "5:memory:/job/step\n4:cpu,cpuacct:/job\n1:name=systemd:/",
    "memory/job/memory.limit_in_bytes": "1000",
    "memory/job/memory.usage_in_bytes": "900",
    "memory/job/memory.stat": "inactive_file 0\ntotal_inactive_file 500",
    "cpu/cpu.cfs_quota_us": "-1",
    "cpu/cpu.cfs_period_us": "100000",
    "cpu/job/cpu.cfs_quota_us": "300000",
    "cpu/job/cpu.cfs_period_us": "100000",
}


@pytest.mark.parametrize("files", [V2, V1], ids=["v2", "v1"])
def test_the_limits_of_a_job_are_found(files, tmp_path, monkeypatch):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    monkeypatch.setattr(cores_and_memory, "MEMBERSHIP", tmp_path / "cgroup")
    monkeypatch.setattr(cores_and_memory, "GROUPS", tmp_path)
    monkeypatch.setattr(cores_and_memory, "cores", lambda: [*range(64)])
    monkeypatch.delenv("SLURM_CPUS_ON_NODE", raising=False)
    assert (cores_and_memory.usable_cores(), cores_and_memory.available_memory()) == (3, 600)
    monkeypatch.setenv("SLURM_CPUS_ON_NODE", "2")
    assert cores_and_memory.usable_cores() == 2
