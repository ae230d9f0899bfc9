"""Mistakes in a user's task or method.

Each gives one message that names the class and a remedy, before anything starts.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import flame
from flame.config.experiments import load
from flame.config.layers import Patch
from tests.cli.fixtures import Refused
from tests.refusals import assert_refused

MINE = """
import numpy as np
from torch import nn
import flame

X, Y = np.arange(96, dtype=np.float32).reshape(32, 3) / 96, np.arange(32) % 2

class Good(flame.Task):
    hidden: int = 2
    def model(self): return nn.Linear(3, self.hidden)
    def train(self): return X, Y
    def test(self): return X, Y
"""
TASKS: dict[str, tuple[str, list[str]]] = {
    "no model": ("model = flame.Task.model", ["`model`"]),
    "no module": ("def model(self): return 3", ["`model`", "torch.nn.Module"]),
    "no parameters": ("def model(self): return nn.Flatten()", ["parameters", "`requires_grad`"]),
    "a model that fails": ("def model(self): return nn.Linear(3)", ["`model`", "TypeError"]),
    "unequal lengths": ("def train(self): return X, Y[:-1]", ["`train`", "32", "31"]),
    "no samples": ("def test(self): return X[:0], Y[:0]", ["`test`", "0 inputs"]),
    "no pairs": ("def train(self): return 3", ["`train`", "(x, y)"]),
    "wrong shapes": ("def train(self): return X[:, :2], Y", ["`model`", "shapes"]),
    "wrong shapes in the test": ("def test(self): return X[:, :2], Y", ["`test`", "shapes"]),
    "labels out of range": ("def train(self): return X, Y + 1", ["`train`", "labels [1, 2]"]),
    "a loss that broadcasts": (
        "def loss(self, outputs, y): return (outputs[:, :1] - y) ** 2",
        ["`loss`", "[2, 2]", "one loss per sample"],
    ),
    "a loss that isn't finite": (
        "def loss(self, outputs, y): return outputs[:, 0] / 0",
        ["`loss`", "finite"],
    ),
    "a loss without gradient": (
        "def loss(self, outputs, y): return outputs[:, 0].detach()",
        ["grad"],
    ),
    "a client without samples": (
        "def clients(self, count): return [[0, 1], [2], [3], []]",
        ["3 of 4 clients", "at least one"],
    ),
    "a short column": (
        "def train(self): return X, Y, {'owner': Y[:3]}",
        ["`owner`", "(3,)", "32 samples"],
    ),
    "metrics that are no mapping": ("def metrics(self, outputs, y): return 0.5", ["`metrics`"]),
}
"""What is wrong in a task that is good else, and what the message says."""
METHODS: dict[str, tuple[str, list[str]]] = {
    "no work": ("", ["`work(task, given)`"]),
    "no answer": ("def work(self, task, given): return 0.5", ["`work`", "`flame.Answer`"]),
    "a short answer": (
        "def work(self, task, given): return flame.Answer({'delta': given.theta[1:]}, given.theta)",
        ["`delta`", "float32[8]"],
    ),
    "another name": (
        "def work(self, task, given): return flame.Answer({'gradient': given.theta}, given.theta)",
        ["gradient", "delta"],
    ),
    "work that fails": (
        "def work(self, task, given): return given.teta",
        ["AttributeError", "teta"],
    ),
}
NAMES: dict[str, tuple[str, list[str]]] = {
    "no such module": ("task=my_idea:Good", ["`my_idea:Good`", "`my_idea`"]),
    "no such class": ("task=my_ideas:God", ["`my_ideas:God`", "`Good`"]),
    "an unknown setting": (
        "task={type: 'my_ideas:Good', hiden: 8}",
        ["`my_ideas:Good`", "`hiden`", "`hidden`"],
    ),
    "a file that isn't there": ("task=more/my_idea.py:Good", ["`more/my_idea.py:Good`"]),
    "a file with the name of a module": ("task=more/json.py:Good", ["another module", "`json`"]),
    "too few samples": ("clients=33", ["my_ideas:Good", "`clients`"]),
}
CASES = [
    *(
        (name, f"class Mine(Good):\n    {text}", "task=my_ideas:Mine", ["my_ideas:Mine", *names])
        for name, (text, names) in TASKS.items()
    ),
    *(
        (
            name,
            f"class Mine(flame.Method):\n    {text or 'pass'}",
            "method=my_ideas:Mine",
            ["my_ideas:Mine", *names],
        )
        for name, (text, names) in METHODS.items()
    ),
    *((name, "", setting, names) for name, (setting, names) in NAMES.items()),
]


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder with the module `my_ideas.py`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield tmp_path
    sys.modules.pop("my_ideas", None)


@pytest.mark.slow_except(
    "no samples", "a loss without gradient", "a client without samples", "a short column"
)
@pytest.mark.parametrize(
    ("text", "setting", "names"), [case[1:] for case in CASES], ids=[case[0] for case in CASES]
)
def test_a_mistake_gives_one_message_before_anything_starts(
    refused: Refused,
    sections: dict[str, Any],
    folder: Path,
    text: str,
    setting: str,
    names: list[str],
) -> None:
    (folder / "my_ideas.py").write_text(MINE + text)
    sections["run_sets"]["small"] |= {"task": "my_ideas:Good", "method": "local_sgd"}
    message = refused(["run", "small", "--only", "gated", "--set", setting], *names)
    assert len(re.findall(r"\berror: ", message)) == 1, message
    assert_refused(
        lambda: flame.run(
            load().resolve("small", only=["gated"], patches=[Patch.parse(setting)])[0].condition
        ),
        *names,
    )
    assert not Path("runs").exists()


def test_a_class_without_a_source_file_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "made_up", ModuleType("made_up"))
    mine = type("Mine", (flame.Task,), {"__module__": "made_up"})
    assert_refused(
        lambda: flame.Condition(task=mine(), stop={"cycles": 1}), "`task`", "Mine", "no source file"
    )
