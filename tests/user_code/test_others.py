"""Code and files that a run names, but that aren't what they were, or aren't this user's."""

import json
import os
import shutil
import sys
from pathlib import Path

import pytest

import flame as library
from flame.launch.run import resume
from flame.store.rundir import RunDir, RunDirError
from flame.user_code import stored_code
from flame.user_code.value_digests import ValueDigest
from tests.launch.interrupted import cut_short
from tests.user_code.conftest import SETTINGS, forget_modules, model_of

TOY = SETTINGS | {"task": "toy"}
LOUD = "import flame, pathlib\npathlib.Path('ran').touch()\nclass Loud(flame.FedAvg): ...\n"
FACTORY = """
import flame

def make(rates):
    class Mine(flame.FedAvg):
        def work(self, task, given):
            return flame.FedAvg.work(self.model_copy(update={"lr": rates[0]}), task, given)
    return Mine
"""


def simulate(world="sim", resume=False, **more):
    condition = library.Condition(**TOY | {"method": library.FedAvg()} | more)
    return library.run(condition, world, resume=resume).path.absolute()


def said(result):
    return " ".join(result.output.split())


@pytest.fixture
def by_path(project, flame, monkeypatch):
    """Return a run that names its plug-in by a whole path, as seen from another user's project."""
    Path("alice").mkdir()
    Path("alice/loud.py").write_text(LOUD)
    run = simulate(method=f"{project.as_posix()}/alice/loud.py:Loud")
    forget_modules(project)
    sys.path.remove(str(project / "alice"))
    (project / "bob").mkdir()
    monkeypatch.chdir(project / "bob")
    monkeypatch.setattr(stored_code, "state_folder", lambda: project / "their state")
    stored_code._TRUSTED.clear()
    return run


def as_released(run):
    shutil.rmtree(run / "code")
    for file in ("origin.json", "checksums.json"):
        (run / file).unlink()


def test_a_file_in_another_project_is_executed_only_on_request(by_path, flame):
    assert flame("check", str(by_path)).exit_code == 0
    assert "--trust-code" in said(flame("replay", str(by_path)))
    assert not Path("ran").exists()
    assert flame("replay", str(by_path), "--trust-code").exit_code == 0
    assert Path("ran").exists()
    RunDir(by_path).check_code_at_hand()


def test_looking_at_an_old_run_does_not_execute_another_users_file(by_path, monkeypatch):
    as_released(by_path)
    RunDir(by_path).check_code_at_hand()
    another = by_path.stat().st_uid + 1
    monkeypatch.setattr(os, "getuid", lambda: another, raising=False)
    with pytest.raises(RunDirError, match="another user's code"):
        RunDir(by_path).check_code_at_hand()


def test_a_file_that_came_with_a_run_is_not_the_projects(by_path, project):
    as_released(by_path)
    copy = Path(shutil.copytree(by_path, Path("runs", by_path.name)))
    (copy / "loud.py").write_text(LOUD)
    text = (copy / "condition.json").read_text()
    (copy / "condition.json").write_text(
        text.replace(f"{project.as_posix()}/alice", copy.as_posix())
    )
    with pytest.raises(RunDirError, match="in the folder of a run"):
        _ = RunDir(copy).runnable
    assert not Path("ran").exists()


@pytest.mark.slow
def test_the_classes_of_a_factory_are_told_apart(project):
    Path("factory.py").write_text(FACTORY)
    from factory import make

    slow, fast, again = (simulate("sim", True, method=make([lr])()) for lr in (0.01, 0.5, 0.01))
    assert RunDir(slow).run_fp != RunDir(fast).run_fp
    assert model_of(slow) != model_of(fast)
    assert again == slow


MAKER = """
import flame
from task import Mine, net

def make(width, scale):
    class Wide(Mine):
        def model(self):
            return net(width)

    class Scaled(flame.Algorithm):
        def combine(self, server, replies):
            for name, change in server.mean_change(replies).items():
                server.weights[name] += scale * change

    return {"task": Wide(), "method": Scaled()}
"""


@pytest.fixture
def made_in_a_function(project):
    Path("maker.py").write_text(MAKER)
    from maker import make

    return library.Condition(**SETTINGS | make(4, 0.5))


@pytest.mark.slow
def test_classes_in_a_function_of_a_module_are_resumed_and_run_again(made_in_a_function, project):
    condition, world = made_in_a_function, library.World(checkpoint=1)
    whole = library.run(condition, world)
    resumed = resume(cut_short(condition, world, project / "cut", 12), condition, world)
    assert model_of(resumed.path) == model_of(whole.path)
    forget_modules(project)
    assert model_of(library.run(RunDir(whole.path).runnable).path) == model_of(whole.path)


@pytest.mark.slow
@pytest.mark.real
def test_classes_in_a_function_of_a_module_run_for_real(made_in_a_function):
    assert library.pair(made_in_a_function, workers=1, wait=False).verdict == "EQUAL"


def test_an_attribute_of_a_function_in_a_cell_counts(kernel):
    execute = kernel()
    main = execute("def rate(): return rate.value\nclass Mine:\n    def lr(self): return rate()")
    digests = {ValueDigest(execute(f"rate.value = {value}").Mine).digest for value in (1, 2)}
    assert (len(digests), main.rate()) == (2, 2)


@pytest.mark.slow_except("blobs1")
@pytest.mark.parametrize("blobs", [{}, {"blobs": 0}])
def test_a_run_is_not_extended_with_other_devices(project, flame, blobs):
    Path("delays.json").write_text(json.dumps([1.0, 2.0]))
    run = simulate(library.World(**blobs), delays={"registry": "delays.json"})
    Path("delays.json").write_text(json.dumps([1.0, 30.0]))
    refused = flame("resume", str(run), "--set", "stop.rounds=8")
    assert (refused.exit_code, "`delays.json` is missing, or has" in said(refused)) == (2, True)
    Path("delays.json").write_text(json.dumps([1.0, 2.0]))
    assert flame("resume", str(run), "--set", "stop.rounds=8").exit_code == 0


@pytest.mark.slow
def test_a_simulation_resumes_with_the_devices_that_it_had(project, flame, monkeypatch):
    Path("delays.json").write_text(json.dumps([1.0, 2.0]))
    settings = {"method": "method:Late", "delays": {"registry": "delays.json"}}
    whole = RunDir(simulate(**settings)).verdict
    monkeypatch.setenv("INTERRUPT", "1")
    run = simulate(library.World(checkpoint=1), **settings)
    assert RunDir(run).verdict.verdict == "INTERRUPTED"
    Path("delays.json").write_text(json.dumps([1.0, 30.0]))
    assert flame("resume", str(run)).exit_code == 0
    assert RunDir(run).verdict.virtual_s == whole.virtual_s


@pytest.mark.slow
def test_a_fork_needs_its_parents_data_and_stays_a_fork_when_extended(project, flame):
    parent, data = simulate(task="task:Mine"), Path("data.txt").read_text()
    fork = ["resume", str(parent), "--fork-at", "2", "--set", "server_opt.lr=0.5"]
    Path("data.txt").write_text("2")
    assert "can't be forked: it had other data" in said(flame(*fork))
    Path("data.txt").write_text(data)
    assert flame(*fork).exit_code == 0
    assert flame("resume", str(max(Path("runs").iterdir())), "--set=stop.rounds=7").exit_code == 0
    longer = RunDir(max(Path("runs").iterdir()))
    assert (longer.verdict.commits, longer.parent.run) == (7, parent.name)


@pytest.mark.slow
def test_the_path_of_a_plug_in_may_have_the_colon_of_a_drive(project):
    folder = project if project.drive else project / "C:"
    folder.mkdir(exist_ok=True)
    (folder / "loud.py").write_text(LOUD)
    run = RunDir(simulate(method=f"{folder}/loud.py:Loud"))
    assert type(run.runnable.method).__name__ == "Loud"
