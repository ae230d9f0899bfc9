"""Whatever is edited and whenever, a result is that of the code and data that it is stored under.

The reference for each edit is a clean run of the project before it, and one after it.
"""

import importlib
import os
import shutil
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

import flame as library
from flame.launch.repeat import judge
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.study.run_queue import RunQueue
from flame.user_code import stored_code
from flame.user_code.module_search import read_modules
from tests.user_code.conftest import SETTINGS, edit, forget_modules, model_of

EDITS = {
    "task": ("task.py", "net(8)", "net(9)"),
    "imported module": ("models.py", "ReLU", "Tanh"),
    "late import": ("parts/rates.py", "0.3", "0.6"),
    "comment": ("models.py", "def net(width):", 'def net(\n    width,  # why\n):\n    """Doc."""'),
    "data": ("data.txt", "1", "2"),
}


@pytest.fixture
def sections():
    run_set = SETTINGS | {"task": "task:Mine", "baselines": ["late"], "seeds": [1]}
    return {
        "baselines": {"late": {"method": "method:Late"}},
        "run_sets": {"mine": run_set},
        "sweeps": {"both": {"run_set": "mine", "seeds": [1, 2], "grid": {"buffer_size": [2]}}},
    }


def simulate(seed=1, runs="runs", task="task:Mine"):
    condition = library.Condition(task=task, method="method:Late", seed=seed, **SETTINGS)
    return library.run(condition, runs=runs).path


def said(result):
    return " ".join(result.output.split())


def before_a_resume(flame, change, kind):
    os.environ["INTERRUPT"] = "1"
    flame("run", "mine", "--pool", "0", "--checkpoint", "1")
    [run] = Path("runs").iterdir()
    assert RunDir(run).verdict.verdict == "INTERRUPTED"
    change()
    forget_modules(Path.cwd())
    resumed = flame("resume", str(run))
    assert resumed.exit_code == (2 if kind == "data" else 0), resumed.output
    if kind != "comment":
        assert ("other data" if kind == "data" else EDITS[kind][0]) in said(resumed)
    return [] if kind == "data" else ["before"]


def during_a_sweep(flame, change, kind):
    changes, make_run = [change], RunQueue.run

    def and_then_change(crew, job, ui):
        end = make_run(crew, job, ui)
        while changes:
            changes.pop()()
        return end

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RunQueue, "run", and_then_change)
        assert flame("sweep", "both", "--jobs", "1").exit_code == 0
    again = said(flame("sweep", "both", "--dry-run"))
    assert f"{ {'comment': 2, 'data': 1}.get(kind, 0) } done" in again
    if kind != "comment":
        assert ("other data" if kind == "data" else EDITS[kind][0]) in again
    return ["before", "after" if kind == "data" else "before"]


def between_seeds(flame, change, kind):
    simulate(seed=1)
    change()
    forget_modules(Path.cwd())
    simulate(seed=2)
    table = library.open_runs("runs").table()
    assert table.frame.height == (1 if kind in ("comment", "data") else 2)
    assert table.frame["seeds"][0] == (2 if kind == "comment" else 1)
    if kind != "comment":
        assert ("other data" if kind == "data" else EDITS[kind][0]) in str(table)
    return ["before", "after"]


def under_a_live_kernel(flame, change, kind):
    old_class = importlib.import_module("task").Mine
    condition = library.Condition(task=old_class(), method="method:Late", **SETTINGS)
    change()
    simulate()
    simulate(task=old_class())
    is_same_code = kind in ("comment", "data")
    with nullcontext() if is_same_code else pytest.warns(match="you have edited"):
        library.run(condition)
    return ["after", "after", "after" if kind == "data" else "before"]


def label_of(path):
    """Return what a run says that it ran, without its baseline's name, and its model."""
    condition = RunDir(path).condition
    sources = (condition.task.source, condition.method.source)
    return sources, origin_of(RunDir(path)).data, model_of(path)


REFERENCES = {}


def reference(edited, seed):
    """Return the label of a run of the project's files as they are, by a process new to them."""
    if (edited, seed) not in REFERENCES:
        forget_modules(Path.cwd())
        REFERENCES[edited, seed] = label_of(simulate(seed, "clean"))
    return REFERENCES[edited, seed]


@pytest.mark.slow
@pytest.mark.parametrize("kind", EDITS)
@pytest.mark.parametrize(
    "moment", [before_a_resume, during_a_sweep, between_seeds, under_a_live_kernel]
)
def test_a_result_is_what_its_label_says(project, flame, moment, kind):
    expected = {("before", seed): reference(None, seed) for seed in (1, 2)}
    forget_modules(project)
    versions = moment(flame, lambda: edit(*EDITS[kind]), kind)
    expected |= {("after", seed): reference(kind, seed) for seed in (1, 2)}
    (*label, model), (*edited_label, edited_model) = expected["before", 1], expected["after", 1]
    assert (label == edited_label) == (model == edited_model) == (kind == "comment")
    whole = [run for run in sorted(Path("runs").iterdir()) if RunDir(run).verdict.commits == 5]
    for run, version in zip(whole, versions, strict=True):
        assert label_of(run) == expected[version, RunDir(run).condition.seed]


@pytest.mark.slow
def test_a_module_that_the_user_has_reloaded_alone_is_not_mixed_with_its_old_parts(project):
    simulate()
    edit(*EDITS["imported module"])
    models = importlib.reload(sys.modules["models"])  # `task` still has the old `net`
    after = label_of(simulate())
    assert sys.modules["models"] is models
    assert after == reference("imported module", 1)


@pytest.mark.slow
def test_old_bytecode_of_a_file_with_the_same_size_and_second_is_not_run(project, monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    os.utime("models.py", (1000.1, 1000.1))
    os.utime(importlib.import_module("models").__cached__, (1000.2, 1000.2))
    edit(*EDITS["imported module"])
    os.utime("models.py", (1000.9, 1000.9))
    del sys.modules["models"]
    assert "ReLU" in str(importlib.import_module("models").net(1)), "Python takes the old one"
    assert label_of(simulate()) == reference("imported module", 1)


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("import numpy, flame, os", []),
        ("from nets import a", ["nets", "nets.a"]),
        ("def f():\n    import nets.b", ["nets", "nets.a", "nets.b"]),
        ("import_module('nets.a')", ["nets", "nets.a"]),
        ("import_module(f'nets.{name}')", ["nets", "nets.a", "nets.b"]),
        (
            "import_module(name)",
            ["method", "models", "nets", "nets.a", "nets.b", "parts.rates", "task"],
        ),
    ],
)
def test_imports_are_found_without_executing_them(project, line, found):
    Path("nets").mkdir()
    for file, text in {"__init__": "1 / 0", "a": "", "b": "from . import a"}.items():
        Path(f"nets/{file}.py").write_text(text)
    Path("first.py").write_text(line)
    importlib.invalidate_caches()
    assert [*read_modules(["first"])] == ["first", *found]


@pytest.mark.slow
def test_a_plug_in_that_only_a_change_names_counts_and_is_kept(project):
    text = "from flame.policies.server_opt import Sgd\nclass Own(Sgd):\n    lr: float = 0.5\n"
    Path("later.py").write_text(text)
    changes = [{"cycle": 1, "set": {"server_opt": "later:Own"}}]
    settings = {"changes": changes, "commit": ["agg_goal"], "stop": {"cycles": 2}}
    first = library.run(library.Condition(**settings)).path
    edit("later.py", "0.5", "0.25")
    second = library.run(library.Condition(**settings)).path
    assert RunDir(first).run_fp != RunDir(second).run_fp
    assert (first / "code" / "later.py").read_text() == text


@pytest.fixture
def colleague(project, monkeypatch):
    """Return a run in another user's empty project. Importing its task leaves a file `ran`."""
    edit("task.py", "import flame", "import flame\nPath('ran').touch()")
    run = simulate()
    copy = Path(shutil.copytree(run, project / "empty" / "runs" / run.name))
    for file in ("task.py", "models.py", "method.py", "parts/rates.py"):
        Path(file).unlink()
    Path("data.txt").rename("empty/data.txt")
    forget_modules(project)
    monkeypatch.setattr(stored_code, "state_folder", lambda: project / "their state")
    stored_code._TRUSTED.clear()
    return copy


def test_a_repeat_with_other_models_gives_both_losses(tmp_path):
    conditions = (library.Condition(baseline="fedavg", seed=n, stop={"rounds": 2}) for n in (1, 2))
    runs = [library.run(condition, runs=tmp_path) for condition in conditions]
    then, now = (run.curve()["loss"][-1] for run in runs)
    is_equal, sentence = judge(*(RunDir(run.path) for run in runs))
    assert not is_equal
    assert sentence.endswith(f"The last loss was {then:.9g}, and is {now:.9g}")


def test_a_copied_run_repeats_to_the_same_bits_but_only_on_request(colleague, flame, monkeypatch):
    monkeypatch.chdir(colleague.parents[1])
    for command in ("repeat", "replay", "resume"):
        refused = flame(command, str(colleague))
        assert (refused.exit_code, "--trust-code" in refused.output) == (2, True), refused.output
    assert not Path("ran").exists()
    repeated = flame("repeat", str(colleague), "--trust-code")
    assert (repeated.exit_code, "bit for bit" in said(repeated)) == (0, True), repeated.output
    assert label_of(max(Path("runs").iterdir())) == label_of(colleague)
    assert flame("replay", str(colleague)).exit_code == 0
    Path("data.txt").write_text("2")
    assert "other data" in said(flame("repeat", str(colleague)))


@pytest.mark.slow
def test_looking_executes_nothing_even_if_it_is_trusted(colleague, flame, monkeypatch):
    monkeypatch.chdir(colleague.parents[1])
    RunDir(colleague).trust_code()
    for command in ("runs", "table", "check RUN", "export csv RUN --out out", "diff RUN RUN"):
        looked = flame(*command.replace("RUN", str(colleague)).split())
        assert (looked.exit_code, Path("ran").exists()) == (0, False), looked.output


@pytest.mark.slow
def test_a_changed_copy_is_not_run(project, flame):
    run = simulate()
    edit(run / "code" / "models.py", "ReLU", "Tanh")
    refused = flame("repeat", str(run), "--trust-code")
    assert (refused.exit_code, "models.py` was edited" in said(refused)) == (2, True)


@pytest.mark.warns("has changed `outer.RATE`")
def test_a_package_is_edited_whose_subfolder_has_no_init(tmp_path, monkeypatch):
    (tmp_path / "outer" / "inner").mkdir(parents=True)
    (tmp_path / "outer" / "__init__.py").write_text("RATE = 0.25\n")
    (tmp_path / "outer" / "inner" / "mine.py").write_text(
        "import flame, outer\nclass Mine(flame.FedAvg):\n    lr: float = outer.RATE\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    try:
        assert library.Condition(method="outer.inner.mine:Mine", **SETTINGS).method.lr == 0.25
        edit("outer/__init__.py", "0.25", "0.5")
        assert library.Condition(method="outer.inner.mine:Mine", **SETTINGS).method.lr == 0.5
        assert sys.modules["outer"].inner.mine.Mine().lr == 0.5
    finally:
        sys.modules.pop("outer.inner", None)
        forget_modules(tmp_path)
