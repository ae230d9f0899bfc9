"""An edit that no run uses costs no run, and the user can vouch for any other."""

import logging
import re
import sys
import warnings
from pathlib import Path
from types import SimpleNamespace

import pytest

import flame as library
from flame.cli import consoles
from flame.store.rundir import RunDir
from flame.user_code.counted_code import reached_code, unused_functions
from flame.user_code.module_search import Module
from flame.user_code.outside_values import (
    named_arguments,
    named_packages,
    named_settings,
    version_of,
)
from tests.user_code.conftest import SETTINGS, edit, files_with, forget_modules, model_of, script


def modules(fit, utils):
    texts = {"mine": f"import sys, utils\nclass Mine:\n def fit(self): {fit}", "utils": utils}
    return {name: Module(name, Path(f"{name}.py"), it.encode()) for name, it in texts.items()}


def reached(fit, utils):
    return reached_code(it.source for it in modules(fit, utils).values())


@pytest.mark.parametrize(
    ("main", "fit", "utils", "counts"),
    [
        ("pass", "...", "def draw(ax, size=(3, -1)): ...", False),
        ("pass", "self.eval(); vars(self); getattr(nn, self.name)", "def draw(): ...", False),
        ("import utils\nutils.draw()", "...", "def draw(): ...", True),
        ("import utils\ngetattr(utils, name)()", "...", "def draw(): ...", True),
        ("import helpers", "...", "def draw(): ...", True),
        (None, "...", "def draw(): ...", True),
        ("pass", "utils.f()", "def f(): return draw()\ndef draw(): ...", True),
        ("pass", "load('utils:draw')", "def draw(): ...", True),
        ("pass", "...", "@register\ndef draw(): ...", True),
        ("pass", "...", "def draw(done=patch(1)): ...", True),
        ("pass", "getattr(utils, self.name)", "def draw(): ...", True),
        ("pass", "getattr(optim, self.name, None)", "def draw(): ...", True),
        ("pass", "utils.__dict__[self.name]", "def draw(): ...", True),
        ("pass", "sys.modules[self.name]", "def draw(): ...", True),
        ("pass", "hydra.utils.instantiate(self.config)", "def draw(): ...", True),
        ("pass", "call(self.config)", "from hydra.utils import call\ndef draw(): ...", True),
        ("pass", "utils.f()", "def f(): return globals()[name]\ndef draw(): ...", True),
        ("pass", "utils.f()", "def f(): return eval(name)\ndef draw(): ...", True),
    ],
)
def test_a_function_counts_unless_nothing_can_call_it(kernel, main, fit, utils, counts):
    Path("helpers.py").write_text("import utils\ndef set_up(): utils.draw()")
    Path("script.py").write_text(main or "")
    kernel()("__file__ = 'script.py'" if main else "")
    assert ("utils.draw" not in unused_functions(modules(fit, utils), "")) == counts


def test_all_counts_in_the_worker_of_a_library(kernel):
    kernel()(f"__file__ = {pytest.__file__!r}")
    assert unused_functions(modules("...", "def draw(): ..."), "") == []


@pytest.mark.parametrize(
    ("declared", "fit", "named"),
    [
        ("'--out'", "utils.parse().mu", ["mu", "f"]),
        ("'--out'", "utils.parse().out", ["out", "f"]),
        ("'--out'", "Net(**vars(utils.parse()))", ["mu", "out", "f"]),
        ("'--out', dest='to'", "utils.parse().to", ["mu", "out", "f"]),
        ("'--to', '--out'", "utils.parse().to", ["out", "f"]),
        ("'--out', '--to'", "utils.parse().to", ["out", "f"]),
        ("'--output'", "utils.parse().output", ["out", "f"]),
        ("'--to'", "utils.parse().mu", ["mu", "out", "f"]),  # the script may declare it
        ("'--out'", "sys.argv[2]", ["mu", "out", "f"]),
        ("'--out'", "OmegaConf.from_cli()", ["mu", "out", "f"]),
        ("'--out'", "click.get_current_context().params['mu']", ["mu", "out", "f"]),
        ("'--out'); p.add_argument('rate'", "utils.parse().rate", ["mu", "out", "f"]),
        ("'--out'); p.add_subparsers(", "utils.parse().func", ["mu", "out", "f"]),
        ("'--out'); p.parse_known_args(", "utils.parse()[1]", ["mu", "out", "f"]),
        ("'--out'); P(fromfile_prefix_chars='@'", "utils.parse().mu", ["mu", "out", "f"]),
        ("'--out'", "...", None),
    ],
)
def test_a_flag_counts_unless_it_is_known_to_be_unread(monkeypatch, declared, fit, named):
    monkeypatch.setattr(sys, "argv", ["study.py", "--mu", "-1", "--out=a", "-f", "b"])
    parse = f"def parse(): p.add_argument('--mu'); p.add_argument({declared}); p.parse_args()"
    values = {"mu": "-1", "out": "a", "f": "b"}
    flags = named_arguments(reached(fit, parse), ())
    (flags or {}).pop("sys.argv.<order>", None)
    assert flags == (named and {f"sys.argv.{it}": values[it] for it in named})


@pytest.mark.parametrize(
    ("declared", "counts"),
    [
        ("'--b'", False),
        ("'--b', dest='a'", True),
        ("'--b', action=Preset", True),
        ("'-b', '--b'); p.add_argument('--c', dest='d'", False),
    ],
)
def test_the_order_of_flags_counts_if_one_may_override_another(monkeypatch, declared, counts):
    def flags(*words):
        monkeypatch.setattr(sys, "argv", ["study.py", *words])
        return named_arguments(reached("vars(utils.parse())", parse), ())

    parse = f"def parse(): p.add_argument('--a'); p.add_argument({declared}); p.parse_args()"
    assert (flags("--a=1", "--b=2") != flags("--b=2", "--a=1")) == counts


@pytest.mark.parametrize(("is_local", "versions"), [(True, 2), (False, 1)])
def test_a_package_from_a_folder_counts_by_its_sources(monkeypatch, tmp_path, is_local, versions):
    def version(digest):
        (info / "RECORD").write_text(f"lab.py,sha256={digest},1\n")
        return version_of.__wrapped__("lab")

    (info := tmp_path / "lab-0.1.dist-info").mkdir()
    (tmp_path / "lab.py").touch()
    (info / "METADATA").write_text("Name: lab\nVersion: 0.1\n")
    if is_local:
        (info / "direct_url.json").write_text('{"url": "file:///lab", "dir_info": {}}')
    monkeypatch.syspath_prepend(tmp_path)
    assert len({version("a"), version("b"), version("a")}) == versions


@pytest.mark.parametrize(
    ("value", "flags"), [("parse_args", {"sys.argv.mu": "1"}), ("parse_args()", None)]
)
def test_flags_count_unless_an_import_parses_them_into_a_value(monkeypatch, value, flags):
    monkeypatch.setattr(sys, "argv", ["study.py", "--mu", "1"])
    assert named_arguments(reached("utils.given", f"given = parser.{value}"), ()) == flags


@pytest.mark.parametrize("words", [["bin/flame", "run", "--resume"], ["kernel.py", "-f", "1.json"]])
def test_the_flags_of_flame_and_of_a_kernel_are_not_the_users(monkeypatch, kernel, words):
    monkeypatch.setattr(sys, "argv", words)
    kernel()("_ih = []")
    assert named_arguments(reached("parser.parse_known_args()", ""), ()) == {}


def test_only_packages_that_flame_does_not_require_count():
    source = "import tqdm, torch, yaml, json, simpy\nfrom hypothesis import given as g\n"
    imports = modules("...", f"{source}import_module('pytest')")["utils"].imports
    assert named_packages(imports) == ["hypothesis", "pytest", "simpy"]


class Config(dict):
    __module__ = "wandb.sdk"


@pytest.mark.parametrize(
    ("start", "read", "keys"),
    [
        ("", "wandb.config.mu", ["mu"]),
        ("config = wandb.config", "config['mu']", ["mu"]),
        ("run = wandb.run", "run.config.mu", ["mu"]),
        ("from wandb import config as c", "c.mu", ["mu", "out"]),
        ("", "wandb.config['mu-decay']", ["mu", "out"]),
        ("", "dict(wandb.config)", ["mu", "out"]),
        ("", "wandb.log", []),
    ],
)
def test_a_trackers_settings_count_by_their_names(monkeypatch, start, read, keys):
    stand_in = SimpleNamespace(Config=Config, config=Config(mu=1, out="a"))
    monkeypatch.setitem(sys.modules, "wandb", stand_in)
    found = reached("utils.f()", f"import wandb\n{start}\ndef f(): {read}")
    assert [*named_settings(found, ["wandb"])] == [f"wandb.config.{key}" for key in keys]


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
TITLE = "Loss"
def rate(): return 0.1 * 2
def draw(ax, size=3): ax.set_title("First" + TITLE)
def parse():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rate", type=float)
    parser.add_argument("--shown")
    return parser.parse_args()
"""


@pytest.fixture
def run(project, kernel, monkeypatch):
    def run(seed=1, rounds=3, runs="runs", start=""):
        forget_modules(project)
        script(kernel, f"__file__ = 'script.py'\n{start}")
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
    edit("models.py", "def net", "def wide(width=3): ...\ndef net")
    assert rows() == ([1], [])
    assert flame("export", "curve", str(run(2)), "--out", "curves").exit_code == 0
    assert rows() == rows("curves") == ([2], [])
    assert run() == first


@pytest.mark.slow
@pytest.mark.parametrize(
    ("helper", "rate"),
    [
        ("PARSER.set_defaults(rate=0.1)", "utils.PARSER.parse_args([]).rate"),
        ("os.RATE = 0.1", "os.RATE"),
        ("random.seed(0.1); os.RATE = random.random()", "os.RATE"),
    ],
    ids=["parser", "library", "generator"],
)
def test_a_function_that_only_the_script_calls_counts(run, monkeypatch, helper, rate):
    monkeypatch.setattr("os.RATE", 0, raising=False)
    utils = "import argparse, os, random\nPARSER = argparse.ArgumentParser()\n"
    Path("utils.py").write_text(f"{utils}def set_up(): {helper}")
    Path("method.py").write_text(METHOD % rate)
    first = run(start=(start := "import utils\nutils.set_up()"))
    edit("utils.py", "0.1", "0.25")
    assert model_of(run(start=start)) != model_of(first)


@pytest.mark.slow
def test_a_trackers_settings_count_inside_a_modules_value(run, monkeypatch):
    class Settings:
        __module__, __slots__ = "wandb.sdk", ()

        def items(self):
            return [("mu", mu)]

    Settings.__name__ = "Config"
    monkeypatch.setitem(sys.modules, "wandb", SimpleNamespace(Config=Settings, config=Settings()))
    Path("utils.py").write_text("HELD = {}")
    Path("method.py").write_text(METHOD % "utils.HELD['all'].items()[0][1]")
    mu, start = 0.1, "import utils, wandb\nutils.HELD['all'] = wandb.config"
    first = run(start=start)
    mu = 0.3
    with pytest.warns(match=r"`wandb.config.mu` \(0.1 and 0.3\)"):
        assert model_of(run(start=start)) != model_of(first)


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
    with pytest.warns(match="you have edited `utils.py`, but the run uses its own copy"):
        assert RunDir(longer := run(rounds=4)).verdict.commits == 4
    assert run(rounds=4) == longer
    edit("utils.py", "2 * 0.1", "3 * 0.1")
    monkeypatch.setenv("FLAME_KEEP", mark)
    assert run() != first


def vouch(run, monkeypatch, capsys):
    """Stop the run that an edit begins, and give the mark that flame has printed."""
    monkeypatch.setenv("INTERRUPT", "1")
    run()
    monkeypatch.setenv("FLAME_KEEP", mark_in(said := capsys.readouterr().err))
    return said


@pytest.mark.slow
@pytest.mark.parametrize(
    "read",
    [
        "open('rate1.txt').read()",
        "open(f'rate{1}.txt').read()",
        "os.environ['RATE']",
        "os.environ['Rate']",
        "utils.read()",
    ],
)
def test_a_mark_covers_no_later_change_of_what_its_edit_reads(run, monkeypatch, capsys, read):
    def write(text):
        Path("rate1.txt").write_text(text)
        monkeypatch.setenv("RATE", text)
        monkeypatch.setenv("Rate", text)

    if "utils" in read:
        edit("utils.py", "def rate", "def read(): return open('rate1.txt').read()\ndef rate")
    first = run()
    write("0.2")
    edit("method.py", "utils.rate()", f"float({read})")
    vouch(run, monkeypatch, capsys)
    assert run() == run() == first
    run(2)
    assert rows() == ([2], [])
    write("0.3")
    with pytest.warns(match="other contents of"):
        assert model_of(run()) != model_of(first)


@pytest.mark.slow
def test_no_mark_keeps_a_run_whose_first_weights_cannot_be_compared(run, monkeypatch, capsys):
    edit("task.py", "return net(8)", "Path('saved').write_text('')\n        return net(8)")
    first = run()
    assert run() == first
    edit("task.py", "net(8)", "net(9)")
    vouch(run, monkeypatch, capsys)
    assert model_of(run()) == model_of(run(runs="fresh")) != model_of(first)


@pytest.mark.slow
def test_a_changed_constant_is_named_once(run, monkeypatch, capsys):
    run()
    edit("utils.py", '"Loss"', '"Error"')
    assert vouch(run, monkeypatch, capsys).count("utils.TITLE") == 1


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
def test_a_missing_file_of_a_vouched_edit_counts_unless_a_run_makes_it(run, monkeypatch, capsys):
    first = run()
    read = "float(open('rate.txt').read()) if os.path.exists('rate.txt') else utils.rate()"
    edit("method.py", "utils.rate()", f"({read}) + open('out.log', 'a').write('')")
    vouch(run, monkeypatch, capsys)
    assert run() == first
    run(2)
    assert Path("out.log").exists()
    assert run() == first
    assert rows() == ([2], [])
    Path("rate.txt").write_text("0.3")
    with pytest.warns(match=r"rate\.txt"):
        assert model_of(run()) != model_of(first)


@pytest.mark.slow
@pytest.mark.parametrize("start", ["", "import utils\nFLAME_IGNORES = ['utils.rate']"])
def test_arguments_count_that_a_runs_own_import_parses(run, monkeypatch, start):
    Path("options.py").write_text("import sys\nRATE = float(sys.argv[2])")
    Path("method.py").write_text(METHOD % "RATE")
    edit("method.py", "        return", "        from options import RATE\n        return")
    monkeypatch.setattr(sys, "argv", ["study.py", "--rate", "0.1"])
    first = run(start=start)
    assert run(start=start) == first
    sys.argv[2] = "0.3"
    with pytest.warns(match="`sys.argv.rate`"):
        assert model_of(run(start=start)) != model_of(first)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("utils", "start"),
    [
        ("import importlib\ndef make(): return importlib.import_module('simpy').Environment()", ""),
        ("make = None", "import simpy, utils\nutils.make = simpy.Environment"),
    ],
    ids=["by name", "held"],
)
def test_a_version_counts_without_an_import_statement(run, monkeypatch, utils, start):
    Path("utils.py").write_text(utils)
    Path("method.py").write_text(METHOD % "utils.make().now + 0.1")
    first = run(start=start)
    monkeypatch.setattr("flame.store.provenance.version_of", lambda package: "99")
    with pytest.warns(match="other versions of `simpy`"):
        assert run(start=start) != first


@pytest.mark.slow
def test_a_module_counts_of_which_the_script_hands_over_a_function(run):
    Path("rates.py").write_text("def slow(): return 0.1")
    first = run(start=(start := "import rates, utils\nutils.rate = rates.slow"))
    assert run(start=start) == first
    edit("rates.py", "0.1", "0.25")
    with pytest.warns(match="other contents of `rates.py`"):
        assert model_of(run(start=start)) != model_of(first)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("utils", "start", "name"),
    [
        (
            "import threading\nits = threading.local()\ndef rate(): return its.it",
            "",
            "utils.its.it",
        ),
        ("def rate(): ...", "utils.rate = rates.chosen", "rates.RATE"),
        ("import os\ndef rate(): return float(os.environ['SECRET_RATE'])", "", "SECRET_RATE"),
        (
            "its = []\ndef rate(): return its[0]()",
            "utils.its += [lambda: rates.RATE]",
            "rates.RATE",
        ),
    ],
    ids=[
        "a thread's",
        "a module of the script's",
        "a variable like a key",
        "one that the script reads",
    ],
)
def test_a_value_counts_wherever_the_script_has_set_it(run, monkeypatch, utils, start, name):
    def run_with(rate):
        monkeypatch.setenv("SECRET_RATE", "0.1" if "." in name else str(rate))
        return run(start=f"import rates, utils\n{start}\n{name} = {rate}")

    Path("rates.py").write_text("RATE = 0\ndef chosen(): return RATE")
    Path("utils.py").write_text(utils)
    first = run_with(0.1)
    assert run_with(0.1) == first
    with pytest.warns(match=name):
        second = run_with(0.3)
    Path("method.py").write_text(METHOD % 0.3)
    assert model_of(first) != model_of(second) == model_of(run(runs="fresh"))


@pytest.mark.slow
@pytest.mark.parametrize("change", ["rate = fast.rate", "chosen = fast"])
def test_a_module_or_a_namesake_that_the_script_sets_is_a_value(run, change):
    Path("slow.py").write_text("def rate(): return 0.1")
    Path("fast.py").write_text("def rate(): return 0.3")
    Path("utils.py").write_text(
        "import fast, slow\nchosen = slow\ndef rate(): return chosen.rate()"
    )
    first = run()
    assert run(start="import utils") == first
    with pytest.warns(match=f"other values of `utils.{change.split()[0]}"):
        second = run(start=f"import fast, utils\nutils.{change}")
    Path("method.py").write_text(METHOD % 0.3)
    assert model_of(first) != model_of(second) == model_of(run(runs="fresh"))


TWO = "if {}:\n def rate(): return 0.3\nelse:\n def rate(): return 0.1"
WRAPS = "def scaled(f, by): return functools.wraps(f)(lambda: f() * by)"
COUNTED = """
import functools
def counted(f, calls=0):
    @functools.wraps(f)
    def wrapper():
        nonlocal calls
        calls += 1
        return f()
    return wrapper
@counted
def rate(): return 0.1
"""
VALUE = "0.3 if os.getenv('FAST') else 0.1"
CHOICES = {  # utils.py, and the script
    "two defs": (TWO.format("os.getenv('FAST')"), ""),
    "a later def": ("def rate(): return 0.1\nif os.getenv('FAST'):\n def rate(): return 0.3", ""),
    "two imports": ("from slow import rate\nif os.getenv('FAST'): from fast import rate", ""),
    "a default": (f"@torch.no_grad()\ndef rate(it={VALUE}): return it", ""),
    "a private attribute": (
        f"class A(pydantic.BaseModel): _it: float = {VALUE}\ndef rate(): return A()._it",
        "",
    ),
    "a member": (
        f"import enum\nclass A(enum.Enum): it = {VALUE}\ndef rate(): return A.it.value",
        "",
    ),
    "a context's variable": (
        "import contextvars\nit = contextvars.ContextVar('it')\ndef rate(): return it.get()",
        f"utils.it.set({VALUE})",
    ),
    "a dict's default": (
        "import collections\ndef rate(): return its.default_factory()",
        f"IT = {VALUE}\nutils.its = utils.collections.defaultdict(lambda: IT, other=1)",
    ),
    "a dict's attribute": (
        "class A(dict): __getattr__ = lambda self, key: self[key] if key in self else super().x\n"
        "its = A(it=0.1)\ndef rate(): return its.it",
        "if os.getenv('FAST'): utils.its.it = 0.3",
    ),
    "a namesake": (
        "import fast\nfrom slow import rate",
        "if os.getenv('FAST'): utils.rate = fast.rate",
    ),
    "a module": (
        "import fast, slow\ndef rate(): return slow.rate()",
        "if os.getenv('FAST'): utils.slow = fast",
    ),
    "a wrapper": ("def rate(): return 1", f"{WRAPS}\nutils.rate = scaled(utils.rate, {VALUE})"),
    "a static method": (
        "import fast, slow\nclass A: f = staticmethod(slow.rate)\ndef rate(): return A.f()",
        "if os.getenv('FAST'): utils.A.f = staticmethod(fast.rate)",
    ),
    "a partial method": (
        "class A:\n def f(self, it): return it\ndef rate(): return A().f()",
        f"utils.A.f = functools.partialmethod(utils.A.f, it={VALUE})",
    ),
    "a function's attribute": (
        "def rate(): return getattr(rate, 'it', 0.1)",
        "if os.getenv('FAST'): utils.rate.it = 0.3",
    ),
    "a partial": (
        "def rate(it=0): return it",
        f"utils.rate = functools.partial(utils.rate, {VALUE})",
    ),
    "a wrapper's global": (
        "def rate(): return 1",
        f"BY = '{{}}'.format({VALUE})\nutils.rate = functools.wraps(utils.rate)(lambda: float(BY))",
    ),
    "a library's decorator": (
        "def rate(): return 0.3 if torch.is_inference_mode_enabled() else 0.1",
        "if os.getenv('FAST'): utils.rate = utils.torch.inference_mode()(utils.rate)",
    ),
    "a property": (
        "class A:\n @property\n def it(self): return 0.1\ndef rate(): return A().it",
        "if os.getenv('FAST'): utils.A.it = property(lambda self: 0.3)",
    ),
    "a special method": (
        "class A: ...\ndef rate(): return A().it",
        f"IT = {VALUE}\nutils.A.__init__ = lambda self: setattr(self, 'it', IT)",
    ),
}


@pytest.mark.slow_except("two defs", "a wrapper")
@pytest.mark.parametrize("choice", CHOICES)
def test_what_a_name_stands_for_counts(run, monkeypatch, choice):
    Path("slow.py").write_text("def rate(): return 0.1")
    Path("fast.py").write_text("def rate(): return 0.3")
    utils, start = CHOICES[choice]
    Path("utils.py").write_text(f"import os, pydantic, torch\n{utils}")
    first = run(start=(start := f"import functools, os, fast, method, utils\n{start}"))
    assert run(start=start) == first
    monkeypatch.setenv("FAST", "1")
    with pytest.warns(match="other values of `utils."):
        second = run(start=start)
    Path("method.py").write_text(METHOD % 0.3)
    assert model_of(first) != model_of(second) == model_of(run(runs="fresh"))


LOADED = "import flame; flame.Condition(method='method:Scaled', stop={'rounds': 1})\n"
"""flame imports a module again that was saved a moment ago, which makes new objects."""
GIVEN = {  # utils.py, and a script that makes its rate 0.3
    "a counter": (COUNTED.replace("0.1", "0.3"), "utils.rate()"),
    "a module's wrapper": (
        COUNTED.replace("return f()", "return f() + STEP * wrapper.by") + "rate.by = 0\nSTEP = 0",
        "utils.STEP = 0.2\nutils.rate = utils.counted(utils.rate); utils.rate.by = 1",
    ),
    "a lambda": ("def rate(): return 0.1", "RATE = 0.3\nutils.rate = lambda: RATE"),
    "two wrappers with one variable": (
        "def first(): ...\ndef second(): return 0\ndef rate(): first(); return second()",
        "its = []\nutils.first = lambda: its.append(0.3)\nutils.second = lambda: its.pop()",
    ),
    "a cache and a thread's counter": (
        "import threading\nits = threading.local()\ndef rate(): return 0.3",
        "utils.rate.cache, utils.its.depth = list(range(5000)), 0",
    ),
    "a wrapper that reads a module's dict": (
        "its = {}\ndef inner(): ...\ndef rate(): its['it'] = 0.3; return inner()",
        LOADED + "from utils import its\nutils.inner = lambda: its['it']",
    ),
    "a wrapper with a cache": (
        "def rate(): ...",
        "@functools.cache\ndef it(): return 0.3\nutils.rate = lambda: it()",
    ),
    "a subclass": (
        "class A:\n def it(self): return 0.1\ndef rate(): return A().it()",
        "class B(utils.A):\n def it(self): return super().it() * 3\nutils.A = B",
    ),
    "a decorated namesake": (
        "import counted\ndef rate(): ...",
        LOADED + "utils.rate = utils.counted.rate",
    ),
    "a module's decorator inside the script's": (
        f"import functools\n{WRAPS}\ndef rate(): return 0.1",
        "inner = utils.scaled(utils.rate, 3)\nutils.rate = lambda: inner()",
    ),
    "two decorators of a module": (
        f"import functools\n{WRAPS}\ndef rate(): return 0.05",
        "utils.rate = utils.scaled(utils.scaled(utils.rate, 3), 2)",
    ),
    "a function whose decorator drops its name": (
        "def thrice(f): return lambda: 3 * f()\n@thrice\ndef rate(): return 0.1",
        "inner = utils.rate\nutils.rate = lambda: inner()",
    ),
    "a wrapper beside names that lead nowhere": (
        "import collections\nBatch = collections.namedtuple('batch', 'x y')\n"
        "class A:\n def __it(self): ...\ndef rate(): return 0.1",
        f"{WRAPS}\nutils.rate = scaled(utils.rate, 3)",
    ),
    "a class": ("from slow import A\ndef rate(): return A.it", "utils.A = fast.A"),
    "two names of a wrapper": (
        "from slow import rate",
        f"import slow\n{WRAPS}\nslow.rate = utils.rate = scaled(slow.rate, 3)",
    ),
    "a wrapper beside an import": (
        "import slow\nfrom slow import rate as own\ndef rate(): return slow.rate() + own()",
        f"import slow\n{WRAPS}\nslow.rate = scaled(slow.rate, 2)",
    ),
    **{name: CHOICES[name] for name in [*CHOICES][[*CHOICES].index("a namesake") :]},
}


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("choice", GIVEN)
def test_a_real_run_gets_the_functions_that_the_script_has_set(run, monkeypatch, choice):
    Path("slow.py").write_text("def rate(): return 0.1\nclass A: it = 0.1")
    Path("fast.py").write_text("def rate(): return 0.3\nclass A: it = 0.3")
    Path("counted.py").write_text(COUNTED.replace("0.1", "0.3"))
    utils, start = GIVEN[choice]
    Path("utils.py").write_text(f"import os, pydantic, torch\n{utils}")
    monkeypatch.setenv("FAST", "1")
    run(start=f"import functools, os, fast, method, utils\n{start}")
    assert sys.modules["utils"].rate() == pytest.approx(0.3)
    settings = SETTINGS | {"stop": {"rounds": 3}, "method": "method:Scaled"}
    world = library.World(kind="real", workers=1, wait=False)
    real = library.run(library.Condition(task="task:Mine", seed=1, **settings), world)
    assert real.verdict == "COMPLETED", real.reason
    Path("method.py").write_text(METHOD % sys.modules["utils"].rate())
    assert model_of(real.path) == model_of(run(runs="fresh"))


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("mode", ["a", "a+", "w", "w+"])
def test_a_wrapper_in_a_real_run_logs_to_the_scripts_file_if_it_appends(run, mode):
    run(
        start=f"import utils\nLOG = open('log', {mode!r})\n"
        "utils.rate = lambda: print(MARK, file=LOG) or 1\nMARK = 'before'"
    )
    with (main := sys.modules["__main__"]).LOG:
        main.MARK = "in a worker"
        settings = SETTINGS | {"stop": {"rounds": 1}, "method": "method:Scaled"}
        world = library.World(kind="real", workers=1, wait=False)
        assert (
            library.run(library.Condition(task="task:Mine", **settings), world).verdict
            == "COMPLETED"
        )
    files = "log" if "a" in mode else "runs/*_real/logs/w0*"
    assert "in a worker" in "".join(it.read_text() for it in Path().glob(files))


@pytest.mark.slow
def test_the_first_use_of_an_own_optimizer_costs_no_run(run):
    Path("utils.py").write_text(
        "import torch\nclass Own(torch.optim.SGD):\n def step(self): ...\ndef rate(): return 0.1"
    )
    first = run(start="import utils")
    assert run(start="import torch, utils\nutils.Own([torch.ones(1)])") == first


@pytest.mark.slow
def test_what_only_the_imports_of_a_held_module_name_does_not_count(run):
    Path("logs.py").write_text("import time\nT0 = time.time()\ndef log(): print(time.time() - T0)")
    Path("rates.py").write_text("import logs\ndef slow(): return 0.1")
    start = "import rates, time, utils\nutils.rate = rates.slow\nutils.draw.began = time.time() / 7"
    assert run(start=start) == run(start=start)


@pytest.mark.slow
def test_a_scripts_class_runs_the_scripts_wrapper_of_a_modules_function(run, kernel):
    def trained(by):
        main = script(
            kernel,
            f"import functools, utils\n{WRAPS}\nrate = scaled(utils.rate, {by})\n"
            + METHOD % "rate()",
        )
        settings = SETTINGS | {"stop": {"rounds": 3}, "method": main.Scaled()}
        return library.run(
            library.Condition(task="task:Mine", seed=1, **settings), resume=True
        ).path

    Path("utils.py").write_text("def rate(): return 0.25")
    first = trained(1)
    second = trained(2)
    Path("method.py").write_text(METHOD % 0.5)
    assert model_of(first) != model_of(second) == model_of(run(runs="fresh"))


@pytest.mark.slow
@pytest.mark.real
def test_a_real_run_is_refused_for_a_value_of_the_scripts_thread(run):
    Path("utils.py").write_text("import threading\nits = threading.local()\ndef rate(): return 0.1")
    run(start="import utils\nutils.its.rate = 0.3")
    settings = SETTINGS | {"stop": {"rounds": 1}, "method": "method:Scaled"}
    world = library.World(kind="real", workers=1, wait=False)
    assert (
        "`utils.its.rate`"
        in library.run(library.Condition(task="task:Mine", **settings), world).reason
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "wrapper", ["lambda: seed and 0.1", "(lambda seed: lambda: seed and 0.1)(seed)"]
)
def test_the_seeds_share_a_row_if_a_wrapper_reads_them(run, wrapper):
    start = "import functools, utils\nseed = %d\nutils.rate = functools.wraps(utils.rate)(%s)"
    for seed in 1, 2:
        run(seed, start=start % (seed, wrapper))
    assert rows() == ([2], [])


@pytest.mark.slow
def test_a_key_among_a_dicts_attributes_is_withheld_and_stays_no_item(run):
    Path("utils.py").write_text(
        "class A(dict): ...\nits = A(it=0.1)\ndef rate(): return sum(its.values())"
    )
    main = "import flame, utils\nfrom utils import its\nits.api_key = 'sword' + 'fish'\n"
    run(start=main + METHOD % "sum(its.values())")
    settings = SETTINGS | {"stop": {"rounds": 1}, "method": sys.modules["__main__"].Scaled()}
    ended = library.run(library.Condition(task="task:Mine", **settings))
    assert (ended.verdict, files_with("swordfish")) == ("COMPLETED", [])


ODD = """
import functools, pydantic, time, types
class Settings(pydantic.BaseModel): _password: str = "swordfish"
class Database:
    @staticmethod
    def connect(password="swordfish"): ...
def timed(f):
    last = time.perf_counter()
    return functools.wraps(f)(lambda: (last, f())[1])
@timed
def rate(): return 0.1
rate.seconds = time.perf_counter()
def itself(): ...
functools.wraps(itself)(itself)
class Lazy(types.ModuleType):
    def __init__(self): ...
    def __getattr__(self, name): raise ModuleNotFoundError(name)
lazy = Lazy()
"""


def test_a_definition_counts_without_its_keys_and_timers(run):
    Path("utils.py").write_text(ODD)
    first = run()
    assert run() == first
    assert not any(b"swordfish" in it.read_bytes() for it in first.rglob("*") if it.is_file())


@pytest.mark.slow
def test_the_scripts_helpers_for_logs_do_not_count(run, monkeypatch):
    monkeypatch.setattr(sys, "stdout", sys.stdout)
    monkeypatch.setattr(logging.getLogger("mine"), "filters", [])
    Path("logs.py").write_text(
        "def keep(it): return 0\nclass Tee:\n def write(*_): ...\n flush = write"
    )
    edit("utils.py", "return 0.1 * 2", "print(); logging.getLogger('mine').error(''); return 0.1")
    edit("utils.py", "import argparse", "import argparse, logging")
    start = "import logging, logs, sys\nsys.stdout = logs.Tee()\n"
    first = run(start=(start := f"{start}logging.getLogger('mine').addFilter(logs.keep)"))
    edit("logs.py", "return 0", "return False")
    assert run(start=start) == first


@pytest.mark.slow
def test_a_module_counts_that_only_the_script_imports_if_a_run_calls_it(run):
    Path("utils.py").write_text("import sys\ndef rate(): return sys.modules['rul' + 'es'].rate()")
    Path("rules.py").write_text("def rate(): return 0.1")
    first = run(start="import rules")
    assert run(start="import rules") == first
    edit("rules.py", "0.1", "0.25")
    with pytest.warns(match="other contents of `rules.py`"):
        assert model_of(run(start="import rules")) != model_of(first)


@pytest.mark.slow
def test_a_module_counts_that_a_scripts_class_finds_by_a_computed_name(run, project, kernel):
    def run_script():
        forget_modules(project)
        text = (METHOD % "sys.modules['rul' + 'es'].rate()").replace("utils", "rules, sys")
        method = script(kernel, f"__file__ = 'script.py'\n{text}").Scaled()
        condition = library.Condition(task="task:Mine", method=method, **SETTINGS)
        return library.run(condition, resume=True).path

    Path("rules.py").write_text("def rate(): return 0.1")
    first = run_script()
    edit("rules.py", "0.1", "0.25")
    with pytest.warns(match="other contents of `rules.py`"):
        assert model_of(run_script()) != model_of(first)


@pytest.mark.slow
def test_a_file_counts_that_is_put_into_a_folder_which_the_run_has_made(run):
    read = "float(open('out/rate.txt').read()) if os.path.exists('out/rate.txt') else 0.1"
    Path("method.py").write_text(METHOD % f"os.makedirs('out', exist_ok=True) or ({read})")
    first = run()
    assert run() == first
    Path("out/rate.txt").write_text("0.3")
    with pytest.warns(match="other contents of `out/rate.txt`"):
        assert model_of(run()) != model_of(first)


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
    [
        ("TEMP", "os.environ['TEMP']"),
        ("rate", "open(os.path.expanduser(FILE)).read()"),
        ("USE_PROXY", "os.environ['USE_PROXY']"),
        ("rate", "open('.cache/rate').read()"),
    ],
)
def test_a_setting_in_an_exempt_place_counts(run, monkeypatch, tmp_path_factory, name, read):
    def write(text):
        monkeypatch.setenv("TEMP", text)
        monkeypatch.setenv("USE_PROXY", text)
        Path(".cache/rate").write_text(text)
        (home / ".config" / "rate").write_text(text)

    monkeypatch.setenv("HOME", str(home := tmp_path_factory.mktemp("home")))
    monkeypatch.setenv("USERPROFILE", str(home))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    (home / ".config").mkdir()
    Path(".cache").mkdir()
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
    for old, new in [("First", "First"), ("First", "Second")]:
        edit("utils.py", old, new)
        assert model_of_this_script() == right


def model_of_this_script():
    settings = SETTINGS | {"stop": {"rounds": 3}, "method": "method:Scaled"}
    return model_of(library.run(library.Condition(task="task:Mine", **settings)).path)


@pytest.mark.slow
@pytest.mark.parametrize("given", ["utils.other", "lambda: 0.3"])
def test_a_function_that_the_script_sets_survives_a_second_import(run, kernel, given):
    Path("config.py").write_text("WIDTH = 1")
    edit("utils.py", "TITLE =", "import config\ndef other(): return 0.3\nTITLE =")
    Path("method.py").write_text(METHOD % 0.3)
    right = model_of(run(runs="fresh"))
    Path("method.py").write_text(METHOD % "utils.rate()")
    forget_modules(Path.cwd())
    script(kernel, f"__file__ = 'script.py'\nimport utils\nutils.rate = {given}")
    for width in (1, 2):
        Path("config.py").write_text(f"WIDTH = {width}")
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".*has changed `config.WIDTH`")
            assert model_of_this_script() == right
