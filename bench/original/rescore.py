"""The accuracy of a run's last model on more test rows than its curve has.

    python -m bench.original.rescore RUN [--rows N]

All seeds are scored on the same few rows, so more seeds can't show whether these are easy or hard.
"""

from argparse import ArgumentParser
from pathlib import Path

import torch

from flame.config.plug_in_code import with_its_code
from flame.core.computations import Evaluated
from flame.launch.results.export_command import open_trained
from flame.runtime.compute.learner_setup import open_learner
from flame.store.rundir import RunDir


def rescore(run: Path, rows: int | None, threads: int = 1) -> Evaluated:
    """Evaluate the last model on so many test rows, or on all of them for None."""
    _, weights = open_trained(run)
    with with_its_code(RunDir(run).runnable) as condition:
        evaluation = condition.eval.model_copy(update={"rows": rows})
        changed = condition.model_copy(update={"eval": evaluation, "threads": threads})
        learner = open_learner(changed, hosted=())
    with learner.threads():
        return learner.task.evaluate(weights)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("run", type=Path, help="the folder of a finished run")
    parser.add_argument("--rows", type=int, help="all by default")
    given = parser.parse_args()
    found = rescore(given.run, given.rows, torch.get_num_threads())
    print(f"{found.samples} rows: accuracy {found.score:.3f}, loss {found.loss:.3f}")
