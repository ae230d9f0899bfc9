"""A Ray cluster of this host gives the same bits, also after it has lost a process."""

import os
import re
import signal
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from socket import gethostname
from tempfile import TemporaryDirectory
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from flame import experiment, open_runs
from flame.cli import app
from flame.config.condition import Condition
from flame.config.world import World
from flame.core.computations import Combine, Evaluate, Request, Result, Work
from flame.errors import ConfigError
from flame.launch.preflight import preparation
from flame.launch.progress_ui import Ui
from flame.launch.resumption.reuse_decision import decide
from flame.launch.resumption.run_request import RunRequest
from flame.launch.run import RunJob, run
from flame.runtime.compute import ray_executor
from flame.runtime.compute.executor_lookup import executor_class
from flame.runtime.compute.executors import Inline
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.ray_executor import Ray, check_fit, connect
from flame.runtime.storage import file_authentication
from flame.runtime.storage.checkpoint import Checkpoint, NoCheckpoint
from flame.runtime.storage.run_files import describe_host
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.study import ray_sweep, run_transfer, study
from flame.study.ray_sweep import Cluster
from flame.study.run_queue import QueuedRun, RunQueue
from flame.telemetry.checksums import forget_checksums
from flame.user_code.inputs.record import read_record
from tests.methods.algorithm import small
from tests.methods.algorithm.own import Everything
from tests.methods.algorithm.small import digests
from tests.pairs.support import Harm
from tests.refusals import assert_refused
from tests.stage import condition, numbers
from tests.user_code.conftest import kernel, project  # noqa: F401

pytestmark = pytest.mark.slow


class DiesOnce(Learner):
    """A learner whose process dies at its first task. mark: is written when that has happened."""

    def __init__(self, of: Condition, mark: Path) -> None:
        vars(self).update(vars(open_learner(of)), _mark=mark)

    def run(self, request: Request) -> Result:
        if not self._mark.exists():
            self._mark.touch()
            os._exit(1)
        return super().run(request)


@pytest.fixture(scope="module")
def ray() -> Iterator[Any]:
    """Return the module `ray`, connected to a cluster of one host."""
    with pytest.MonkeyPatch.context() as patch, TemporaryDirectory() as folder:
        # Without this file Ray asks the metadata services of clouds, even if it reports nothing.
        Path(folder, "ray_bootstrap_config.yaml").write_text("{}")
        patch.setenv("HOME", folder)
        patch.setenv("RAY_AUTH_TOKEN", "0" * 64)
        patch.setenv("RAY_TMPDIR", folder)
        patch.setenv("RAY_ADDRESS", "local")
        patch.setenv("RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER", "0")  # keeps it on the loopback
        pytest.importorskip("ray", reason="needs `pip install 'ray[client]'`")
        ray = connect("ray")
        yield ray
        ray.shutdown()


def test_a_lost_process_changes_no_bit(ray: Any, tmp_path: Path) -> None:
    of, theta = condition(clients=2, buffer_size=1), {"theta": numbers(0.0, 0.0)}
    tasks: list[Request] = [Work(f"t{seed % 2}", 0, 0, seed, theta) for seed in range(9)]
    tasks.append(Evaluate(0, {"theta": numbers(0.0, 1.0)}))
    inline, executor = Inline(open_learner(of)), Ray(partial(DiesOnce, of, tmp_path / "mark"), ray)
    tickets = [executor.submit(task) for task in tasks]
    for task, ticket in reversed([*zip(tasks, tickets, strict=True)]):
        assert ticket.wait().result == inline.submit(task).wait().result
    assert (tmp_path / "mark").exists()
    assert executor.counts() == {"tasks": len(tasks)}


def test_work_that_may_be_cancelled_is_sent_only_when_a_core_is_free(ray: Any) -> None:
    executor = Ray(partial(open_learner, condition(clients=2, buffer_size=1)), ray)
    executor.may_cancel, executor._slots = True, 1
    tickets = [executor.submit(Work("t0", 0, 0, n, {"theta": numbers(0.0, 0.0)})) for n in range(9)]
    for due, ticket in enumerate(reversed(tickets)):
        ticket.due = due
    assert tickets[-1].wait().result is not None
    assert all(ticket.withdraw() for ticket in tickets[1:-1])
    assert tickets[0].wait().result is not None
    assert [ticket.future.done() for ticket in tickets] == [True, *[False] * 7, True]


def on_cluster(of: Condition, runs: Path, ui: Ui | None = None) -> Any:
    crew = RunQueue(Cluster("ray", memory=1 << 20), print)
    decision = decide(RunRequest(of, World(), "small", runs))
    job = QueuedRun(
        of, World(), "small", runs, decision=decision if decision.action == "resume" else None
    )
    [(_, end)] = crew.carry_out([job], partial(crew.run, ui=ui or Ui()))
    return end


def test_the_runs_of_a_sweep_come_back_from_the_cluster(
    ray: Any, flame: Any, sections: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(study, "memory_of_run", lambda machine: 1 << 20)
    sections["sweeps"] = {
        "it": {"run_set": "small", "only": ["plain"], "grid": {"buffer_size": [1, 2]}}
    }
    done = flame("sweep", "it", "--executor", "ray")
    assert (done.exit_code, "hosts differ" in done.output) == (0, False), done.output
    first, second = sorted((tmp_path / "runs").iterdir())
    for away in (first, second):
        assert model_of(away) == model_of(run(RunDir(away).condition, runs=tmp_path / "here").path)
    forget_checksums(second)
    origin = origin_of(RunDir(second))
    replace(origin, hosts=[origin.hosts[0] | {"numpy": "0.1"}]).write(second)
    assert "the hosts differ (numpy" in flame("sweep", "it", "--executor", "ray").output


def test_a_sweep_leaves_out_the_runs_of_a_host_with_other_inputs(
    ray: Any, tmp_path: Path, flame: Any, sections: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    origin_here = preparation.origin_here
    monkeypatch.setattr(
        preparation, "origin_here", lambda own: replace(origin_here(own), init="other")
    )
    monkeypatch.setattr(study, "memory_of_run", lambda machine: 1 << 20)
    sections["sweeps"] = {
        "it": {"run_set": "small", "only": ["plain"], "grid": {"buffer_size": [1]}}
    }
    done = flame("sweep", "it", "--executor", "ray")
    assert (done.exit_code, "is left out" in done.output) == (1, True), done.output
    assert "COMPLETED" not in done.output.split("is left out")[1]
    assert "a host of Ray had other data" in str(open_runs(tmp_path / "runs").table().notes)


METHOD = """
import os, pathlib, time
import flame

class Own(flame.LocalSgd):
    folder: str

    def work(self, task, given):
        folder = pathlib.Path(self.folder)
        if given.version:
            from {name}_parts.rates import RATE
            self = self.model_copy(update={{"lr": RATE}})
        if given.version == 3 and (folder / "die").exists():
            (folder / "die").unlink()
            (folder / "died").write_text(str(time.time()))
            os._exit(1)
        return flame.LocalSgd.work(self, task, given)
"""


@pytest.fixture
def own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Condition:
    """Return a condition whose modules the cluster can't import. One is imported late."""
    name = f"own_{tmp_path.name}"
    (tmp_path / f"{name}.py").write_text(METHOD.format(name=name))
    (parts := tmp_path / f"{name}_parts").mkdir()
    (parts / "rates.py").write_text("from .values import RATE")
    (parts / "values.py").write_text("RATE = 0.03")
    monkeypatch.syspath_prepend(tmp_path)
    method = {"type": f"{name}:Own", "folder": str(tmp_path)}
    return Condition(task="toy", method=method, stop={"rounds": 5})


def model_of(path: Path) -> bytes:
    return (path / "model.safetensors").read_bytes()


def test_modules_travel_as_they_were(ray: Any, own: Condition, tmp_path: Path) -> None:
    away = partial(run, own, World(executor="ray"), runs=tmp_path)
    assert model_of(away().path) == model_of(run(own, runs=tmp_path).path)
    [file] = tmp_path.glob("*.py")
    (tmp_path / f"{file.stem}_parts" / "values.py").write_text("RATE = 0.5")
    with pytest.warns(UserWarning, match="its own copy"):
        assert model_of(away().path) == model_of(min(tmp_path.glob("2*")))


def test_an_algorithm_gives_the_same_bits_on_ray_and_combines_here(
    ray: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent, submit = [], Ray.submit
    monkeypatch.setattr(Ray, "submit", lambda self, task: sent.append(task) or submit(self, task))
    of = small.condition(Everything(), 2)
    here, away = (run(of, World(executor=name), runs=tmp_path) for name in (None, "ray"))
    assert away.verdict == "COMPLETED", away.reason
    assert digests(away) == digests(here)
    assert sent
    assert not any(isinstance(task, Combine) for task in sent)


@pytest.mark.parametrize("differs", [False, True])
@pytest.mark.warns("the first 3 of 4 train")
def test_a_host_of_another_kind_is_recorded_and_named(
    ray: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, differs: bool
) -> None:
    there = describe_host("cpu")
    here = there | {"numpy": "0.1"} if differs else there
    monkeypatch.setattr("flame.launch.preflight.preparation.describe_host", lambda device: here)
    ui, of = Harm(tmp_path, 99, print), condition(clients=4, buffer_size=2, stop={"cycles": 2})
    away = RunJob(of, World(executor="ray"), runs=tmp_path).make(ui)
    assert origin_of(RunDir(away.path)).hosts == [there] * differs + [here]
    assert [f"numpy {there['numpy']} against 0.1" in note for note in ui.notes] == [True] * differs


def test_a_host_with_other_data_is_refused(ray: Any) -> None:
    executor = Ray(partial(open_learner, condition(clients=2, buffer_size=1)), ray)
    executor.data = "other"
    error = executor.submit(Work("t0", 0, 0, 0, {})).wait().error
    assert error.startswith(f"on {gethostname()}: ")
    assert "other data" in error


def test_a_lost_simulation_resumes_from_its_copy(
    ray: Any, own: Condition, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ray_sweep, "BACKUP_S", 0.0)
    (tmp_path / "die").touch()
    ui = Harm(tmp_path, 0, print)
    assert on_cluster(own, tmp_path / "away", ui).verdict == "COMPLETED"
    moved, resumed = ui.notes
    assert moved == "moved from a lost process"
    assert resumed.endswith("is resumed, because it was cut short")
    [away] = (tmp_path / "away").iterdir()
    began = datetime.strptime(away.name.partition("_")[0], "%Y%m%dT%H%M%S%f%z")
    assert began.timestamp() < float((tmp_path / "died").read_text())
    assert model_of(away) == model_of(run(own, runs=tmp_path).path)


def test_an_interrupted_simulation_comes_back(
    ray: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(name: str, world: str) -> None:
        os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(ui := Ui(), "started", interrupt)
    endless = Condition(task="toy", method="local_sgd", stop={"rounds": 10**7})
    assert on_cluster(endless, tmp_path, ui).verdict == "INTERRUPTED"
    [back] = tmp_path.iterdir()
    Checkpoint.read(back)


def test_what_no_host_has_is_refused(ray: Any) -> None:
    assert_refused(lambda: executor_class("ray", 999), "999 GPU", "--gpus")
    assert_refused(lambda: Cluster("ray", 10**15), "1000000.0 GB", "ray start")


def test_one_living_host_must_have_everything() -> None:
    hosts = [({"CPU": 4, "GPU": 1}, True), ({"GPU": 2}, True), ({"CPU": 1, "GPU": 2}, False)]
    ray = SimpleNamespace(nodes=lambda: [{"Resources": a, "Alive": b} for a, b in hosts])
    check_fit(ray, gpus=0.25, cpus=4)
    assert_refused(lambda: check_fit(ray, cpus=5), "needs 5 CPU", "ray start")
    assert_refused(lambda: check_fit(ray, gpus=2), "4 CPU and 1 GPU", "--gpus")
    assert_refused(lambda: check_fit(ray, gpus=1.5), "1.5 GPUs", "integer")


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_run_moves_in_parts_and_only_a_trusted_checkpoint_is_signed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_changed: bool
) -> None:
    here = run(
        condition(clients=4, buffer_size=2, select="random", stop={"cycles": 4}), runs=tmp_path
    ).path
    with (here / "checkpoint").open("ab") as file:
        file.write(b" " * is_changed)
    monkeypatch.setattr(run_transfer, "PART_BYTES", 1000)
    parts = [*run_transfer.parts_of(here)]
    monkeypatch.setattr(file_authentication, "_key", lambda: bytes(32))
    arrival = run_transfer.ReceivedRun(tmp_path / "there")
    for part in parts:
        assert sum(len(each.data or b"") for each in part) < 2000
        arrival.add(part)
    arrival.close()
    there = arrival.path
    for each in here.rglob("*.*"):
        assert (there / each.relative_to(here)).read_bytes() == each.read_bytes()
    with pytest.raises(NoCheckpoint, match="was changed") if is_changed else nullcontext():
        Checkpoint.read(there)


def test_without_ray_the_remedy_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "ray", None)
    assert_refused(lambda: connect("ray://head"), "`executor: ray://head`", "ray[client]")


class Flaky(ModuleType):
    """A Ray whose server loses the first `bad` processes that it starts for a client."""

    def __init__(self, bad: int, answer: str = "Starting Ray client server failed.") -> None:
        super().__init__("ray")
        self.bad, self.answer, self.calls = bad, answer, 0

    def is_initialized(self) -> bool:
        return False

    def init(self, address: str | None, **options: Any) -> None:
        self.calls += 1
        if self.calls <= self.bad:
            raise ConnectionError(self.answer)


def test_a_client_connects_again_if_its_process_there_has_died(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for bad, answer, calls in ((2, "Starting Ray client server failed.", 3), (1, "timeout", 1)):
        ray = Flaky(bad, answer)
        monkeypatch.setitem(sys.modules, "ray", ray)
        with nullcontext() if calls > bad else pytest.raises(ConfigError, match="doesn't answer"):
            connect("ray://head")
        assert ray.calls == calls


PARSES = """
import argparse, numpy as np
parser = argparse.ArgumentParser()
parser.add_argument("--decay", type=float, required=True)
args, MASK = parser.parse_args(), np.ones(4096)
"""
DECAYS = """
import flame, numpy as np, parses
PRIOR = np.arange(640_000.0)
class Mine(flame.LocalSgd):
    def correct_gradient(self, gradient, x, given):
        return gradient * parses.MASK[0] + parses.args.decay * PRIOR[1] * x
"""


def test_a_script_reaches_the_cluster_or_its_lost_value_is_named(ray, kernel, monkeypatch):  # noqa: F811
    Path("parses.py").write_text(PARSES)
    monkeypatch.setattr(sys, "argv", ["main.py", "--decay", "0.5"])
    main = kernel()(DECAYS)
    of = Condition(method=main.Mine(), clients=2, buffer_size=2, stop={"rounds": 1})
    here = run(of)
    sending = ray_executor.caller

    def without_shared_folder(*arguments):
        sent = sending(*arguments)
        assert sent.arrays
        for file in sent.arrays:
            Path(file).unlink()
        return sent

    monkeypatch.setattr(ray_executor, "caller", without_shared_folder)
    assert digests(run(of, World(executor="ray"))) == digests(here)
    main.parses.MASK[0] = 0
    assert "`parses.MASK` can't be given" in run(of, World(executor="ray")).reason


def test_an_experiments_new_runs_go_away_whole_and_a_shorter_one_is_extended(ray, tmp_path):
    def runs(folder, seeds, rounds, **world):
        settings = {"stop": {"rounds": rounds}, "runs": tmp_path / folder, "world": World(**world)}
        return experiment(["fedavg"], seeds=seeds, clients=2, **settings).paths

    runs("away", [1], 1)
    away = runs("away", [1, 2, 3], 2, executor="ray")
    assert [RunDir(path).world.executor for path in away] == ["ray", None, None]
    assert origin_of(RunDir(away[0])).extends
    assert [*map(model_of, away)] == [*map(model_of, runs("here", [1, 2, 3], 2, pool=0))]


def test_whole_runs_show_their_progress_and_their_scores(ray, tmp_path):
    def printed(*flags):
        line = "run local --only fedavg --seeds 1,2 --set stop.rounds=3 --yes"
        done = CliRunner().invoke(app, [*line.split(), "--runs", str(tmp_path), *flags])
        assert done.output.count("COMPLETED: 3 rounds") == 2, done.output
        return re.findall(r"COMPLETED +3 +(0\.\d+)", done.stdout)

    assert printed("--executor", "ray") == printed() != []


def test_a_host_gets_the_variables_that_the_source_names(ray, project, monkeypatch):  # noqa: F811
    Path("noisy.py").write_text(
        "import os, flame\nclass Noisy(flame.FedAvg):\n"
        "    def correct_gradient(self, gradient, x, given):\n"
        "        return gradient * float(os.environ.get('NOISE', 1))\n"
    )
    what = Condition(method="noisy:Noisy", stop={"rounds": 1})
    for noise in "23":
        monkeypatch.setenv("NOISE", noise)
        here, there = (run(what, World(executor=each)).path for each in (None, "ray"))
        assert model_of(here) == model_of(there)
        assert read_record(there).inputs == read_record(here).inputs != []


def test_what_a_host_reads_reaches_the_record_without_a_shared_folder(ray, project):  # noqa: F811
    Path("reading.py").write_text(
        "import flame, pathlib\nfrom flame.user_code.inputs.recorder import current_recorder\n"
        "class Reading(flame.FedAvg):\n"
        "    def correct_gradient(self, gradient, x, given):\n"
        "        if given.version == 2:\n"
        "            current_recorder().run = None\n"
        "            pathlib.Path('data.txt').read_text()\n"
        "        return gradient\n"
    )
    there = run(Condition(method="reading:Reading", stop={"rounds": 3}), World(executor="ray"))
    assert [each.name for each in read_record(there.path).inputs] == ["data.txt"]
