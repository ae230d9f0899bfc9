"""A script's classes under another Python than the one that has stored them."""

import os
import shutil
import subprocess
from pathlib import Path

import cloudpickle
import pytest
import torch
from safetensors.torch import load_file

import flame as library
from flame.launch.resumption.run_request import note_earlier_sources
from flame.store.rundir import RunDir
from flame.user_code.code_copy import EARLIER_SOURCES
from flame.user_code.script_classes import PickledClasses
from flame.user_code.value_digests import ValueDigest
from tests.archives import unpack
from tests.store.other_code import vouch_for_all
from tests.user_code.conftest import model_of, script
from tests.waiting import EVENT_S

HERE = Path(__file__).parent
PLAIN = '''
import enum
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import NamedTuple

STEPS = [lambda x: x + 1, lambda x: x * 10, *[lambda x, k=k: x - k for k in (2, 3)]]

class Pair(NamedTuple):
    left: int
    right: int = 5

class Way(enum.Enum):
    UP = 1

@dataclass(frozen=True, order=True)
class Options:
    size: int
    parts: list = field(default_factory=list)

@contextmanager
def doubled(x):
    """Twice as much."""
    yield 2 * x

class Own:
    def result(self):
        with doubled(Pair(3)._replace(left=4).left) as x:
            found = [step(x) for step in STEPS]
        return found, replace(Options(1), size=Way.UP.value + 1), Options(1) < Options(2), Pair(0)
'''
RESULT = "([9, 80, 6, 5], Options(size=2, parts=[]), True, Pair(left=0, right=5))"
LOADER = """
import pickle, sys, types
from functools import partial
from pathlib import Path

# This Python may lack flame's libraries, and the loader needs none.
for name in ("flame", "flame.system", "flame.user_code"):
    sys.modules[name] = types.ModuleType(name)
    sys.modules[name].__path__ = [str(Path(sys.argv[1], *name.split(".")))]
from flame.user_code.recompiler import MissingDefault, Recompiler

class Unpickler(pickle.Unpickler):
    def find_class(self, module, name):
        if name == "_MISSING_TYPE":
            return MissingDefault
        return recompiler.replacement(module, name, partial(super().find_class, module, name))

    def persistent_load(self, path):
        return path[1].decode()

recompiler = Recompiler(pickle.loads(Path("texts").read_bytes()))
[own], _ = Unpickler(open("pickled", "rb")).load()
recompiler.finish()
print(own().result())
"""


@pytest.mark.parametrize("python", ["python3.14", "python3.15"])
def test_the_loader_compiles_the_stored_source(kernel, project, python):
    if shutil.which(python) is None:
        pytest.skip(f"`{python}` isn't installed")
    cells = PickledClasses.of([script(kernel, PLAIN).Own])
    Path("pickled").write_bytes(cells.pickled)
    Path("texts").write_bytes(cloudpickle.dumps(cells.texts))
    shutil.copytree(Path(cloudpickle.__file__).parent, "libraries/cloudpickle")
    done = subprocess.run(
        [python, "-B", "-c", LOADER, Path(library.__file__).parents[1]],
        env=os.environ | {"PYTHONPATH": "libraries"},
        capture_output=True,
        text=True,
        timeout=EVENT_S,
        check=False,
    )
    assert done.stdout.strip() == RESULT, done.stderr


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [
        ("Twice as much.", "More.", True),
        ("import enum", "# A comment.\nimport enum", True),
        ("def doubled(x):", "def doubled(\n    x: int,\n) -> int:", True),
        ("found = [", "found: list = [", True),
        ("x * 10", "x * 11", False),
        ("lambda x: x + 1, lambda x: x * 10", "lambda x: x * 10, lambda x: x + 1", False),
        ("yield 2", "yield 3", False),
        ("right: int = 5", "right: int = 6", False),
        ("default_factory=list", "default_factory=tuple", False),
        ("frozen=True, order=True", "frozen=True", False),
    ],
)
def test_a_class_is_known_by_its_syntax_tree(kernel, monkeypatch, old, new, is_same):
    monkeypatch.delattr("flame.user_code.value_digests.parts_of_code")  # no bytecode may count
    before = ValueDigest(script(kernel, PLAIN).Own).digest
    assert (ValueDigest(script(kernel, PLAIN.replace(old, new)).Own).digest == before) == is_same


def test_a_script_that_is_edited_meanwhile_keeps_the_text_that_it_runs(kernel, monkeypatch):
    own = script(kernel, PLAIN).Own
    monkeypatch.setattr("flame.system.import_snapshot.SCRIPT", PLAIN.encode())
    Path("script.py").write_text(PLAIN.replace("x * 10", "x * 12").replace("(3)", "(7)"))
    assert [*PickledClasses.of([own]).texts.values()] == [PLAIN]


def test_a_wrapper_of_torch_is_compiled_from_todays_torch(kernel, monkeypatch):
    text = "from torch import *\nclass Own:\n @no_grad()\n def f(_): return is_grad_enabled()"
    cells = PickledClasses.of([script(kernel, text).Own])
    monkeypatch.setattr("flame.user_code.script_classes.PYTHON", "3.99")
    assert cells.load()[0][0]().f() is False


@pytest.fixture
def old(project):
    """Return the whole and the interrupted run of release 0.13 and Python 3.11."""
    unpack(HERE / "python-3.11.tar.xz", project)
    runs = [next(Path(folder).iterdir()) for folder in ("whole", "cut")]
    for run in map(RunDir, runs):
        assert (run.code.cells.python, run.release) == ("3.11", (0, 13))
        run.trust_code()
    return runs


def assert_same_weights(one, other):
    torch.testing.assert_close(*(load_file(run / "model.safetensors") for run in (one, other)))


@pytest.mark.slow
@pytest.mark.warns("this is the server's model")
def test_a_run_of_python_3_11_gives_its_models_and_replays(old, flame):
    [run] = library.open_runs(old[0])
    assert run.model().state_dict().keys() == load_file(old[0] / "model.safetensors").keys()
    assert run.model()(torch.ones(3, 4)).shape == (3, 2)
    assert flame("export", "model", str(old[0]), "--client", "1", "--out", "one").exit_code == 0
    replayed = flame("replay", str(old[0]))
    assert (replayed.exit_code, "identical" in replayed.output) == (0, True)


@pytest.mark.slow
def test_a_run_of_python_3_11_resumes_and_forks(old, flame):
    whole, cut = old
    assert flame("resume", str(cut)).exit_code == 0
    assert_same_weights(cut, whole)
    forked = flame("resume", str(whole), "--fork-at", "2", "--set", "server_opt.lr=0.5")
    assert forked.exit_code == 0, forked.output
    [fork] = {*Path("whole").glob("*_sim")} - {whole}
    assert model_of(fork) != model_of(whole)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_the_script_of_such_runs_resumes_keeps_or_replaces_them(old, kernel, monkeypatch):
    text = (HERE / "scripted.py").read_text().partition("if __name__")[0]
    asked, (whole, cut) = script(kernel, text).condition(5), old
    with pytest.warns(UserWarning, match="didn't record which files"):
        assert_same_weights(library.run(asked, runs="whole", resume=True).path, whole)
    vouch_for_all(monkeypatch)
    assert library.run(asked, runs="cut", resume=True).path == cut
    table = library.open_runs("whole").table()
    assert (table.frame.height, table.notes[0]) == (1, "runs left out: 1 replaced by later ones")


@pytest.mark.slow
def test_each_class_of_a_script_takes_the_row_of_its_earlier_runs(old, kernel):
    text = (HERE / "scripted.py").read_text().partition("if __name__")[0]
    asked = script(kernel, text).condition(5)
    EARLIER_SOURCES.clear()
    # As in an experiment, another algorithm comes first and links only the task.
    first = library.Condition(task=asked.task, baseline="fedavg", stop={"rounds": 5})
    note_earlier_sources(first, Path("whole"))
    with pytest.warns(UserWarning, match="didn't record which files"):
        library.run(asked, runs="whole", resume=True)
    assert library.open_runs("whole").table().frame.height == 1
