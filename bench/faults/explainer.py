"""Measures how often the explainer names the right cause and the right step.

    python -m bench.faults.explainer [--each 10] [--seed 0] [--causes RACE,LOST] [--runs DIR]

Each case is a pair of runs of the toy task: a clean simulation, and a real run with one injected
fault. The fault is injected into its code (`bench.faults.injected_faults`), its processes or its
journal.

The explainer must name the injected cause, and the step at which the runs first differ. This script
finds that step by a simple comparison of both journals, which shares no code with the explainer.

Every pair counts, and none is made again. A fault can change nothing, and a busy machine can swap
two other updates before it. Such a pair has no known answer, and counts as not correct.

50 cases take half an hour on two cores.
"""

import argparse
import os
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import islice, zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson

import flame
from bench.faults import injected_faults
from flame.config import Condition, World
from flame.launch.run import RunJob
from flame.real.processes import process_group
from flame.runtime.replay import recorded_steps
from flame.store.rundir import RunDir
from flame.telemetry.checksums import write_checksums
from flame.telemetry.reader import Telemetry
from parity.explainer.difference_search import explain
from parity.run_pair import Pair, Run
from tests.determinism.digests import write_steps
from tests.pairs.support import ASYNC, Harm, freeze_worker, kill_worker

PLAIN_MAINS = process_group.worker_main, process_group.server_main

APART: dict[str, Any] = {
    "baseline": "apart",
    "clients": 4,
    "buffer_size": 4,
    "concurrency": 4,
    "loop": "sync",
    "staleness": "exact",
    "commit": ["agg_goal"],
    "commit_order": "arrival",
    "pacing": "relative",
    "delays": {"values": [0.6, 1.3, 2.0, 2.7]},
    "stop": {"cycles": 4},
    "limits": {"resend_s": 0.5, "heartbeat_s": 0.25, "grace_s": 1.5},
}
"""A condition in arrival order. Updates arrive so far apart that only a fault can swap them."""

QUICK: dict[str, Any] = ASYNC | {"limits": {"resend_s": 0.5, "heartbeat_s": 0.25, "grace_s": 1.5}}
"""A condition in stamp order."""


@dataclass(frozen=True, slots=True)
class Pairing:
    """A real run with a fault, and its simulation.

    step: first step of the real run that differs; None if the fault changed nothing.
    after: step after which the fault was injected; -1 if unknown.
    """

    real: Path
    sim: Path
    step: int | None
    after: int = -1

    @property
    def shows_fault(self) -> bool:
        """Whether the injected fault causes the first difference."""
        return self.step is not None and self.step > self.after


class Study:
    """Makes pairs of runs in one folder."""

    def __init__(self, runs: Path, broker: str, seed: int = 0) -> None:
        self.runs, self._broker, self._seed = runs, broker, seed

    def pair(
        self,
        shape: dict[str, Any],
        seed: int,
        ui: Any = None,
        what: Callable[[Path], dict[str, Any]] | None = None,
    ) -> Pairing:
        """Run a clean simulation, and a real run with a fault.

        shape: the condition, without its seed.
        ui: injects faults into the processes of the real run.
        what: returns the fault to inject into the code, given the folder of the simulation.
        """
        condition = Condition.model_validate(shape | {"seed": self._seed + seed})
        sim = flame.run(condition, World(kind="sim"), runs=self.runs).path
        done = what(sim) if what else {}
        if done:
            os.environ[injected_faults.FAULT] = orjson.dumps(done).decode()
            process_group.worker_main, process_group.server_main = (
                injected_faults.worker,
                injected_faults.server,
            )
        try:
            real = (
                RunJob(condition, World(kind="real", broker=self._broker), runs=self.runs)
                .make(ui)
                .path
            )
        finally:
            os.environ.pop(injected_faults.FAULT, None)
            process_group.worker_main, process_group.server_main = PLAIN_MAINS
        step = (
            first_step(real, sim, stamps=condition.tier == "exact", of=done.get("id"))
            if (real / "journal").is_dir()
            else None
        )
        return Pairing(real, sim, step)

    # ---- one method for each cause; `number` counts its cases

    def race(self, number: int) -> Pairing:
        """Two updates are due 4 ms apart, and the first one is sent 40 ms late."""
        close = APART | {"delays": {"values": [0.6, 1.3, 1.304, 2.7]}}
        return self.pair(
            close,
            number,
            what=lambda sim: {
                "what": "hold",
                "id": assigned_id(sim, "t1", number % 4),
                "seconds": 0.04,
            },
        )

    def overrun(self, number: int) -> Pairing:
        """A computation takes so long that the next client's update arrives first."""
        node, seconds = [("t0", 1.65), ("t1", 2.35), ("t2", 3.05)][number % 3]
        return self.pair(
            APART,
            number,
            what=lambda sim: {
                "what": "sleep",
                "id": assigned_id(sim, node, number % 4),
                "seconds": seconds,
            },
        )

    def lost(self, number: int) -> Pairing:
        """An update is never delivered.

        In arrival order the run goes on without it. In stamp order it waits until the ceiling of
        wall time.
        """
        if number % 2:
            shape, cycle = QUICK | {"stop": {"cycles": 20, "wall_s": 45.0}}, number
            return self.pair(
                shape, number, what=lambda sim: {"what": "drop", "id": accepted_id(sim, cycle, 1)}
            )
        shape = APART | {
            "buffer_size": 3,
            "delays": {"values": [0.6, 1.3, 2.0, 4.95]},
            "stop": {"cycles": 4, "wall_s": 60.0},
        }
        return self.pair(
            shape,
            number,
            what=lambda sim: {
                "what": "drop",
                "id": accepted_id(sim, 1 + number % 3, number // 2 % 2),
            },
        )

    def fault(self, number: int) -> Pairing:
        """A worker is killed for good (stamp order), or frozen until it is restarted (arrival
        order).

        In arrival order a killed worker would be back too soon to swap two updates.
        """
        if number % 2:
            shape = QUICK | {
                "limits": QUICK["limits"] | {"respawns": 0},
                "buffer_size": 2,
                "concurrency": 4,
            }
            ui = Harm(self.runs, 2 + number, kill_worker)
        else:
            shape, ui = APART, Harm(self.runs, 1 + number % 3, freeze_worker)
        made = self.pair(shape, number, ui)
        return made if made.step is None else replace(made, after=step_of_close(made.real, ui.at))

    def logic(self, number: int) -> Pairing:
        """A role or a computation isn't deterministic.

        The cases take turns: a selection, the result of a computation, a recorded effect.
        """
        if number % 3 == 0:
            return self.pair(QUICK, number, what=lambda sim: {"what": "choose", "call": 4 + number})
        if number % 3 == 1:
            return self.pair(
                QUICK, number, what=lambda sim: {"what": "round", "id": accepted_id(sim, number, 0)}
            )
        clean = self.pair(QUICK, number)
        return Pairing(clean.real, clean.sim, forge(clean.real, 5 + number))


# ---- which assignment gets the fault


def records(run: Path, kind: str) -> list[dict[str, Any]]:
    """Return the records of a kind, in the order in which they were written."""
    return [line["record"] for line in Telemetry(run / "telemetry").lines(kind)]


def assigned_id(sim: Path, node: str, cycle: int) -> int:
    """Return the id of a client's assignment in a cycle."""
    return next(
        each["id"]
        for each in records(sim, "dispatch")
        if each["trainer"] == node and each["at"]["cycle"] == cycle
    )


def accepted_id(sim: Path, cycle: int, place: int) -> int:
    """Return the id of the update that is accepted at `place` in a cycle, counted from 0."""
    return [
        each["id"]
        for each in records(sim, "accepted")
        if each["at"]["cycle"] == cycle and each["accepted"]
    ][place]


# ---- the first difference, by a simple comparison


def journal(run: Path) -> list[dict[str, Any]]:
    """Return the steps of the server."""
    path = next(
        path for path in (run / "journal").iterdir() if path.name.startswith(("aggregator", "sim"))
    )
    if path.name.startswith("sim"):
        steps = list(recorded_steps(run, path))
    else:
        steps = [orjson.loads(line)["step"] for line in path.read_bytes().splitlines()[1:]]
    return [step for step in steps if step["node"] == "aggregator"]


def step_of_close(run: Path, cycles: int) -> int:
    """Return the step in which cycle number `cycles` closed, counted from 1."""
    closes = (
        step["seq"]
        for step in journal(run)
        for effect in step["effects"] or []
        if effect.get("record", {}).get("kind") == "agg_round"
    )
    return next(islice(closes, cycles - 1, None))


def first_step(real: Path, sim: Path, stamps: bool, of: int | None = None) -> int | None:
    """Return the first step of the real run that differs from the simulation.

    Released rows, the content of updates, intrusions and selected clients are compared.

    stamps: compare stamps and timers too.
    of: the update that got the fault. The first difference must be at this update.

    None if there is no difference, or if it is at another update.
    """
    mine, theirs = list(_decisions(journal(real), stamps)), list(_decisions(journal(sim), stamps))
    for one, two in zip_longest(mine, theirs):
        if one is None or two is None or one[1] != two[1]:
            harmed = of is None or (
                two is not None and isinstance(two[1], tuple) and two[1][3] == of
            )
            return None if not harmed else one[0] if one is not None else journal(real)[-1]["seq"]
    return None


def _decisions(steps: list[dict[str, Any]], stamps: bool) -> Iterator[tuple[int, Any]]:
    brought: dict[int, Any] = {}
    for step in steps:
        event = step["event"]
        if event["kind"] == "received":
            brought[event["msg"]["id"]] = event["msg"]["payload"]
        if event["kind"] in ("peer_down", "stop_asked"):
            yield step["seq"], event["kind"]
        for stamp, rank, node, number in step["released"]:
            if stamps or rank == 5:
                yield (
                    step["seq"],
                    (
                        stamp if stamps else None,
                        rank,
                        node,
                        number,
                        brought.get(number) if rank == 5 else None,
                    ),
                )
        for effect in step["effects"] or []:
            if effect["kind"] == "emit" and effect["record"]["kind"] == "selection":
                yield step["seq"], effect["record"]["chosen"]


def forge(run: Path, number: int) -> int:
    """Change an effect in a journal, and return its step.

    number: which of the steps that send a message, counted from 0.

    The chain of digests and the checksums are written again, so that it doesn't count as corrupt.
    """
    path = run / "journal" / "aggregator-1.jsonl"
    header, *lines = path.read_bytes().splitlines()
    steps = [orjson.loads(line)["step"] for line in lines]
    forged = [
        step for step in steps if any(effect["kind"] == "send" for effect in step["effects"] or [])
    ][number]
    next(effect for effect in forged["effects"] if effect["kind"] == "send")["msg"]["draw"] += 1
    write_steps(path, header, steps)
    write_checksums(run)
    return int(forged["seq"])


# ---- the study


def main() -> None:
    """Print a line for each case, and the totals."""
    asked = _flags()
    right = exact = hidden = cases = 0
    with TemporaryDirectory() as folder:
        study = Study(asked.runs or Path(folder), asked.broker, asked.seed)
        for cause in asked.causes.split(","):
            for number in range(asked.first, asked.first + asked.each):
                made: Pairing = getattr(study, cause.lower())(number)
                story = explain(Pair(Run("real", RunDir(made.real)), Run("sim", RunDir(made.sim))))
                named, step = (story.cause, story.step) if story else (None, None)
                right = right + (made.shows_fault and named == cause)
                exact = exact + (made.shows_fault and step == made.step)
                hidden = hidden + (not made.shows_fault)
                cases = cases + 1
                print(
                    f"{cause:8} {number}  explained as {named}, step {step}, correct step"
                    f" {made.step}{_mismatch(cause, named, step, made)}",
                    flush=True,
                )
                if asked.runs is None and named == cause and step == made.step:
                    for path in (made.real, made.sim):
                        shutil.rmtree(path)
    print(f"\n{right} of {cases} causes and {exact} of {cases} steps are correct")
    print(f"in {hidden} pairs the injected fault wasn't the first difference")


def _mismatch(cause: str, named: str | None, step: int | None, made: Pairing) -> str:
    if not made.shows_fault:
        return "   the fault wasn't the first difference"
    return "" if (named, step) == (cause, made.step) else f"   WRONG {made.real}"


def _flags() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description="Whether the explainer names the cause and the step."
    )
    parser.add_argument("--each", type=int, default=10, help="cases of each cause")
    parser.add_argument("--first", type=int, default=0, help="number of the first case")
    parser.add_argument("--seed", type=int, default=0, help="seed of case 0")
    parser.add_argument("--causes", default="RACE,OVERRUN,LOST,FAULT,LOGIC")
    parser.add_argument("--runs", type=Path, help="keep the runs there")
    parser.add_argument(
        "--broker", default="mosquitto" if shutil.which("mosquitto") else "embedded"
    )
    return parser.parse_args()


if __name__ == "__main__":
    main()
