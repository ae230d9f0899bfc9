"""What the estimates start from: the notes of a trial, and this machine's cores and memory."""

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median

import psutil

from flame.config.condition import Condition
from flame.config.world import World
from flame.core.computations import Work
from flame.errors import ConfigError, TelemetryError
from flame.hardware.counted_work import CountedWork
from flame.launch.preflight.checks.message_size import oversized_message
from flame.launch.preflight.placement import Seat, seats
from flame.launch.preflight.preparation import prepare
from flame.launch.preflight.trial.notes import TrialNotes
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.pool_size import can_fork
from flame.runtime.compute.task_setting import device_for
from flame.store.files.counted_work import read_work
from flame.store.files.cpu_time import cpu_seconds
from flame.store.rundir import RunDir
from flame.system.cores_and_memory import available_memory, cores, peak_memory, usable_cores
from flame.system.machine import DRIVER
from flame.system.tracebacks import debugger_has_quit
from flame.tasks import gradient_cache
from flame.tasks.device import free, list_devices, release, visible
from flame.tasks.task import BATCHED_PASSES, FUSED_POOLING, FUSED_STEPS, LARGE_PRODUCTS, PLAIN

LEARNER_BYTES = 300 << 20
"""Minimum memory of a process with torch."""
ROUTINES_BYTES = 400 << 20
"""What oneDNN compiles for fast kernels on texts of all lengths, as measured with DistilBERT."""
NUMBA_BYTES = 125 << 20
KERNEL_BYTES = {
    FUSED_POOLING: NUMBA_BYTES,
    LARGE_PRODUCTS: 170 << 20,  # on texts of all lengths
    "int16": NUMBA_BYTES + ROUTINES_BYTES,
}
BROKER_BYTES = 80 << 20


@dataclass(frozen=True, slots=True)
class LearnerFacts:
    """Facts about the learner of a baseline.

    fault: why it can't be created; the other fields are then empty.
    skipped: what wasn't checked, since the user's code would have written a file.
    has_estimates: whether enough is known all the same to estimate the time and the disk space.
    data, model: digests. score: the name of the task's.
    unit_s, evaluate_s: measured seconds.
    device_bytes, server_bytes: GPU memory of a process that trains, and of the server.
    vector: size of theta in bytes.
    sent, kept: bytes of an upload, and of a client's memory.
    opening_s: seconds to load model and data.
    reusing_s: seconds of a unit of work whose gradient is at hand; None if none is ever reused.
    cached: bytes that caches add to each process with a learner.
    has_norms: whether the model has normalisation layers or buffers.
    forks: whether a pool can start at once, as forks of the run's process.
    round_size: as in `TrialNotes`.
    """

    fault: ConfigError | None = None
    skipped: str | None = None
    has_estimates: bool = True
    notes: tuple[str, ...] = ()
    data: str = ""
    model: str = ""
    score: str = ""
    parameters: int = 0
    bins: int = 0
    unit_s: float = 0.0
    evaluate_s: float | None = None
    device: str = "cpu"
    device_bytes: int = 0
    vector: int = 0
    samples: Mapping[str, int] = field(default_factory=dict)
    sent: int = 0
    kept: int = 0
    opening_s: float = 0.0
    reusing_s: float | None = None
    cached: int = 0
    server_bytes: int = 0
    has_norms: bool = False
    work: CountedWork | None = None
    forks: bool = True
    round_size: tuple[float, float] | None = None


@dataclass(frozen=True, slots=True)
class MachineResources:
    """Resources of this machine, in bytes.

    cores: usable by this process.
    available: free memory.
    gpus: all visible GPUs.
    needed: memory of the run's processes.
    held: maximum memory of its state machines.
    """

    cores: int
    available: int
    needed: int
    held: int = 0
    gpus: Sequence[str] = ()


def measure(
    condition: Condition, *worlds: World, done: Path | None = None, begun: RunDir | None = None
) -> LearnerFacts:
    """Prepare a condition for these worlds.

    done: its finished run, which needs no trial. begun: its run that will go on.
    """
    is_real = any(world.kind == "real" for world in worlds)
    try:
        with prepare(condition, worlds[0]) as prepared:
            if not prepared.open_sparingly():
                why = f"the task would write `{prepared.spared}`"
                skipped = f"model, data and algorithm weren't checked, since {why}"
                loaded = LearnerFacts(vector=prepared.spared_vector, cached=peak_memory())
                return replace(loaded, skipped=skipped, has_estimates=False)
            forks = can_fork(prepared.condition, prepared.learner)
            measured = replace(_opened(prepared.learner), forks=forks)
            if done is not None:
                with suppress(TelemetryError):
                    work = read_work(done, is_counted=condition.counts_work)
                    prepared.leave_open()
                    return replace(measured, work=work)
            if is_real and (fault := oversized_message(condition, prepared.learner.facts)):
                raise fault
            measured = _with_notes(
                measured, prepared.try_out(timed_for="real" if is_real else "sim", begun=begun)
            )
            if begun and not (measured.unit_s or is_real):
                measured = replace(measured, unit_s=_unit_s_so_far(begun, prepared.learner))
            prepared.leave_open()
    except ConfigError as error:
        if debugger_has_quit(error.what):  # so try no other baseline
            raise
        return LearnerFacts(error, has_estimates=False)
    release(measured.device)
    return measured


def _unit_s_so_far(run: RunDir, learner: Learner) -> float:
    """A run that goes on has no trial, so its own time stands for that of a job."""
    with suppress(TelemetryError):
        updates = run.verdict.accepts if run.verdict else run.telemetry.frame("accepted").height
        work = Work(learner.at_hand[-1], 1, 0, 1, {})
        return (cpu_seconds(run) or 0.0) / (updates or 1) / (learner.units(work) or 1)
    return 0.0


def _opened(learner: Learner) -> LearnerFacts:
    facts = learner.facts
    return LearnerFacts(
        notes=learner.notes,
        data=facts.data,
        model=facts.model,
        score=facts.score,
        parameters=facts.layout.size,
        bins=facts.bins,
        device=facts.device,
        vector=facts.init["theta"].nbytes,
        samples=facts.samples,
        sent=facts.init["theta"].nbytes,
        opening_s=learner.opening_s,
        cached=_bytes_of(facts.kernels or PLAIN),
        has_norms=bool(facts.layout.norms or facts.buffers),
    )


def _bytes_of(kernels: str) -> int:
    if known := [size for name, size in KERNEL_BYTES.items() if name in kernels]:
        return sum(known)
    return 0 if kernels in (PLAIN, FUSED_STEPS, BATCHED_PASSES) else ROUTINES_BYTES


def _with_notes(measured: LearnerFacts, notes: TrialNotes) -> LearnerFacts:
    if jobs := notes.jobs:
        unit_s = median(job.unit_s for job in jobs)
        measured = replace(measured, unit_s=unit_s, sent=jobs[0].sent, kept=jobs[0].kept)
    if notes.reusing_s is not None:
        cached = min(gradient_cache.MOST_BYTES, gradient_cache.MOST_GRADIENTS * measured.vector)
        measured = replace(measured, reusing_s=notes.reusing_s, cached=measured.cached + cached)
    return replace(
        measured,
        skipped=notes.line_on_files(),
        has_estimates=not notes.stopped_at or (bool(jobs) and not notes.lacks_counts),
        evaluate_s=notes.evaluate_s,
        device_bytes=notes.device_bytes,
        server_bytes=notes.server_bytes,
        work=notes.work,
        round_size=notes.round_size,
    )


def place_processes(condition: Condition, world: World) -> tuple[dict[str, Seat], dict[str, int]]:
    """Return where each process of a real run computes, and the free bytes of the GPUs in use.

    Raises ConfigError if a GPU doesn't exist.
    """
    names = [f"w{number}" for number in range(min(world.workers, condition.clients))]
    devices = list_devices(device_for(condition, world.device))
    release(devices[0])  # this process has tried the task there
    gpus = {device: free(device) for device in devices if device != "cpu"}
    return seats(names, gpus, cores() if world.pin else ()), gpus


def machine(processes: int, broker: bool) -> MachineResources:
    """Return the resources for a run with so many learner processes, each as large as this
    process.
    """
    own = max(psutil.Process().memory_info().rss, LEARNER_BYTES if processes else 0)
    needed = own * (1 + processes) + (BROKER_BYTES if broker else 0)
    return MachineResources(usable_cores(), available_memory(), needed, gpus=gpus_here())


def gpus_here() -> list[str]:
    """Return the visible GPUs, from torch if it is loaded, else from the driver."""
    return (
        visible()
        if "torch" in sys.modules
        else [f"cuda:{number}" for number, _ in enumerate(DRIVER.glob("*"))]
    )
