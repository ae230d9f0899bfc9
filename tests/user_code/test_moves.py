"""A study meets another project folder, home folder or disk, and rows of its earlier code."""

import errno
import linecache
import os
import sys
from importlib import import_module
from pathlib import Path

import pytest

import flame as library
from flame.errors import ConfigError
from flame.launch.repeat import judge
from flame.store import tuning_winners
from flame.store.run_differences import edits_of_user
from flame.store.rundir import RunDir
from flame.user_code import code_copy, stored_code
from tests.methods.personal_loops import simulate
from tests.user_code.conftest import SETTINGS, edit, forget_modules, model_of

SCALED = """
import errno, os, signal, flame
from pathlib import Path
ROOT, SCALE = Path.cwd(), 1
FILE = str(ROOT / "data.txt")

class Scaled(flame.FedAvg):
    def correct_gradient(self, gradient, x, given):
        if given.version == 2 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)
        if given.version == 2 and self.lr == 0.01 and os.environ.get("FULL"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        assert (ROOT / "data.txt").samefile(FILE)
        return +gradient * SCALE
"""


def go_on(module, **more):
    return library.run(library.Condition(method=module.Scaled(), **SETTINGS), resume=True, **more)


@pytest.fixture
def scaled(project, monkeypatch):
    monkeypatch.setenv("FLAME_CORES", "1")
    Path("scaled.py").write_text(SCALED)
    library.Condition(method="scaled:Scaled", **SETTINGS)
    return import_module("scaled")


def lose_home(project, monkeypatch):
    monkeypatch.setattr(stored_code, "state_folder", lambda: project / "new home")
    stored_code._TRUSTED.clear()


@pytest.mark.slow
@pytest.mark.parametrize("by", ["script", "command"])
def test_a_renamed_project_goes_on_with_its_run(project, kernel, monkeypatch, flame, by):
    whole = go_on(kernel()(SCALED)).path.absolute()
    Path("first").mkdir()
    Path("first/data.txt").touch()
    monkeypatch.chdir("first")
    monkeypatch.setenv("INTERRUPT", "1")
    cut = go_on(kernel()(SCALED))
    assert cut.verdict == "INTERRUPTED"
    monkeypatch.chdir(project)
    monkeypatch.chdir(Path("first").rename("second"))
    if by == "command":
        assert flame("resume", str(cut.path)).exit_code == 0
    assert go_on(kernel()(SCALED)).path == cut.path
    assert model_of(cut.path) == model_of(whole)


@pytest.mark.slow
def test_another_machine_names_the_value_that_it_lacks(scaled, project, monkeypatch, flame):
    scaled.SCALE = 3
    whole = go_on(scaled, runs="whole").path
    monkeypatch.setenv("INTERRUPT", "1")
    cut = go_on(scaled).path
    lose_home(project, monkeypatch)
    forget_modules(project)
    refused = flame("resume", str(cut))
    assert (refused.exit_code, "`scaled.SCALE`" in refused.output) == (2, True)
    assert flame("resume", str(cut), "--trust-code").exit_code == 0
    assert model_of(cut) == model_of(whole)


@pytest.mark.slow
def test_a_script_in_a_new_container_hears_how_to_go_on(kernel, project, monkeypatch):
    monkeypatch.setenv("INTERRUPT", "1")
    cut = go_on(kernel()(SCALED))
    lose_home(project, monkeypatch)
    with pytest.warns(UserWarning, match="--trust-code.*XDG_STATE_HOME"):
        assert go_on(kernel()(SCALED)).path != cut.path


@pytest.mark.slow
def test_a_script_goes_on_in_a_new_home_once_a_replay_has_allowed_its_code(
    kernel, project, flame, monkeypatch
):
    monkeypatch.setenv("INTERRUPT", "1")
    cut = go_on(kernel()(SCALED))
    lose_home(project, monkeypatch)
    assert flame("replay", str(cut.path), "--trust-code").exit_code == 0
    assert go_on(kernel()(SCALED)).path == cut.path


@pytest.mark.slow
def test_a_full_disk_loses_no_point_and_a_finished_tuning_needs_no_room(scaled, monkeypatch):
    def tune(*rates):
        grid = {"grid": {"method.lr": [*rates]}}
        return library.experiment(scaled.Scaled, seeds=[1], tune=grid, **SETTINGS).paths

    def refuse(*_):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    monkeypatch.setenv("FULL", "1")
    with pytest.raises(ConfigError, match=os.strerror(errno.ENOSPC)):
        tune(0.1, 0.01)
    monkeypatch.delenv("FULL")
    finished = tune(0.1, 0.01)
    monkeypatch.setattr(tuning_winners, "write_durably", refuse)
    assert tune(0.1, 0.01) == finished
    with pytest.raises(ConfigError, match="the tuning can't be stored"):
        tune(0.1, 0.02)


@pytest.mark.slow_except("module")
@pytest.mark.parametrize("place", ["module", "script"])
def test_a_row_of_earlier_code_says_so_and_never_wins(scaled, kernel, monkeypatch, place):
    def run_it():
        text = Path("scaled.py").read_text()
        monkeypatch.setitem(linecache.cache, "<cell>", (0, None, [text], "<cell>"))
        method = "scaled:Scaled" if place == "module" else kernel()(text).Scaled()
        return library.run(library.Condition(method=method, **SETTINGS)).path

    run_it()
    edit("scaled.py", "+gradient", "-gradient")
    worse, results = run_it(), library.open_runs()
    lines = results.table(columns="task").markdown().splitlines()
    [earlier] = [line for line in lines if line.startswith("|") and "earlier code" in line]
    assert "**" not in earlier
    assert results.best().paths == [worse]


@pytest.mark.slow
def test_a_baseline_that_a_new_environment_has_changed_is_earlier_code(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    run = simulate("apfl", stop={"rounds": 1})
    assert edits_of_user(RunDir(run.path)) == []
    (file := Path("new/examples/algorithms/apfl.py")).parent.mkdir(parents=True)
    file.write_text("class Apfl: ...")
    monkeypatch.setattr(code_copy, "SHIPPED_FILES", tmp_path / "new")
    assert edits_of_user(RunDir(run.path)) == ["flame/examples/algorithms/apfl.py"]
    assert "without the later edit of `flame/ex" in judge(RunDir(run.path), RunDir(run.path))[1]


def run_script(kernel, file, text):
    (path := Path(file).absolute()).parent.mkdir(exist_ok=True)
    path.write_text(text)
    linecache.checkcache()
    kernel()(f"__file__ = {str(path)!r}")
    exec(compile(text, path, "exec", dont_inherit=True), vars(main := sys.modules["__main__"]))
    return go_on(main).path


@pytest.mark.slow
@pytest.mark.warns("chosen on the test set")
def test_only_an_edit_of_its_own_script_makes_a_row_earlier_code(kernel):
    first = run_script(kernel, "a/train.py", SCALED)
    other = run_script(kernel, "b/train.py", SCALED.replace("+gradient", "-gradient"))
    assert "earlier code" not in library.open_runs().table().markdown()
    assert library.open_runs().best().paths == [first]
    run_script(kernel, "a/train.py", SCALED.replace("+gradient", "0 * gradient"))
    assert library.open_runs().table().markdown().count("| earlier code") == 1
    assert first not in library.open_runs().best().paths
    assert run_script(kernel, "train.py", Path("b/train.py").read_text()) == other


@pytest.mark.slow
def test_values_that_are_only_named_like_keys_keep_their_own_rows(kernel, monkeypatch):
    script = SCALED.replace("* SCALE", "* len(MODEL)") + "MODEL = os.environ.get('MODEL_KEY')"
    for model in ("mlp_tanh_32", "mlp_tanh_128"):
        monkeypatch.setenv("MODEL_KEY", model)
        go_on(kernel()(script))
    assert len(library.open_runs().table().cells()[1:]) == 2
