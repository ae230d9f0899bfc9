"""An edit that no run uses costs no run, and the user can vouch for any other."""

import logging
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import flame as library
from flame.cli import consoles
from flame.store.rundir import RunDir
from flame.user_code.counted_code import PlugInCode, counted_code
from flame.user_code.module_search import Module
from flame.user_code.outside_values import named_arguments, named_packages, named_settings
from tests.user_code.conftest import SETTINGS, edit, forget_modules, model_of, script


def counted(fit, utils):
    texts = {"mine": f"import sys, utils\nclass Mine:\n def fit(self): {fit}", "utils": utils}
    modules = {name: Module(name, Path(f"{name}.py"), it.encode()) for name, it in texts.items()}
    return counted_code(PlugInCode((*modules,)), modules, ["Mine"])


@pytest.mark.parametrize(
    ("fit", "utils", "counts"),
    [
        ("utils.f()", "def f(): ...\ndef draw(): return 1", False),
        ("utils.A", "A = 0\nSEEDS = [1, {'a': -3}]", False),
        ("...", "class B(nn.Module):\n width = 1\n @property\n def f(self): ...", False),
        ("...", "def draw(): return 1\nif __name__ == '__main__': draw()", False),
        ("self.eval(); vars(self); getattr(nn, self.name)", "A = 1", False),
        ("utils.f()", "def f(): return g()\ndef g(): return A\nA = 1", True),
        ("utils.b()", "from utils import a as b\ndef a(): return 1", True),
        ("load('utils:f')", "def f(): return 1", True),
        ("...", "def f(): return 1\nTABLE = dict(f=f)", True),
        ("...", "@register\ndef f(): return 1", True),
        ("...", "def f(done=patch(1)): ...", True),
        ("...", "class B:\n done = patch(1)", True),
        ("...", "class B(metaclass=M):\n width = 1", True),
        ("...", "class B(A):\n n = 1\nclass A:\n def __init_subclass__(cls): ...", True),
        ("...", "def __getattr__(name): return 1", True),
        ("getattr(utils, self.name)", "A = 1", True),
        ("utils.__dict__[self.name]", "A = 1", True),
        ("sys.modules[self.name]", "A = 1", True),
        ("hydra.utils.instantiate(self.config)", "class B:\n width = 1", True),
        ("utils.f()", "def f(): return globals()[name]\nA = 1", True),
        ("utils.f()", "def f(): return eval(name)\nA = 1", True),
        ("getattr(utils.same, self.name)", "import utils as same\nA = 1", True),
    ],
)
def test_a_definition_counts_unless_nothing_can_use_it(fit, utils, counts):
    assert (counted(fit, utils).digest != counted(fit, utils.replace("1", "2")).digest) == counts


@pytest.mark.parametrize(
    ("declared", "fit", "named"),
    [
        ("'--out'", "utils.parse().mu", ["mu"]),
        ("'--out'", "utils.parse().out", ["out"]),
        ("'--out'", "Net(**vars(utils.parse()))", ["mu", "out"]),
        ("'--out', dest='to'", "utils.parse().to", ["out"]),
        ("'--to', '--out'", "utils.parse().to", ["out"]),
        ("'--output'", "utils.parse().output", ["out"]),
        ("'--out'", "sys.argv[2]", ["mu", "out", "f"]),
        ("'--out'", "...", None),
    ],
)
def test_a_flag_counts_unless_it_is_known_to_be_unread(monkeypatch, declared, fit, named):
    monkeypatch.setattr(sys, "argv", ["study.py", "--mu", "-1", "--out=a", "-f", "kernel.json"])
    words = counted(
        fit,
        f"def parse(): p.add_argument('--mu'); p.add_argument({declared}); return p.parse_args()",
    ).words
    values = {"mu": "-1", "out": "a", "f": "kernel.json"}
    assert named_arguments(words, ()) == (named and {f"sys.argv.{it}": values[it] for it in named})


def test_only_packages_that_flame_does_not_require_count():
    utils = "import tqdm, torch, yaml, json, simpy, pytest\nfrom hypothesis import given as g\n"
    found = counted("utils.f()", utils + "def f(): tqdm.a, torch.a, yaml.a, json.a, simpy.a, g()")
    assert named_packages(found.imported - {"utils.f"}) == ["hypothesis", "simpy"]


@pytest.mark.parametrize(
    ("read", "keys"),
    [("wandb.config.mu", ["mu"]), ("c['mu']", ["mu"]), ("dict(c)", ["mu", "out"]), ("wandb.a", [])],
)
def test_a_trackers_settings_count_by_their_names(monkeypatch, read, keys):
    class StandIn:
        Config, config = dict, dict(mu=1, out="a")  # noqa: C408

    monkeypatch.setitem(sys.modules, "wandb", StandIn)
    found = counted("utils.f()", f"import wandb\nfrom wandb import config as c\ndef f(): {read}")
    assert [*dict(named_settings(found.imported))] == [f"wandb.config.{key}" for key in keys]


def test_another_name_for_a_trackers_settings_reads_none(monkeypatch):
    class Config(dict):
        __module__ = "wandb.sdk"

    config = Config(mu=1, out="a")
    monkeypatch.setitem(sys.modules, "wandb", SimpleNamespace(Config=Config, config=config))
    monkeypatch.setitem(sys.modules, "utils", SimpleNamespace(c=config))
    found = counted("utils.c.mu", "import wandb\nc = wandb.config")
    assert dict(named_settings(found.imported)) == {"wandb.config.mu": 1}


METHOD = """
import argparse, os, pkgutil, signal
import flame, utils

class Scaled(flame.FedAvg):
    def work(self, task, given):
        if given.version == 2 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)
        return flame.FedAvg.work(self.model_copy(update={"lr": %s}), task, given)
"""
UTILS = """
import argparse
TITLE = "First"
def rate(): return 0.1 * 2
def draw(ax, size=3): ax.set_title(TITLE)
def parse():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rate", type=float)
    parser.add_argument("--shown")
    return parser.parse_args()
"""


@pytest.fixture
def run(project, monkeypatch):
    def run(seed=1, rounds=3, runs="runs"):
        forget_modules(project)
        settings = SETTINGS | {"stop": {"rounds": rounds}, "method": "method:Scaled"}
        condition = library.Condition(task="task:Mine", seed=seed, **settings)
        return library.run(condition, runs=runs, resume=True).path

    monkeypatch.setenv("FLAME_CORES", "1")
    Path("utils.py").write_text(UTILS)
    Path("method.py").write_text(METHOD % "utils.rate()")
    return run


def rows(folder="runs"):
    """Return the number of seeds in each row, and the notes on code."""
    table = library.open_runs(folder).table(metrics=["time"])
    return table.frame["seeds"].to_list(), [it for it in table.notes if re.search("code|had", it)]


def mark_in(text):
    return re.search("FLAME_KEEP=([0-9a-f]+)", text)[1]


def test_unused_edits_cost_no_run_and_leave_one_row(run, flame):
    first = run()
    assert flame("export", "curve", "runs", "--out", "curves").exit_code == 0
    edit("utils.py", '"First"', '"Second"')
    edit("utils.py", "size=3", "size=4")
    edit("models.py", "def net", "class Wide(nn.Linear):\n    width = 3\ndef net")
    assert rows() == ([1], [])
    assert flame("export", "curve", str(run(2)), "--out", "curves").exit_code == 0
    assert rows() == rows("curves") == ([2], [])
    assert run() == first


@pytest.mark.slow
def test_an_edit_of_one_class_leaves_the_other_of_its_module_its_row(run, project):
    def run_both(seed):
        forget_modules(project)
        methods = [{"method": f"method:{name}"} for name in ("Scaled", "Other")]
        library.experiment(methods, seeds=[seed], task="task:Mine", **SETTINGS)

    Path("method.py").write_text(METHOD % 0.1 + (METHOD % 0.2).replace("Scaled", "Other"))
    run_both(1)
    edit("method.py", "0.2", "0.3")
    run_both(2)
    assert sorted(rows()[0]) == [1, 1, 2]


@pytest.mark.slow
def test_all_counts_if_a_run_calls_what_nothing_names(run):
    Path("name.txt").write_text("utils:rate")
    Path("method.py").write_text(METHOD % "getattr(pkgutil, 'resolve' '_' + 'name')(NAME)()")
    edit("method.py", "class ", "NAME = open('name.txt').read()\nclass ")
    first = run()
    edit("utils.py", "0.1 * 2", "0.1 * 3")
    run(2)
    assert rows()[0] == [1, 1]
    assert model_of(run()) == model_of(run(runs="fresh")) != model_of(first)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("value", "rate"),
    [("lambda: utils.BASE", "utils.GIVEN()"), ("utils", "getattr(utils.GIVEN, 'base'.upper())")],
)
def test_all_counts_if_a_value_reaches_a_module(project, kernel, value, rate):
    def run(base):
        Path("utils.py").write_text(f"BASE = {base}\nGIVEN = None")
        forget_modules(project)
        settings = SETTINGS | {"stop": {"rounds": 1}, "method": "method:Scaled"}
        condition = library.Condition(task="task:Mine", **settings)
        script(kernel, f"__file__ = 'script.py'\nimport utils\nutils.GIVEN = {value}")
        return library.run(condition, resume=True).path

    Path("method.py").write_text(METHOD % rate)
    first = run(0.1)
    assert model_of(run(0.25)) != model_of(first)


@pytest.mark.warns("you have edited `utils.py`")
def test_a_mark_keeps_runs_for_good_and_covers_no_later_edit(run, monkeypatch, capsys):
    first = run()
    edit("utils.py", "0.1 * 2", "2 * 0.1")
    monkeypatch.setenv("INTERRUPT", "1")
    monkeypatch.setattr(logging.getLogger(), "handlers", [logging.NullHandler()])
    assert run() != first
    said = capsys.readouterr().err
    assert re.search(r"other code in `utils.py` \(`utils.rate`\). Computing it took \d", said)
    monkeypatch.setenv("FLAME_KEEP", mark := mark_in(said))
    assert run() == first
    monkeypatch.delenv("FLAME_KEEP")
    edit("utils.py", '"First"', '"Second"')
    run(2)
    assert (run(), rows()) == (first, ([2], []))
    assert RunDir(longer := run(rounds=4)).verdict.commits == 4
    assert run(rounds=4) == longer
    edit("utils.py", "2 * 0.1", "3 * 0.1")
    monkeypatch.setenv("FLAME_KEEP", mark)
    assert run() != first


@pytest.mark.slow
def test_a_mark_covers_a_changed_file_in_its_present_state(run, monkeypatch):
    def warned():
        monkeypatch.setenv("INTERRUPT", "1")
        with pytest.warns(match="other contents of `rate.txt`") as said:
            run()
        return " ".join(str(each.message) for each in said)

    Path("method.py").write_text(METHOD % "float(open('rate.txt').read())")
    Path("rate.txt").write_text("0.1")
    first = run()
    Path("rate.txt").write_text("0.10")
    monkeypatch.setenv("FLAME_KEEP", mark_in(warned()))
    assert run() == first
    run(2)
    assert rows() == ([2], [])
    Path("rate.txt").write_text("0.2")
    warned()


@pytest.mark.slow
@pytest.mark.parametrize(("flags", "made"), [((), 1), (("--yes",), 2)])
def test_a_terminal_asks_and_yes_never_vouches(
    run, project, flame, sections, monkeypatch, flags, made
):
    sections["baselines"]["mine"] = {"method": "method:Scaled"}
    sections["run_sets"]["day"] = {
        "baselines": ["mine"],
        "seeds": [1],
        "task": "task:Mine",
        **SETTINGS,
    }
    monkeypatch.setattr(consoles, "confirm", lambda question, unasked=True: True)
    done = flame("run", "day", "--yes")
    assert done.exit_code == 0, done.output
    edit("utils.py", "0.1 * 2", "2 * 0.1")
    forget_modules(project)
    done = flame("run", "day", "--resume", *flags)
    assert (done.exit_code, "`utils.rate`" in done.output) == (0, True)
    assert len([*Path("runs").glob("*_sim")]) == made


@pytest.mark.slow
def test_parsed_arguments_count_and_a_resume_uses_the_stored_ones(run, project, flame, monkeypatch):
    def given(*words):
        monkeypatch.setattr(sys, "argv", ["study.py", *words])

    Path("method.py").write_text(METHOD % "utils.parse().rate")
    given("--rate", "0.1", "--shown", "a")
    first = run()
    given("--rate=0.1", "--shown", "b")
    assert run() == first
    given("--rate", "0.3")
    monkeypatch.setenv("INTERRUPT", "1")
    with pytest.warns(match=r"`sys.argv.rate` \('0.1' and '0.3'\)"):
        cut = run()
    whole = run(runs="fresh")
    given("resume", str(cut))
    forget_modules(project)
    assert flame("resume", str(cut)).exit_code == 0
    assert model_of(cut) == model_of(whole) != model_of(first)


@pytest.mark.slow
def test_a_version_counts_but_refuses_no_resume(run, project, flame, monkeypatch):
    Path("method.py").write_text("import simpy\n" + METHOD % "simpy.Environment().now + 0.1")
    first = run()
    monkeypatch.setenv("INTERRUPT", "1")
    cut = run(2)
    monkeypatch.setattr("flame.store.provenance.version_of", lambda package: "99")
    forget_modules(project)
    assert flame("resume", str(cut)).exit_code == 0
    with pytest.warns(match=r"other versions of `simpy` \(.* and 99\)"):
        assert run() != first
    assert rows()[0] == [1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "read"),
    [("TEMP", "os.environ['TEMP']"), ("rate", "open(os.path.expanduser(FILE)).read()")],
)
def test_a_setting_in_an_exempt_place_counts(run, monkeypatch, tmp_path_factory, name, read):
    def write(text):
        monkeypatch.setenv("TEMP", text)
        (home / ".config" / "rate").write_text(text)

    monkeypatch.setenv("HOME", str(home := tmp_path_factory.mktemp("home")))
    monkeypatch.setenv("USERPROFILE", str(home))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    (home / ".config").mkdir()
    Path("method.py").write_text("FILE = '~/.config/rate'\n" + METHOD % f"float({read})")
    write("0.1")
    first = run()
    write("0.2")
    with pytest.warns(match=f"other contents of .*{name}"):
        assert run() != first


@pytest.mark.slow
def test_listing_a_name_costs_no_run_but_taking_it_off_does(run, monkeypatch):
    Path("method.py").write_text(METHOD % "0.1 + 0 * len(utils.NOTE)")
    edit("utils.py", "TITLE =", "import os\nNOTE = os.environ['NOTE']\nTITLE =")
    monkeypatch.setenv("NOTE", "a")
    first = run()
    monkeypatch.setenv("NOTE", "b")
    with monkeypatch.context() as patch:
        patch.setenv("FLAME_IGNORES", "NOTE")
        assert run() == first
    edit("utils.py", "TITLE =", "FLAME_IGNORES = ['NOTE']\nTITLE =")
    assert run() == first
    second = run(2)
    edit("utils.py", "FLAME_IGNORES = ['NOTE']\n", "")
    with pytest.warns(match="`NOTE` in `FLAME_IGNORES`"):
        assert run(2) != second


SCRIPT = """
__file__ = "script.py"
import tqdm, flame, utils
bar, log, NOTE = tqdm.tqdm(disable=True), open("log.txt", "w"), 1
class Shown(flame.FedAvg):
    def work(self, task, given):
        bar.update()
        log.write(f"{NOTE} {utils.rate()}\\n")
        return flame.FedAvg.work(self, task, given)
"""


@pytest.mark.slow
def test_a_script_may_use_a_bar_and_a_log_and_list_its_variables(run, project, kernel, capsys):
    def run_script(text):
        forget_modules(project)
        main = script(kernel, text)
        with main.log:
            condition = library.Condition(task="task:Mine", method=main.Shown(), **SETTINGS)
            return library.run(condition, resume=True).path

    first = run_script(SCRIPT)
    assert Path("log.txt").read_text().count("1 0.2\n") >= 10
    edit("utils.py", '"First"', '"Second"')
    assert run_script(SCRIPT) == first
    edit("utils.py", '"Second"', '"First"')
    assert run_script(SCRIPT.replace(", 1\n", ", 2\nFLAME_IGNORES = ['NOTE']\n")) == first
    assert run_script(SCRIPT.replace("bar.update()", "bar.update(2)")) != first
    assert "other code in the script (`Shown.work`)" in capsys.readouterr().err


@pytest.mark.slow
def test_a_value_that_the_script_sets_survives_a_second_import(run, kernel):
    Path("method.py").write_text(METHOD % "utils.RATE")
    edit("utils.py", "TITLE =", "RATE = 0.3\nTITLE =")
    right = model_of(run(runs="fresh"))
    forget_modules(Path.cwd())
    edit("utils.py", "0.3", "0.1")
    script(kernel, "__file__ = 'script.py'\nimport utils\nutils.RATE = 0.3")
    for old, new in [("First", "First"), ("size=3", "size=3, more=()")]:
        edit("utils.py", old, new)
        settings = SETTINGS | {"stop": {"rounds": 3}, "method": "method:Scaled"}
        assert model_of(library.run(library.Condition(task="task:Mine", **settings)).path) == right
