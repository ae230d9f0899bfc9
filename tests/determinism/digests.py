"""The digest of a run: the released rows in order, and the model after each cycle.

Equal digests mean equal runs.

As a script, this module simulates `CONDITIONS` and prints their digests, so that a test can do it
with another hash seed:

    python -m tests.determinism.digests
"""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from hashlib import blake2b
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

import orjson
import pytest

from flame.config import Condition, World
from flame.core.messages import SERVER
from flame.roles.client import clients
from flame.roles.server import ServerRole
from flame.runtime.compute.executors import Executor, Inline
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.replay import recorded_steps
from flame.runtime.simulation import Outcome, Simulation
from flame.runtime.storage import run_files
from flame.runtime.storage.journal import Journal
from flame.runtime.storage.run_files import open_books, write_condition

TOY: dict[str, Any] = {
    "task": {"type": "toy", "features": 6, "samples": 24},
    "clients": 6,
    "stop": {"cycles": 20},
    "delays": {"values": [1.0, 1.0, 0.5, 2.0, 2.0, 1.5]},
    "select": "random",
    "server_opt": {"type": "sgd", "lr": 0.2},
    "eval": {"rows": 32, "seconds": 0.5},
    "payload": {"down": "once_per_version"},
}
CONDITIONS: dict[str, dict[str, Any]] = {
    "gated": {
        "loop": "sync",
        "buffer_size": 3,
        "concurrency": 3,
        "staleness": "exact",
        "method": {"type": "forward_gradient", "perturb": "guided"},
        "commit": [{"type": "variance", "threshold": 0.02}, {"type": "cap", "max": 3}],
    },
    "async": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 4,
        "commit": ["agg_goal"],
        "population": {"joins": {"t5": 2.0}, "leaves": {"t2": 3.0}},
    },
    "resized": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 4,
        "commit": [{"type": "variance", "threshold": 0.02}, {"type": "cap", "max": 6}],
        "sizes": {
            "type": "var_tracking",
            "target": 2,
            "step": 1,
            "window": 1,
            "goal_min": 1,
            "goal_max": 4,
        },
    },
    "weighed": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 4,
        "method": {
            "type": "forward_gradient",
            "perturb": {
                "type": "split",
                "shares": 2,
                "of": {"type": "best_of", "probes": 4, "coin": True},
            },
        },
        "rate": {"type": "grad_aware", "base": "felix", "floor": 0.5, "var_ref": 0.1},
        "staleness_unit": "cycle",
        "commit": [
            {"type": "variance", "threshold": 0.01},
            {"type": "plateau", "patience": 1},
            {"type": "n_eff", "n": 9},
            {"type": "cap", "max": 6},
        ],
        "network": {"seconds": 0.25, "down_mbit": 0.001, "up_mbit": 0.002},
        "server_opt": {"type": "clip", "norm": 1.0, "before": {"type": "adam", "lr": 0.1}},
    },
    "remembering": {
        "loop": "async",
        "buffer_size": 1,
        "concurrency": 3,
        "method": "scaffold",
        "staleness": "same_bin",
    },
    "choosing": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 3,
        "method": {"type": "local_sgd", "shares": "uniform"},
        "select": "power_of_choice",
        "rate": "refl",
        "availability": {"trace": "syn_20", "time_scale": 200},
        "awareness": "oracular",
        "changes": [
            {"cycle": 5, "set": {"select": "refl"}},
            {"cycle": 10, "set": {"select": "feddance"}},
            {"cycle": 15, "set": {"select": "oracle"}},
        ],
    },
}
"""Many delays are equal, so that an order which depends on anything but the keys would show."""


def condition(name: str, **changes: Any) -> Condition:
    """Return one of `CONDITIONS`, with `changes` applied."""
    return Condition.model_validate(TOY | CONDITIONS[name] | changes)


def simulate(
    run: Path,
    of: Condition,
    world: World | None = None,
    *,
    ties: Random | None = None,
    executor: Executor | None = None,
    learner: Learner | None = None,
    every_step: bool = True,
) -> Outcome:
    """Simulate into the directory `run`, as the launcher does.

    executor: closed by the caller.
    every_step: write all steps into the journal, as real processes do, and not only inputs.
    """
    world, learner = world or World(), learner or open_learner(of)
    facts = learner.facts
    write_condition(run, of, world)
    with writing_every_step() if every_step else nullcontext():
        books = open_books(run, "sim", "1", of, world, facts)
    try:
        return Simulation(
            ServerRole(of, facts, world.level),
            clients(of, facts, world.level),
            executor or Inline(learner),
            books.journal,
            books.sink,
            wire_roundtrip=world.wire == "roundtrip",
            ties=ties,
        ).run()
    finally:
        books.close()


def journal(run: Path) -> Path:
    """Return the journal of a simulation."""
    (path,) = (run / "journal").glob("sim-*.jsonl")
    return path


@contextmanager
def writing_every_step() -> Iterator[None]:
    """Let simulations write all steps, as real processes do, and not only their inputs."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run_files, "Inputs", Journal)
        yield


def write_steps(path: Path, header: bytes, recorded: list[Any]) -> None:
    """Write a journal with a valid chain of digests."""
    chain, out = b"", [header]
    for step in recorded:
        line = orjson.dumps(step)
        chain = blake2b(chain + line, digest_size=8).digest()
        out.append(b'{"step":' + line + b',"chain":"' + chain.hex().encode() + b'"}')
    path.write_bytes(b"\n".join(out) + b"\n")


def sequence(run: Path) -> tuple[list[Any], list[str]]:
    """Return the keys of the released rows, and the model's digest after each cycle."""
    released: list[Any] = []
    models: list[str] = []
    for path in sorted((run / "journal").glob("*.jsonl")):
        for step in recorded_steps(run, path):
            if step["node"] == SERVER:
                released += step["released"]
                records = (
                    effect["record"] for effect in step["effects"] or () if effect["kind"] == "emit"
                )
                models += [record["model"] for record in records if record["kind"] == "agg_round"]
    return released, models


def digest(run: Path) -> str:
    """Return the digest of a run.

    Raises ValueError if nothing was released, because two empty runs prove nothing.
    """
    released, models = sequence(run)
    if not released or not models:
        raise ValueError(f"`{run.name}` has no released row or no close; has it a journal?")
    return blake2b(orjson.dumps([released, models]), digest_size=16).hexdigest()


def main() -> None:
    """Print the digest of each condition."""
    for name in CONDITIONS:
        with TemporaryDirectory() as folder:
            simulate(Path(folder), condition(name))
            print(name, digest(Path(folder)))


if __name__ == "__main__":
    main()
