"""`flame sweep`: missing runs are started, finished ones aren't, and interruptions lose nothing."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from threading import Barrier
from time import sleep

import orjson
import psutil
import pytest
from typer.testing import CliRunner

from flame.cli import app
from flame.cli.screens import study as screen
from flame.cli.screens.confirmation import MakingFlags
from flame.config.experiments import Experiments, load
from flame.config.layers import read_yaml
from flame.config.world import World
from flame.launch.folder.lease import Lease
from flame.launch.folder.leftover_processes import trace
from flame.launch.progress_ui import Ui
from flame.launch.run import make_directory
from flame.store.rundir import RunDir
from flame.study.local_processes import Processes
from flame.study.planned_runs import PlannedRun, RunBatch
from flame.study.run_queue import End, QueuedRun, RunQueue
from flame.study.study import _elsewhere
from flame.system.processes import signal_self
from flame.system.warning import Notice, heard_by
from tests.refusals import assert_refused
from tests.waiting import COMMAND_S, EVENT_S, wait_until

REGISTRY = """
baselines:
  one: {loop: async, select: random, method: forward_gradient, commit: [agg_goal], rate: constant,
    server_opt: {type: sgd, lr: 0.1}}
run_sets:
  small:
    task: toy
    clients: 6
    buffer_size: 2
    concurrency: 3
    delays: {values: [0.2, 0.3]}
    stop: {cycles: CYCLES}
    baselines: [one]
    seeds: [1]
sweeps:
  grid: {run_set: small, seeds: [1, 2], grid: {server_opt.lr: [0.1, 0.3], buffer_size: [1, 2]}}
  steps: {run_set: small, seeds: [1, 2], grid: {server_opt.lr: [0.1, 0.3]}}
  listed: {run_set: small, list: [{buffer_size: 1}, {buffer_size: 2, server_opt: {lr: 0.5}}]}
"""


@pytest.fixture
def registry(tmp_path: Path) -> Callable[[int], Path]:
    """Return a function that writes an experiments.yaml whose runs have `cycles` cycles."""

    def write(cycles: int) -> Path:
        file = tmp_path / "experiments.yaml"
        file.write_text(REGISTRY.replace("CYCLES", str(cycles)))
        return file

    return write


def line(file: Path, runs: Path, *rest: str) -> list[str]:
    """Return the command `flame sweep steps`."""
    code = "from flame.cli import main; main()"
    return [
        sys.executable,
        "-c",
        code,
        "sweep",
        "steps",
        "--experiments",
        str(file),
        "--runs",
        str(runs),
        *rest,
    ]


def verdicts(runs: Path) -> list[str | None]:
    """Return the verdict of each run in the folder, None for a run without one."""
    verdicts = [RunDir(path.parent).verdict for path in sorted(runs.glob("*/condition.json"))]
    return [verdict.verdict if verdict else None for verdict in verdicts]


def test_a_grid_has_every_combination_and_a_list_only_its_points(
    registry: Callable[[int], Path],
) -> None:
    swept = load(registry(4)).swept("grid")
    assert [(dict(point), each.condition.seed) for point, each in swept] == [
        ({"server_opt.lr": lr, "buffer_size": goal}, seed)
        for lr in (0.1, 0.3)
        for goal in (1, 2)
        for seed in (1, 2)
    ]
    assert all(each.condition.buffer_size == point["buffer_size"] for point, each in swept)
    assert [each.condition.server_opt.lr for _, each in load(registry(4)).swept("listed")] == [
        0.1,
        0.5,
    ]  # type: ignore[union-attr]


@pytest.mark.slow
def test_finished_runs_are_not_repeated(registry: Callable[[int], Path], tmp_path: Path) -> None:
    file, runs = registry(4), tmp_path / "runs"
    first = CliRunner().invoke(app, line(file, runs)[3:])
    assert first.exit_code == 0, first.stderr
    assert "4 simulations: 0 done, 0 to resume, 4 to start" in first.stderr
    assert verdicts(runs) == ["COMPLETED"] * 4
    again = CliRunner().invoke(app, line(file, runs)[3:])
    assert again.exit_code == 0
    assert "4 done, 0 to resume, 0 to start" in again.output
    assert len(verdicts(runs)) == 4
    assert [
        row.split()[1:3] for row in again.output.splitlines() if row.startswith(" server_opt")
    ] == [["one", "2/2"]] * 2


@pytest.mark.slow
def test_a_sweep_interrupted_twice_has_each_run_once(
    registry: Callable[[int], Path], tmp_path: Path
) -> None:
    file, runs = registry(600), tmp_path / "runs"
    for sent, started_processes in ((signal.SIGINT, 1), (signal.SIGKILL, 3)):
        process = subprocess.Popen(
            line(file, runs, "--jobs", "2"),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        wait_until(lambda n=started_processes: len([*runs.glob("*/checkpoint")]) >= n, process)
        process.send_signal(sent)
        _, said = process.communicate(timeout=COMMAND_S)
        assert process.returncode
        if sent == signal.SIGINT:
            assert "repeat the command to continue" in said
    # The simulations outlive a killed sweep.
    wait_until(lambda: not any(trace(file.parent).going for file in runs.glob("*/condition.json")))
    assert {"INTERRUPTED"} <= set(verdicts(runs)) <= {"INTERRUPTED", "COMPLETED", None}
    last = CliRunner().invoke(app, line(file, runs)[3:])
    assert last.exit_code == 0, last.stderr
    assert verdicts(runs) == ["COMPLETED"] * 4


class Endless:
    """A place whose runs never end by themselves. Ctrl-C comes twice while two are going."""

    at_once = 2

    def __init__(self) -> None:
        self.calls: list[str] = []
        self._both = Barrier(2, lambda: signal_self(signal.SIGINT), timeout=EVENT_S)

    def start(self, job: QueuedRun) -> "Endless":
        self.calls.append("start")
        self._both.wait()
        return self

    def receive(self, seconds: float) -> None:
        sleep(0.01)

    def stop(self) -> None:
        self.calls.append("stop")
        self._both.wait()

    def close(self) -> None:
        self.calls.append("close")


@pytest.fixture
def said(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    monkeypatch.setattr(screen, "say", (lines := []).append)
    return lines


def make_arms(arms, runs, place):
    batch, shown = RunBatch(arms, World(), runs), screen.GridScreen(MakingFlags(), "runs")
    with heard_by(lambda notice: screen.say(str(notice))), shown.following(batch):
        _elsewhere(batch, arms, place, shown)


def test_a_second_signal_stops_at_once(
    registry: Callable[[int], Path], tmp_path: Path, said: list[str]
) -> None:
    arms = [PlannedRun(point, each) for point, each in load(registry(4)).swept("steps")]
    make_arms(arms, tmp_path, place := Endless())
    assert place.calls == ["start"] * 2 + ["stop"] * 2 + ["close"] * 2
    assert said[:2] == [
        "SIGINT: saving and stopping the runs; repeat the command to continue",
        "SIGINT: the runs are killed; repeat the command to continue",
    ]
    assert [row.rpartition(": ")[2] for row in said[2:]] == ["its process was killed"] * 2


def test_only_a_warning_is_printed_once(said: list[str]) -> None:
    printed = {("", "known before")}
    for arm in ("first", "second"):
        for text in ("known before", "few rows"):
            screen._Notes(arm, printed).on_notice(Notice(text, UserWarning))
        screen._Notes(arm, printed).on_notice(Notice("w1 is missing"))
    assert said == [
        "first: warning: few rows",
        "note: first: w1 is missing",
        "note: second: w1 is missing",
    ]


@pytest.mark.slow
def test_a_killed_simulation_does_not_stop_the_others(
    registry: Callable[[int], Path], tmp_path: Path
) -> None:
    class Killer(Ui):
        def started(self, name: str, world: str) -> None:
            launcher = orjson.loads((tmp_path / name / "launcher.json").read_bytes())
            psutil.Process(launcher["pid"]).kill()

    def make(cycles: int) -> End:
        job = QueuedRun(conditions[cycles], World(), "small", tmp_path)
        return run_queue.run(job, Ui() if cycles == 4 else Killer())

    conditions = {n: load(registry(n)).swept("steps")[0][1].condition for n in (10**6, 4)}
    run_queue = RunQueue(Processes(2), print)
    ends = dict(run_queue.carry_out(conditions, make))
    assert "killed; if memory ran out" in ends[10**6]
    assert ends[4].verdict == "COMPLETED"


def held_until_awaited(run, said, monkeypatch):
    """Hold a run as another job would, and end it when this one says that it waits."""
    lease = Lease(run)

    def say(line):
        said.append(line)
        if line.startswith("waiting for"):
            (run / "verdict.json").write_bytes(orjson.dumps({"verdict": "COMPLETED", "reason": ""}))
            lease.release()

    monkeypatch.setattr(screen, "say", say)
    monkeypatch.setattr("flame.cli.screens.confirmation.say", say)


@pytest.mark.slow
def test_runs_of_another_sweep_are_not_repeated(registry, tmp_path, said, monkeypatch):
    file, runs = registry(4), tmp_path / "runs"
    theirs = make_directory(runs, "small", load(file).swept("steps")[0][1].condition, World())
    held_until_awaited(theirs, said, monkeypatch)
    done = CliRunner().invoke(app, line(file, runs)[3:])
    counts = "4 simulations: 0 done, 0 to resume, 3 to start, 1 is being run by another process"
    assert counts in said
    assert (done.exit_code, verdicts(runs)) == (0, ["COMPLETED"] * 4)


def test_runs_that_another_sweep_starts_meanwhile_are_not_repeated(
    registry, tmp_path, said, monkeypatch
):
    arms = [PlannedRun(point, each) for point, each in load(registry(4)).swept("listed")]
    place = Endless()
    ended, going = (make_directory(tmp_path, "small", arm.condition, World()) for arm in arms)
    (ended / "verdict.json").write_bytes(orjson.dumps({"verdict": "COMPLETED", "reason": ""}))
    held_until_awaited(going, said, monkeypatch)
    make_arms(arms, tmp_path, place)
    assert (place.calls, [arm.done.path for arm in arms]) == ([], [ended, going])
    assert sum(row.endswith("): was made by another job") for row in said) == 2
    assert sum(f"is being made by process {os.getpid()} on" in row for row in said) == 1


def test_a_dry_run_starts_nothing(registry: Callable[[int], Path], tmp_path: Path) -> None:
    done = CliRunner().invoke(app, [*line(registry(4), tmp_path / "runs")[3:], "--dry-run"])
    assert (done.exit_code, (tmp_path / "runs").exists()) == (0, False)
    assert "4 simulations: 0 done, 0 to resume, 4 to start" in done.output


@pytest.mark.parametrize(
    ("block", "names"),
    [
        ("{grid: {buffer_size: [1]}}", ["`sweeps.bad.run_set`"]),
        ("{run_set: small}", ["`sweeps.bad`"]),
        (
            "{run_set: small, grid: {buffer_size: [1]}, list: [{buffer_size: 1}]}",
            ["`grid`", "`list`"],
        ),
        ("{run_set: small, grid: {buffer_size: 1}}", ["`sweeps.bad.grid.buffer_size`"]),
        ("{run_set: small, grid: {}}", ["`sweeps.bad.grid`"]),
        ("{run_set: small, list: []}", ["`sweeps.bad.list`"]),
        ("{run_set: small, grid: {buffer_size: [1, 1]}}", ["`buffer_size=1`"]),
        ("{run_set: smal, grid: {buffer_size: [1]}}", ["`smal`", "`small`"]),
        ("{run_set: small, grid: {gaol: [1]}}", ["`gaol`", "sweeps.bad"]),
        ("{run_set: small, grid: {seed: [1]}}", ["`seed`"]),
        ("{run_set: small, grids: {buffer_size: [1]}}", ["`grids`", "`grid`"]),
        (
            "{run_set: small, grid: {limits.grace_s: [10, 20]}}",
            ["`limits.grace_s=10`", "`limits.grace_s=20`"],
        ),
        (
            "{run_set: small, list: [{buffer_size: 1}, {buffer_size: 1, clients: 6}]}",
            ["`buffer_size=1`", "`buffer_size=1 clients=6`"],
        ),
        ("{run_set: small, seeds: [1, 1], grid: {buffer_size: [1]}}", ["seeds", "`1`"]),
    ],
)
def test_an_invalid_sweep_is_refused(block: str, names: list[str], tmp_path: Path) -> None:
    text = REGISTRY.replace("CYCLES", "4") + f"  bad: {block}\n"
    assert_refused(
        lambda: Experiments(tmp_path / "experiments.yaml", read_yaml(text, "it")).swept("bad"),
        *names,
    )


def test_a_failed_run_is_reported_and_sets_the_exit_code(
    registry: Callable[[int], Path], tmp_path: Path
) -> None:
    file, runs = registry(4), tmp_path / "runs"
    file.write_text(
        "baselines: {one: {method: {type: fedprox, steps: 20}}}\n"
        "run_sets: {small: {task: toy, stop: {cycles: 4}, baselines: [one], seeds: [1]}}\n"
        "sweeps: {wild: {run_set: small, grid: {method.mu: [0.1, 1.0e+38]}}}\n"
    )
    for number in (1, 2):
        done = CliRunner().invoke(
            app, ["sweep", "wild", "--experiments", str(file), "--runs", str(runs)]
        )
        assert done.exit_code == 1, done.stderr
        assert "1 DIVERGED" in done.stdout
        assert len(verdicts(runs)) == 2
        said = re.findall(r"one, method.mu=(\S+), seed 1 \(\d of 2\): (\w+:?)", done.stderr)
        assert sorted(said) == [("0.1", "COMPLETED"), ("1e+38", "DIVERGED:")] * (number == 1)
