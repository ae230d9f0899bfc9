"""Tasks, methods and policies that are defined in a notebook or a script."""

import subprocess
import sys
from pathlib import Path
from threading import Lock

import pytest

import flame
from flame.launch.progress_ui import Ui
from flame.launch.run import resume
from flame.store.rundir import RunDir
from flame.user_code.script_classes import PickledClasses
from tests.refusals import assert_refused
from tests.user_code.conftest import SETTINGS, edit, model_of, result_of
from tests.waiting import COMMAND_S

CELL = """
import enum, os, signal
from dataclasses import dataclass
from functools import cache, cached_property
import numpy as np, torch
from torch import nn
import flame
from flame.policies.rate import Weight
from models import net

X = np.random.default_rng(1).normal(size=(96, 4)).astype("float32")
Y = torch.tensor(X[:, 0] > 0).long()
SHARE, NAMES, SEEN = 0.5, {"a", "b", "c"}, []

class Size(enum.Enum):
    SMALL = 8

@dataclass
class Split:
    at: int = 64

@cache
def split():
    return Split().at

class Net(nn.Module):
    def __init__(self, width):
        super().__init__()
        self.inner = net(width)

    def forward(self, x):
        return self.inner(x)

class Mine(flame.Task):
    @cached_property
    def width(self):
        return Size.SMALL.value + len(NAMES)

    def model(self):
        return Net(self.width)

    def train(self):
        return X[: split()], Y[: split()]

    def test(self):
        return X[split() :], Y[split() :]

class Noting(flame.FedAvg):
    def work(self, task, given):
        SEEN.append(given.version)
        if given.version == 3 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)
        return super().work(task, given)

class Share(flame.Policy):
    wants_running: bool = False

    def weigh(self, view):
        return Weight(SHARE)

def condition(**more):
    return flame.Condition(task=Mine(), method=Noting(), rate=Share(), **SETTINGS | more)
"""
CELL = f"SETTINGS = {SETTINGS}{CELL}"


@pytest.mark.slow
def test_they_train_like_the_same_classes_in_a_module(kernel):
    Path("in_file.py").write_text(CELL)
    in_cell = flame.run(kernel()(CELL).condition())
    assert set(in_cell.frame("accepted")["rate"]) == {0.5}
    assert model_of(in_cell.path) == model_of(flame.run(__import__("in_file").condition()).path)
    assert type(in_cell.model()).__name__ == "Net"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ("def model(self):", '# why\n\n    def model(self):\n        "The model."', False),
        ("Net(self.width)", "Net(\n            self.width,\n        )", False),
        ("SHARE, NAMES", "unused = 1\nSHARE, NAMES", False),
        ("self.inner(x)", "self.inner(-x)", True),
        ("default_rng(1)", "default_rng(2)", True),
        ("X[:, 0]", "X[:, 1]", True),
        ("= 0.5,", "= 0.25,", True),
        ("SMALL = 8", "SMALL = 9", True),
        ("at: int = 64", "at: int = 60", True),
    ],
)
def test_the_fingerprint_covers_what_they_use_in_any_kernel(kernel, old, new, counts):
    assert old in CELL
    before, after = (kernel()(cell).condition() for cell in (CELL, CELL.replace(old, new)))
    sources = [[made.task.source, made.rate.source] for made in (before, after)]
    assert (sources[0] != sources[1]) == counts


@pytest.mark.slow
def test_a_run_takes_the_values_of_its_start_and_changes_none(kernel):
    main = kernel()(CELL)
    condition = main.condition()
    first = result_of(flame.run(condition))
    assert (main.SEEN, result_of(flame.run(condition))) == ([], first)
    main.SHARE = 0.25
    later = flame.run(condition)
    assert set(later.frame("accepted")["rate"]) == {0.25}
    edit("models.py", "ReLU", "Tanh")
    results = [first, result_of(later), result_of(flame.run(condition))]
    assert [len(set(column)) for column in zip(*results, strict=True)] == [3, 3]


@pytest.mark.slow
def test_a_run_goes_on_when_its_kernel_is_gone(kernel, monkeypatch):
    main = kernel()(CELL)
    condition = main.condition(changes=[{"cycle": 1, "set": {"server_opt.lr": 0.5}}])
    whole = flame.run(condition)
    monkeypatch.setenv("INTERRUPT", "1")
    cut = RunDir(flame.run(condition, flame.World(checkpoint=1)).path)
    assert cut.verdict.verdict == "INTERRUPTED"
    kernel()
    Path("models.py").unlink()
    ui = type("Noted", (Ui,), {"noted": lambda self, text: pytest.fail(text)})()
    assert result_of(resume(cut.path, cut.runnable, cut.world, ui)) == result_of(whole)


def test_a_value_that_cannot_be_copied_is_named(kernel):
    main = kernel()(CELL + "import threading\nNAMES = threading.Lock()")
    assert_refused(main.condition, "`Mine.width` uses `NAMES`", "inside the function")


def test_the_locals_around_a_class_are_copied_only_if_it_uses_them():
    lock, unused, rate = Lock(), "a value that no method reads", 0.25

    def callback():
        return lock, unused

    class Part(flame.Policy):
        size: int = 1

    class Local(flame.Policy):
        part: "Part"

        def read(self):
            return rate

    cells = PickledClasses.of([Local])
    assert unused.encode() not in cells.pickled
    with cells.unpacked() as copies:
        copy = copies[Local.__qualname__](part={"size": 2})
        assert (copy.read(), copy.part.size) == (rate, 2)


@pytest.mark.slow
@pytest.mark.real
def test_a_script_gives_an_equal_pair_and_the_same_bits_in_a_pool(project):
    Path("paper.py").write_text(
        CELL
        + """
pair = flame.pair(condition(), wait=False, workers=1)
pooled = flame.run(condition(), flame.World(pool=1))
print(pair.verdict, pair.failed, pooled.verdict)
"""
    )
    done = subprocess.run(
        [sys.executable, "paper.py"], capture_output=True, text=True, timeout=COMMAND_S, check=False
    )
    assert done.stdout.split() == ["EQUAL", "[]", "COMPLETED"], done.stderr
    assert len({model_of(path) for path in Path("runs").iterdir()}) == 1
