"""Users' programs under the defaults of Python: lazy annotations, and a fork server."""

import multiprocessing
from dataclasses import replace
from importlib import import_module

import pytest

import flame
from flame.system.processes import CAN_FORK
from flame.user_code.cells import Cells
from tests.user_code.conftest import SETTINGS, model_of

TYPED = """
from dataclasses import dataclass
from typing import TYPE_CHECKING
import torch
import flame
from task import Mine

if TYPE_CHECKING:
    from torch import Tensor

@dataclass
class Batch:
    x: Tensor
    y: list[Tensor]

class Net(torch.nn.Linear):
    def forward(self, x: Tensor, *, scale: Later = 1) -> Tensor:
        return super().forward(x) * scale

class Typed(Mine):
    def model(self) -> Tensor:
        return Net(4, 2)

class Plain(flame.Algorithm):
    lr = 0.3
    unused: Later = 0

    def fit(self, client: Tensor) -> None:
        for x, y in client.batches():
            batch = Batch(x, y)
            client.step(client.loss(client.model(batch.x), batch.y))

Later = int
"""
LOADING = """
import flame
from torch.utils.data import DataLoader
from task import Mine

class Squares:
    def __len__(self):
        return 3

    def __getitem__(self, row):
        return row * row

class Loading(flame.Algorithm):
    def fit(self, client):
        (squares,) = DataLoader(Squares(), 3, num_workers=1)
        client.log(total=float(squares.sum()))
        super().fit(client)
"""
SHORT = SETTINGS | {"stop": {"rounds": 1}}


@pytest.mark.parametrize("place", ["script", "module"])
def test_annotations_may_name_what_only_type_checkers_import(kernel, project, place):
    (project / "typed.py").write_text(TYPED)
    own = kernel()(TYPED) if place == "script" else import_module("typed")
    made = flame.run(flame.Condition(task=own.Typed(), method=own.Plain(), **SHORT))
    assert made.frame("accepted").height == 2
    quoted = kernel()(f"from __future__ import annotations{TYPED}")
    usual = flame.run(flame.Condition(task=quoted.Typed(), method=quoted.Plain(lr=0.3), **SHORT))
    assert model_of(made.path) == model_of(usual.path)


@pytest.mark.skipif(not CAN_FORK, reason="the manual asks for `num_workers=0` there")
@pytest.mark.parametrize("where", ["run", pytest.param("study", marks=pytest.mark.slow)])
def test_a_hook_may_read_a_class_of_its_script_in_workers(kernel, where):
    own, before = kernel()(LOADING), multiprocessing.get_start_method(allow_none=True)
    if where == "run":
        flame.run(flame.Condition(task=own.Mine(), method=own.Loading(), **SHORT))
        assert multiprocessing.get_start_method(allow_none=True) == before
    else:
        flame.experiment([own.Loading], task=own.Mine(), seeds=[1, 2], **SHORT)
    totals = [set(run.curve()["train_total"].drop_nulls()) for run in flame.open_runs("runs")]
    assert totals == [{5}] * (1 if where == "run" else 2)


def test_classes_of_another_python_are_refused_with_a_way_on(kernel):
    cells = replace(Cells.of([kernel()(LOADING).Loading]), python="3.11")
    with pytest.raises(ValueError, match=r"under Python 3\.11.*`flame export model`"):
        cells.unpacked().__enter__()
