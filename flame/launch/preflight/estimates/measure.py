"""Measures this machine before a run: cores, memory, and the time for a piece of work.

The trial has timed the jobs of a user's method. flame's own methods have no trial rounds, so a few
short jobs are timed here, and so is an evaluation. The first time fills caches and isn't counted.
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from statistics import median
from time import perf_counter

import psutil

from flame import vectors
from flame.config.condition import Condition
from flame.config.world import World
from flame.core.compute import Evaluate, Work, Worked
from flame.errors import ConfigError, TelemetryError
from flame.hardware.work import CountedWork
from flame.launch.preflight.checks.message_size import oversized_message
from flame.launch.preflight.placement import Gpu, Seat, seats
from flame.launch.preflight.preparing import PreparedRun, prepare
from flame.launch.preflight.trial.notes import JobNote
from flame.methods.algorithm import Algorithm
from flame.methods.local_sgd import LocalSgd
from flame.runtime.compute.learner import Learner, device_for
from flame.runtime.compute.sizing import runs_own_code
from flame.system.allocation import available_memory, cores, usable_cores
from flame.tasks import gradients
from flame.tasks.device import free, list_devices, peak, release, visible
from flame.tasks.task import PLAIN
from flame.telemetry.counted_work import read_work

REPEATS = 5
ENOUGH_S = {2: 0.2, 8: 0.02, 32: 0.0}
"""The rows of a timed batch, and the seconds from which a larger one isn't tried. Few rows take
longer each, for the call itself and for reading the weights.
"""
TIMED_TRAINERS = 3
"""Gradients of so many trainers are timed where they are reused, since texts differ in length."""
LONG_S, BRIEF_S = 2.0, 0.1
"""Stop repeating a task after so many seconds, if its time decides on a real run, and if not."""
ESTIMATED_FROM_S = 10 * LONG_S
"""An evaluation that would take longer is only estimated."""
STEPS = 4
"""So many local steps stand for the work of a simulated trainer."""
LEARNER_BYTES = 300 << 20
"""Minimum memory of a process with torch."""
ROUTINES_BYTES = 400 << 20
"""What oneDNN compiles for fast kernels on texts of all lengths, as measured with DistilBERT."""
BROKER_BYTES = 80 << 20
DRIVER = Path("/proc/driver/nvidia/gpus")


@dataclass(frozen=True, slots=True)
class LearnerFacts:
    """Facts about the learner of a baseline.

    fault: why it can't be created; the other fields are then empty.
    data, model: digests.
    unit_s, evaluate_s: measured seconds.
    device_bytes, aggregator_bytes: GPU memory of a process that trains, and of the aggregator.
    vector: size of theta in bytes.
    sent, kept: bytes of an upload, and of a trainer's memory.
    opening_s: seconds to load model and data.
    reusing_s: seconds of a unit of work whose gradient is at hand; None if none is ever reused.
    cached: bytes that caches add to each process with a learner.
    has_norms: whether the model has normalisation layers or buffers.
    """

    fault: ConfigError | None = None
    notes: tuple[str, ...] = ()
    data: str = ""
    model: str = ""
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
    aggregator_bytes: int = 0
    has_norms: bool = False
    work: CountedWork | None = None


@dataclass(frozen=True, slots=True)
class Machine:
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


def measure(condition: Condition, *worlds: World, done: Path | None = None) -> LearnerFacts:
    """Prepare a condition for these worlds. done: its finished run, which needs no trial."""
    is_real = any(world.kind == "real" for world in worlds)
    try:
        with prepare(condition, worlds[0]) as prepared:
            measured = _opened(prepared.learner)
            if done is not None:
                with suppress(TelemetryError):
                    work = read_work(done, is_counted=condition.counts_work)
                    prepared.leave_open()
                    return replace(measured, work=work)
            if is_real and (fault := oversized_message(condition, prepared.learner.facts)):
                raise fault
            measured = _with_times(measured, prepared, precise=is_real)
            prepared.leave_open()
    except ConfigError as error:
        return LearnerFacts(error)
    release(measured.device)
    return measured


def _opened(learner: Learner) -> LearnerFacts:
    facts = learner.facts
    return LearnerFacts(
        notes=learner.notes,
        data=facts.data,
        model=facts.model,
        parameters=facts.layout.size,
        bins=facts.bins,
        device=facts.device,
        vector=facts.init["theta"].nbytes,
        samples=facts.samples,
        sent=facts.init["theta"].nbytes,
        opening_s=learner.opening_s,
        cached=0 if facts.kernels in (None, PLAIN) else ROUTINES_BYTES,
        has_norms=bool(facts.layout.norms or facts.buffers),
    )


def _with_times(measured: LearnerFacts, prepared: PreparedRun, *, precise: bool) -> LearnerFacts:
    """precise: whether there is a real run, whose times must be measured and not estimated."""
    condition, learner, notes = prepared.condition, prepared.learner, prepared.try_out()
    opening_bytes = peak(measured.device)
    if jobs := notes.jobs or [*_timed_jobs(condition, learner, precise)]:
        unit_s = median(job.unit_s for job in jobs)
        measured = replace(measured, unit_s=unit_s, sent=jobs[0].sent, kept=jobs[0].kept)
    if (reusing_s := _reusing_s(learner)) is not None:
        cached = min(gradients.MOST_BYTES, gradients.MOST_GRADIENTS * measured.vector)
        measured = replace(measured, reusing_s=reusing_s, cached=measured.cached + cached)
    training_bytes = peak(measured.device)
    release(measured.device)
    evaluate_s = _evaluation_s(learner, precise) if condition.eval.every else None
    aggregator_bytes = max(opening_bytes, peak(measured.device))
    if (evaluate_s or 0.0) > ESTIMATED_FROM_S:  # no whole batch has been evaluated
        aggregator_bytes = max(aggregator_bytes, training_bytes)
    learner.gradients = gradients.GradientCache(learner.task)  # a run records its own hits
    return replace(
        measured,
        evaluate_s=evaluate_s,
        device_bytes=training_bytes,
        aggregator_bytes=aggregator_bytes,
        work=notes.work,
    )


def _first_job(learner: Learner, node: str) -> Work:
    return Work(node, 1, min(1, learner.facts.bins - 1), 1, dict(learner.facts.init))


def _timed_jobs(condition: Condition, learner: Learner, precise: bool) -> Iterator[JobNote]:
    method = condition.method
    if isinstance(method, Algorithm) and type(method) is not Algorithm:
        return  # it can't answer a made-up message
    if not precise and isinstance(method, LocalSgd) and runs_own_code(method):
        fewer = {"steps": min(STEPS, method.steps or STEPS)}
        learner = learner.with_method(method.model_copy(update=fewer))

    def run_afresh(work: Work) -> object:
        learner.gradients.clear()
        return learner.run(work)

    for node in reversed(learner.at_hand[-TIMED_TRAINERS:]):
        work = _first_job(learner, node)
        seconds, worked = _timed(partial(run_afresh, work), precise=precise)
        assert isinstance(worked, Worked)
        yield JobNote.of(work, worked, seconds / learner.units(work))
        if not learner.gradients.computed:
            return


def _reusing_s(learner: Learner) -> float | None:
    if not learner.gradients.computed:
        return None
    work = _first_job(learner, learner.at_hand[-1])
    learner.run(work)  # the cache verifies its first hit, which `_timed` doesn't count
    seconds = _timed(partial(learner.run, work), precise=False)[0]
    return seconds / learner.units(work) if learner.gradients.reused else None


def place_processes(condition: Condition, world: World) -> tuple[dict[str, Seat], list[Gpu]]:
    """Return where each process of a real run computes, and the GPUs that it uses.

    Raises ConfigError if a GPU doesn't exist.
    """
    names = [f"w{number}" for number in range(min(world.workers, condition.trainers))]
    devices = list_devices(device_for(condition, world.device))
    release(devices[0])  # this process has tried the task there
    gpus = [Gpu(device, free(device)) for device in devices if device != "cpu"]
    return seats(names, gpus, cores() if world.pin else ()), gpus


def _evaluation_s(learner: Learner, precise: bool) -> float | None:
    """Return the time of an evaluation; None if it is neither needed nor cheap to find out.

    It is extrapolated from a few training rows where that suffices, or where it takes very long.
    """
    task, weights, guess = learner.task, dict(learner.facts.init), None
    if task.test_size is not None and learner.at_hand:
        rows, theta = task.rows(learner.at_hand[-1]), vectors.vector(weights["theta"])
        for count, enough_s in ENOUGH_S.items():
            took = _timed(partial(task.objective(rows[:count]).losses, theta), precise=precise)[0]
            guess = took * task.test_size / len(rows[:count])
            if took > enough_s:
                break
    if not precise or (guess or 0.0) > ESTIMATED_FROM_S:
        return guess
    return _timed(partial(learner.run, Evaluate(1, weights)), precise=True)[0]


def _timed(call: Callable[[], object], *, precise: bool) -> tuple[float, object]:
    """Return the median time of several runs after the first one, and the result."""
    result = call()
    took: list[float] = []
    while len(took) < REPEATS and sum(took) < (LONG_S if precise else BRIEF_S):
        started = perf_counter()
        call()
        took.append(perf_counter() - started)
    return median(took), result


def machine(processes: int, broker: bool) -> Machine:
    """Return the resources for a run with so many learner processes, each as large as this
    process.
    """
    own = max(psutil.Process().memory_info().rss, LEARNER_BYTES if processes else 0)
    needed = own * (1 + processes) + (BROKER_BYTES if broker else 0)
    return Machine(usable_cores(), available_memory(), needed, gpus=gpus_here())


def gpus_here() -> list[str]:
    """Return the visible GPUs, from torch if it is loaded, else from the driver."""
    return (
        visible()
        if "torch" in sys.modules
        else [f"cuda:{number}" for number, _ in enumerate(DRIVER.glob("*"))]
    )
