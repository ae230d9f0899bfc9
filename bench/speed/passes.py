"""Counts the calls of torch in a job of FluxTune, with and without `estimator.chunk`.

    python -m bench.speed.passes [MODEL] [--data NAME]      after `make data`

The adapters are those of the experiment `original`. Views aren't counted, as they start no kernel.
"""

import warnings
from argparse import ArgumentParser
from typing import Any

from torch.utils._python_dispatch import TorchDispatchMode

import flame
from flame.core.computations import Work, Worked
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import distance, norm, vector

ADAPTERS = {"type": "adapter", "width": 48, "activation": "relu", "reads": "layer_norm"}
TASK = {"type": "text", "trainable": ADAPTERS, "pooling": "first_relu", "init": "normal"}


class Count(TorchDispatchMode):
    calls = 0

    def __torch_dispatch__(
        self, function: Any, types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        self.calls += not function.is_view
        return function(*args, **(kwargs or {}))


def main() -> None:
    parser = ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("model", nargs="?", default="distilbert/distilbert-base-uncased")
    parser.add_argument("--data", default="r8")
    asked = parser.parse_args()
    warnings.simplefilter("ignore")
    task = TASK | vars(asked) | {"tokens": 16, "padding": "minimal"}
    opened, looped = None, None
    for chunk in (1, 10):
        method = {"estimator": {"type": "central_difference", "chunk": chunk}}
        sizes = {"clients": 100, "stop": {"cycles": 1}, "kernels": "plain"}
        condition = flame.Condition(task=task, baseline="fluxtune", method=method, **sizes)
        learner = open_learner(condition, task=opened)
        opened = learner.task
        with Count() as count:
            worked = learner.run(Work("t00", 0, 0, 1, dict(learner.facts.init)))
        assert isinstance(worked, Worked)
        update = vector(worked.sent["delta"])
        looped = update if looped is None else looped
        gap = distance(update, looped) / norm(looped)
        print(
            f"chunk {chunk:2}: {count.calls:5} calls, the update differs by {gap:.1e} of its norm"
        )


if __name__ == "__main__":
    main()
