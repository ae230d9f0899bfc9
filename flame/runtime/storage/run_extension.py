"""Gives a longer run the checkpoint of a shorter one, and its files up to that checkpoint.

Stop rules change nothing before they apply. So the state is also that of the longer run, and the
files differ only where they name the run and its fingerprints.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from shutil import copyfileobj, copytree

from flame.config.condition import Condition
from flame.roles.server import RUNNING
from flame.runtime.storage.checkpoint import Checkpoint, NoCheckpoint
from flame.runtime.storage.memory_spill import SAVED
from flame.store.rundir import RunDir
from flame.telemetry.column_blocks import BlockWriter, read_blocks
from flame.telemetry.records import RunMeta


def take_over(shorter: RunDir, path: Path, condition: Condition) -> Checkpoint:
    """Fill the directory of the longer run. Raises NoCheckpoint, before it writes anything."""
    longer = RunDir(path)
    if condition.stop.runtime_s != shorter.condition.stop.runtime_s:
        raise NoCheckpoint("its checkpoint has the timer of its own `stop.runtime_s`")
    if len(shorter.run) != len(longer.run):  # positions in the files would move
        raise NoCheckpoint("it was renamed")
    checkpoint = Checkpoint.read(shorter.path)
    if checkpoint.state.server.phase != RUNNING:
        raise NoCheckpoint("its checkpoint is from after its last round")
    for folder in ("blobs", SAVED):
        if (shorter.path / folder).is_dir():
            copytree(shorter.path / folder, path / folder)
    checkpoint = Checkpoint.read(shorter.path, tensors_in=path)
    for file in (*shorter.path.glob("journal/*.jsonl"), *shorter.path.glob("telemetry/*.jsonl")):
        (path / file.parent.name).mkdir(exist_ok=True)
        with (path / file.parent.name / file.name).open("wb") as copy:
            copy.writelines(_renamed_lines(file, shorter, longer))
    for file in shorter.path.glob("telemetry/*.blocks"):
        grown = _copy_blocks(file, longer)
        place = replace(checkpoint.place.telemetry, size=checkpoint.place.telemetry.size + grown)
        checkpoint.place = replace(checkpoint.place, telemetry=place)
    checkpoint.state.server.condition = condition
    checkpoint.write(path)
    return checkpoint


def _renamed_lines(file: Path, shorter: RunDir, longer: RunDir) -> Iterator[bytes]:
    """The first line has the fingerprints. Those of telemetry all have the name of the run."""
    name = (shorter.run.encode(), longer.run.encode())
    with file.open("rb") as lines:
        first = lines.readline().replace(*name)
        first = first.replace(shorter.run_fp.encode(), longer.run_fp.encode())
        yield first.replace(shorter.condition_fp.encode(), longer.condition_fp.encode())
        for line in lines:
            yield line.replace(*name, 1) if file.parent.name == "telemetry" else line


def _copy_blocks(file: Path, longer: RunDir) -> int:
    """Copy the telemetry of a simulation, whose first block is its `run_meta`. Returns by how many
    bytes it has grown.
    """
    first = next(read_blocks(file))
    [line] = first.lines()
    fingerprints = {"fingerprint": longer.run_fp, "condition_fp": longer.condition_fp}
    target = longer.path / "telemetry" / file.name
    writer = BlockWriter(target, longer.run, line["incarnation"], line["clock"], longer.world.level)
    writer.write(line["node"], 0, None, RunMeta(**line["record"] | fingerprints))
    writer.close()
    grown = target.stat().st_size - first.end
    with file.open("rb") as rest, target.open("ab") as copy:
        rest.seek(first.end)
        copyfileobj(rest, copy)
    return grown
