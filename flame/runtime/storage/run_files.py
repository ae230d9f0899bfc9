"""The files that each process of a run writes, and the run's verdict.

condition.json                              once, before anything starts
journal/<process>-<incarnation>.jsonl
telemetry/<process>-<incarnation>.jsonl     of a simulation: .blocks
blobs/<process>-<incarnation>.pack
verdict.json                                once, at the end
"""

import platform
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

import orjson

from flame.config.condition import Condition
from flame.config.fingerprint import condition_fp, run_fp
from flame.config.latency import read_law
from flame.config.world import World
from flame.core.device_profile import Profile
from flame.core.messages import SERVER, Presence
from flame.core.metric_direction import declared_directions
from flame.core.tensor import digest_of
from flame.core.time import in_seconds
from flame.fleet.work_durations import profiles
from flame.policies.plugins import outside
from flame.policies.server_log import logged_directions
from flame.roles.server import ServerRole
from flame.runtime.compute.host import kernels, processor
from flame.runtime.storage.journal import Header, Inputs, Journal, JournalPlace, NoJournal
from flame.runtime.storage.tensor_store import PackWriter
from flame.store.parent_classes import lineages_of
from flame.store.provenance import ROUNDING, Host
from flame.store.rundir import STORED_FORMAT, Parent, Verdict
from flame.system.durable_files import write_durably
from flame.system.flame_source import code_digest
from flame.tasks.task import Facts
from flame.telemetry.column_blocks import BlockWriter
from flame.telemetry.records import LISTED, RunMeta
from flame.telemetry.writer import TelemetryPlace, Writer

LIBRARIES = ("torch", "numpy", "transformers", "pydantic", "paho-mqtt", "amqtt")


@dataclass(frozen=True, slots=True)
class FilePositions:
    """Positions in the files of a process, to truncate them to."""

    journal: JournalPlace
    telemetry: TelemetryPlace


@dataclass(slots=True)
class RunFiles:
    """The journal and the telemetry of one process."""

    journal: Journal | NoJournal
    sink: Writer

    def place(self) -> FilePositions:
        """Return the current positions."""
        return FilePositions(self.journal.place(), self.sink.place())

    def close(self) -> None:
        self.journal.close()
        self.sink.close()


def open_books(
    run: Path,
    process: str,
    incarnation: str,
    condition: Condition,
    world: World,
    facts: Facts,
    nodes: list[str] | None = None,
    place: FilePositions | None = None,
    fingerprints: tuple[str, str] | None = None,
    run_name: str | None = None,
) -> RunFiles:
    """Open the files and write the process's RunMeta, or continue at `place`.

    nodes: the state machines of this process; None for all.
    fingerprints: of run and condition; None to compute them.
    run_name: of the run that will get the files; None for that in which they are written.

    Raises OSError if the disk fails.
    """
    fingerprints = fingerprints or (run_fp(condition), condition_fp(condition))
    simulated, name = world.kind == "sim", f"{process}-{incarnation}"
    sink = (BlockWriter if simulated else Writer)(
        run / "telemetry" / f"{name}.{'blocks' if simulated else 'jsonl'}",
        run_name or run.name,
        incarnation,
        "virtual" if simulated else "wall",
        world.level,
        place.telemetry if place else None,
    )
    if place is None:
        meta = run_meta(condition, world, facts, nodes, fingerprints)
        sink.write(nodes[0] if nodes else SERVER, 0, None, meta)
    if not world.journal:
        return RunFiles(NoJournal(place.journal.seq if place else 0), sink)
    kind = Inputs if simulated else Journal
    pack = None
    if world.blobs != "none":
        earlier = (each for each in run.glob(f"blobs/{process}-*.pack") if each.stem != name)
        budget = _blob_share(world, process) - sum(each.stat().st_size for each in earlier)
        pack = PackWriter(run / "blobs" / f"{name}.pack", buffered=simulated, budget=budget)
        for values in facts.init.values():
            pack.put(values)
    header = Header(
        run_name or run.name,
        incarnation,
        fingerprints[0],
        {name: values.digest for name, values in facts.init.items()},
        facts.bins,
        nodes,
        [*facts.samples.values()],
        world.level,
        pack is not None,
        kind is Journal,
        read_law(world.latency).model_dump() if world.latency else None,
        facts.layout,
        score=facts.score,
        spent=facts.spent,
        buffers=facts.buffers,
        labels=None if facts.labels is None else facts.labels.tolist(),
    )
    path, at = run / "journal" / f"{name}.jsonl", place.journal if place else None
    return RunFiles(kind(path, header, pack, buffered=simulated, place=at), sink)


def _blob_share(world: World, process: str) -> float:
    """Return a process's part of the budget. The server sees as much as all workers."""
    if world.kind == "sim":
        return world.blob_budget
    return world.blob_budget / (2 if process == SERVER else 2 * len(world.names))


def run_meta(
    condition: Condition,
    world: World,
    facts: Facts,
    nodes: list[str] | None = None,
    fingerprints: tuple[str, str] | None = None,
) -> RunMeta:
    """Return the first record of a process. The arguments are those of `open_books`."""
    devices = profiles(condition, facts.samples, facts.work)
    if nodes is None:
        lists_clients = world.level == "full" and condition.clients <= LISTED
        nodes = [SERVER, *(condition.nodes if lists_clients else ())]
    plug_ins = (each for phase in condition.phases.values() for each in outside(phase))
    directions = logged_directions(plug_ins)
    directions |= declared_directions(condition.task, condition.method, score=facts.score)
    # Clients keep the task's score, even if an algorithm's own one takes the name `score`.
    if (of_task := declared_directions(condition.task).get("score")) is not None:
        directions.setdefault(facts.score, of_task)
    return RunMeta(
        *fingerprints or (run_fp(condition), condition_fp(condition)),
        condition.seed,
        world.kind,
        condition.tier,
        condition.commit_order,
        condition.pacing,
        digest_of(facts.init),
        data_digest(facts),
        code_digest(),
        libraries(),
        facts.device,
        nodes,
        [devices[node].delay_ns if node in devices else 0 for node in nodes],
        facts.score,
        processor=processor(facts.device),
        kernels=kernels(facts.kernels),
        summary=facts.summary or None,
        lower_is_better=directions.pop("score", None),
        directions=directions or None,
    )


def presence(node: str, incarnation: str, profile: Profile, facts: Facts, code: str) -> Presence:
    """Return the announcement of a client. Its digests must match the server's."""
    return Presence(node, incarnation, profile, digest_of(facts.init), data_digest(facts), code)


def describe_host(device: str) -> Host:
    """Return what decides the last bits of the results that this process computes on a device."""
    host = {"device": device, "processor": processor(device), "kernels": kernels()}
    return host | {name: version for name, version in libraries().items() if name in ROUNDING}


def data_digest(facts: Facts) -> str:
    """Return the digest of data and frozen weights, which all processes must share."""
    return f"{facts.data}+{facts.model}"


@cache
def libraries() -> dict[str, str]:
    """Return the versions of libraries that can affect results."""
    found = {"python": platform.python_version()}
    for name in LIBRARIES:
        with suppress(PackageNotFoundError):
            found[name] = version(name)
    return found


def write_condition(
    run: Path, condition: Condition, world: World, parent: Parent | None = None
) -> None:
    """Write `condition.json`. parent: the run from which this one was forked."""
    plain = (
        STORED_FORMAT
        | {
            "condition": condition.model_dump(mode="json"),
            "world": world.model_dump(mode="json"),
            "run": run.name,
            "run_fp": run_fp(condition),
            "condition_fp": condition_fp(condition),
            "code": code_digest(),
            "libraries": libraries(),
        }
        | ({"lineages": lineages} if (lineages := lineages_of(condition)) else {})
        | ({"parent": asdict(parent)} if parent else {})
    )
    write_atomically(run / "condition.json", plain)


def verdict_of(server: ServerRole, verdict: str, reason: str, wall_s: float) -> Verdict:
    """Return the verdict of a run, given its server."""
    at, virtual = server.cycle.progress, in_seconds(server.time.free_at)
    return Verdict(
        verdict,
        reason,
        at.cycle,
        at.model_version,
        server.accepts,
        wall_s,
        virtual,
        virtual / wall_s if wall_s else None,
    )


def write_verdict(run: Path, verdict: Verdict) -> None:
    write_atomically(run / "verdict.json", asdict(verdict))


def write_atomically(path: Path, plain: Any) -> None:
    """Write JSON so that readers never see a part of it, even after a loss of power."""
    write_durably(path, orjson.dumps(plain, option=orjson.OPT_INDENT_2))
