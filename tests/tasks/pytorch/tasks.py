"""Small tasks that a test puts together from functions."""

from itertools import count

import torch
from torch import nn

import flame
from flame.core.computations import Evaluate, Work
from flame.runtime.compute.learner_setup import open_learner

X = torch.randn(80, 4, generator=torch.Generator().manual_seed(0))
Y = (X[:, 0] > 0).long()
_numbers = count()


def _method(function):
    return lambda self, *given: function(*given)


def subclass(base, **parts):
    """Return an instance of a new class. Its functions get no `self`."""
    members = {name: _method(each) if callable(each) else each for name, each in parts.items()}
    name = f"Made{next(_numbers)}"
    globals()[name] = type(name, (base,), members | {"__module__": __name__})
    return globals()[name]()


def task(x=X, y=Y, **parts):
    usual = {"model": lambda: nn.Linear(4, 2)}
    if "client_train" not in parts:
        usual |= {"train": lambda: (x[:40], y[:40]), "test": lambda: (x[40:], y[40:])}
    return subclass(flame.Task, **usual | parts)


def condition(task, **changes):
    usual = {"method": "local_sgd", "clients": 2, "buffer_size": 2, "concurrency": 2}
    return flame.Condition(task=task, **usual | {"stop": {"rounds": 2}} | changes)


def learner(task, hosted=None, **changes):
    return open_learner(condition(task, **changes), hosted=hosted)


def work(learner, seed=1, kept=None):
    return learner.run(Work("t1", 0, 0, seed, dict(learner.facts.init), kept or {}))


def evaluate(learner):
    return learner.run(Evaluate(0, dict(learner.facts.init)))


def first_model(learner):
    return learner.task.module(learner.facts.init).requires_grad_(False)


class Lazy(torch.utils.data.Dataset):
    def __init__(self, size, sample):
        self.size, self.sample = size, sample

    def __len__(self):
        return self.size

    def __getitem__(self, row):
        return self.sample(row)
