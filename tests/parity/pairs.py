"""Equal pairs for tests that change something in them.

Each pair is created once, and copied for every test. In the exact tier, the simulator writes both
runs on the toy task, and measured values are added to the real one. In the fidelity tier both are
synthetic, because statistics need longer runs.
"""

from pathlib import Path
from shutil import copytree, ignore_patterns

import numpy as np
from safetensors.numpy import load_file, save_file

from flame.config import Condition, World
from flame.core.time import SECOND
from flame.launch.run import run
from flame.store.rundir import RunDir, RunPair
from flame.telemetry.checksums import NAME as CHECKSUMS
from flame.telemetry.reader import COMPACTED
from tests.parity.edits import Edit, Line, renumber
from tests.parity.fixtures import write_pair


class Pairs:
    """The pairs that were created so far, in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._made: dict[str, RunPair] = {}

    def copy(self, condition: Condition, into: Path) -> RunPair:
        """Return a new copy of the pair with this condition."""
        key = condition.model_dump_json()
        if key not in self._made:
            folder = self._folder / str(len(self._made))
            exact = condition.tier == "exact"
            self._made[key] = (
                _simulated(condition, folder)
                if exact
                else write_pair(folder, condition, noise=(1, 1))
            )
        made = self._made[key]
        return RunPair(
            *(RunDir(copytree(run.path, into / run.label)) for run in (made.real, made.sim))
        )


def round_differently(pair: RunPair) -> None:
    """Make the simulation one of another processor, whose weights differ in their last bit."""
    edit, file = Edit(pair.sim), pair.sim.path / "model.safetensors"
    edit.set("run_meta", processor="another")
    edit.set("agg_round", model=lambda record: f"other {record.get('model')}")
    save_file({name: np.nextafter(each, 9) for name, each in load_file(file).items()}, file)


def _simulated(condition: Condition, folder: Path) -> RunPair:
    sim = run(condition, World(kind="sim", journal=False), runs=folder / "runs").path
    paths = [folder / sim.name.replace("_sim", "_real"), folder / sim.name]
    for path in paths:
        copytree(sim, path, ignore=ignore_patterns(COMPACTED, CHECKSUMS))
        (path / "journal").mkdir(exist_ok=True)
        (path / "journal" / "aggregator-1.jsonl").write_bytes(b'{"header":{}}\n')
    real = Edit(RunDir(paths[0]))
    real.stored(lambda stored: stored["world"].update(kind="real"))
    real.lines(_measured)
    virtual = RunDir(sim).verdict.virtual_s  # on a busy machine, it would be found too slow
    Edit(RunDir(paths[1])).verdict(wall_s=virtual / 50, sim_rate=50.0)
    return RunPair(*map(RunDir, paths))


def _measured(lines: list[Line]) -> list[Line]:
    """Add what a real run measures: phases, a wall clock and the lateness of updates."""
    out, received, closed = list[Line](), dict[int, float](), 0.0
    for line in lines:
        record, now = line["record"], line["t_ns"] / SECOND
        out.append(line)
        match record["kind"]:
            case "task_recv":
                received[record["id"]] = now
            case "trainer_round":
                record["phases"] |= {
                    "queue": 0.0,
                    "hold": now - received[record["id"]] - record["phases"]["compute"],
                }
            case "accepted":
                late = {
                    "id": record["id"],
                    "trainer": record["trainer"],
                    "late_s": 0.001,
                    "held_s": 0.0,
                    "kind": "lateness",
                }
                out.append(line | {"record": late})
            case "agg_round":
                record.update(
                    vclock_ns=None,
                    wall_s=now,
                    lag_s=0.001,
                    phases={"wait": now - closed, "work": 0.0},
                )
                closed = now
    return renumber(out)
