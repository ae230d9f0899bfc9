"""Carries out a simulated run in its directory."""

from concurrent.futures import BrokenExecutor
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from time import monotonic
from traceback import format_exception

from flame.config.condition import Condition
from flame.config.world import World
from flame.core.events import StopAsked
from flame.core.messages import SERVER
from flame.core.time import in_seconds
from flame.launch.folder.stop_requests import StopRequest
from flame.launch.policy_guards import draw_guard
from flame.launch.preflight.preparation import PreparedRun
from flame.launch.preflight.trial.work_counts import form_counter
from flame.launch.progress_ui import Ui, warn_of_run
from flame.roles.server import ServerRole
from flame.runtime.compute.executor_lookup import executor_class
from flame.runtime.compute.executors import Executor
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import opener_for
from flame.runtime.compute.pool_size import combining_here, local_executor
from flame.runtime.compute.ray_executor import Ray, inputs_of
from flame.runtime.compute.stacked_clients import why_alone
from flame.runtime.compute.trial_results import ReusingExecutor
from flame.runtime.latency import latency_of
from flame.runtime.resource_meter import Meter
from flame.runtime.run_assembly import Roles
from flame.runtime.simulation import Simulation, SimulationState
from flame.runtime.storage.checkpoint import Checkpoint, Checkpoints
from flame.runtime.storage.client_models import ClientModelFiles
from flame.runtime.storage.memory_spill import SPILLED, Spill
from flame.runtime.storage.run_files import (
    RunFiles,
    open_books,
    run_meta,
    verdict_of,
    write_verdict,
)
from flame.runtime.storage.trained_model import write_model
from flame.store.files.cpu_time import CpuLog
from flame.store.provenance import Host, host_differences, origin_of
from flame.store.rundir import RunDir, Verdict
from flame.system.time_limits import Ceilings
from flame.system.tracebacks import CRASHES, describe_error
from flame.system.warning import inform
from flame.telemetry.records import AggEval, AggRound, StepTiming

SAMPLE_S = 0.25
"""A simulation measures its use of CPU and memory at most once in so many seconds."""


def simulate(
    path: Path,
    prepared: PreparedRun,
    ui: Ui,
    asked: StopRequest,
    checkpoint: Checkpoint | None = None,
    has_moved: bool = False,
    earlier_cycles: int = 0,
) -> Verdict:
    """Simulate a prepared run to its end, and write its model and verdict into its folder.

    has_moved: whether the run is resumed on another kind of host.
    earlier_cycles: how many cycles the run had closed when it was interrupted.
    """
    condition, world, learner = prepared.condition, prepared.world, prepared.learner
    place = checkpoint.place if checkpoint else None
    run_files = open_books(path, "sim", "1", condition, world, learner.facts, place=place)
    if checkpoint is not None and has_moved:
        meta = run_meta(condition, world, learner.facts)
        run_files.sink.write(SERVER, checkpoint.state.now, None, meta)
    watcher = _Watcher(
        ui, Ceilings(condition.stop.wall_s, condition.stop.cpu_s), asked, earlier_cycles
    )
    kept = checkpoint.state if checkpoint else None
    try:
        with closing(run_files):
            watcher.cpu = CpuLog(path, goes_on=kept is not None)
            roles = _roles(path, prepared, kept)
            with closing(_executor(path, prepared)) as executor:
                simulation = _driver(path, prepared, roles, executor, run_files, watcher)
                outcome = simulation.run(kept)
                counts = executor.counts()
                watcher.cpu.write()  # the pool's processes must still exist for this
            timing = StepTiming("loop", outcome.wall_s, counts, asleep_s=outcome.asleep_s)
            for record in filter(None, [timing, watcher.meter.report()]):
                run_files.sink.write(SERVER, outcome.now, None, record)
            _write_results(path, learner, roles.server, simulation)
            verdict = verdict_of(roles.server, outcome.verdict, outcome.reason, outcome.wall_s)
    except Exception as error:  # the run's folder must say why it has failed
        _keep_error(path, "".join(format_exception(error)), error)
        verdict = replace(watcher.so_far, reason=describe_error(error))
        if isinstance(error, BrokenExecutor | EOFError | ConnectionError) and (
            why := asked.after_a_death()
        ):
            verdict = replace(verdict, verdict="INTERRUPTED", reason=why)
    write_verdict(path, verdict)
    return verdict


def _roles(path: Path, prepared: PreparedRun, kept: SimulationState | None) -> Roles:
    condition, learner, facts = prepared.condition, prepared.learner, prepared.learner.facts
    roles = (
        Roles(kept.server, kept.clients) if kept else Roles.new(condition, prepared.world, facts)
    )
    if counter := form_counter(condition, facts.work, lambda: learner, path):
        roles.server.count_with(counter)
    return roles


def _executor(path: Path, prepared: PreparedRun) -> Executor:
    world, notes = prepared.world, prepared.notes
    executor = executor_of(path, prepared.condition, world, prepared.learner)
    if notes and notes.jobs and world.executor is None:  # other executors round otherwise
        return ReusingExecutor(executor, notes.results)
    return executor


def _driver(
    path: Path,
    prepared: PreparedRun,
    roles: Roles,
    executor: Executor,
    run_files: RunFiles,
    watcher: "_Watcher",
) -> Simulation:
    condition, world, learner = prepared.condition, prepared.world, prepared.learner
    audit = None
    if learner.facts.work is not None and learner.facts.work.is_audited:
        from flame.counting.job_audit import Auditor  # imports torch

        audit = Auditor(path, learner, roles.server).follow
    saver = Checkpoints(path, run_files, world, condition.stop.rounds, lambda: watcher.is_stopping)
    return roles.simulation(
        path,
        executor,
        run_files.journal,
        run_files.sink,
        watcher=watcher,
        keep=saver.keep,
        latency=latency_of(world),
        wire_roundtrip=world.wire == "roundtrip",
        spill=Spill(path),
        models=ClientModelFiles(path, world) if condition.method.has_personal_models else None,
        audit=audit,
        guard=draw_guard(condition),
    )


def _write_results(path: Path, learner: Learner, server: ServerRole, ended: Simulation) -> None:
    """Write the tracebacks of failed computations, and the final models, into the run's folder."""
    if failures := [each for each in ended.failures if each.traceback]:
        _keep_error(path, "".join(each.traceback for each in failures), failures[0].raised)
    write_model(path, learner.facts, server.model.weights, server.accountant, server.model.state)
    if ended.models is not None:
        ended.models.finish(server.roster)


def _keep_error(path: Path, traceback: str, error: Exception | None) -> None:
    if error is not None:
        CRASHES.get([]).append(error)
    (path / "logs").mkdir(exist_ok=True)
    (path / "logs" / "sim.log").write_text(traceback, encoding="utf-8")


def _record_host(path: Path, here: Learner, name: str, host: Host, fallbacks: list[str]) -> None:
    """Record a new kind of Ray host in the run's origin, and warn if it computes otherwise."""
    for note in fallbacks:
        if note not in here.fallbacks:
            warn_of_run(f"on {name}: {note}")
    origin = origin_of(RunDir(path))
    if host in origin.hosts:
        return
    *others, launcher = origin.hosts
    replace(origin, hosts=[*others, host, launcher]).write(path)
    if differences := "; ".join(host_differences([host], [launcher])):
        warn_of_run(
            f"{name} differs from this host ({differences}), so the last bits depend on"
            " where Ray computes; a replay of the run may need `--blobs all`"
        )


def executor_of(path: Path, condition: Condition, world: World, learner: Learner) -> Executor:
    """Return the executor that computes a simulation's jobs, as its world chooses."""
    make = opener_for(condition, world, learner.facts.work)
    if world.executor == "stacked" and (why := why_alone(condition, learner, world.allow_rounding)):
        inform(f"`--executor stacked` is off: {why}")
    elif world.executor not in (None, "stacked") and not learner.task.is_repeatable:
        inform(f"`--executor {world.executor}` is off: the task keeps state outside its model")
    elif world.executor is not None:
        start = executor_class(world.executor, world.gpus, condition.threads)
        made: Executor = start(learner if world.executor == "stacked" else make)
        if isinstance(made, Ray):
            made.data, made.may_cancel = inputs_of(learner), learner.may_be_cancelled
            made.on_host = partial(_record_host, path, learner)
        return made if world.executor == "stacked" else combining_here(made, condition, learner)
    return local_executor(condition, world, learner, path / SPILLED)


class _Watcher:
    """Shows the progress of a simulation, and passes on requests to stop."""

    def __init__(self, ui: Ui, ceilings: Ceilings, asked: StopRequest, earlier_cycles: int) -> None:
        self.ui, self._asked, self._earlier_cycles = ui, asked, earlier_cycles
        self._ceilings: Ceilings | None = ceilings
        self._sampled, self.is_stopping = 0.0, False
        self.meter, self.so_far = Meter(), Verdict("CRASH", "")
        self.cpu: CpuLog

    def saw(self, now: int, record: AggRound | AggEval) -> None:
        if isinstance(record, AggEval):
            self.ui.scored(record.score, record.loss)
            self.ui.evaluated(record)
            return
        at, now_s = record.at.after(committed=record.committed), monotonic()
        times = record.wall_s or 0.0, in_seconds(now)
        self.so_far = Verdict("CRASH", "", at.cycle, at.model_version, None, *times)
        # Time limits leave out the cycles that a resume repeats, or a short one would never
        # advance.
        if self._ceilings is not None and at.cycle <= self._earlier_cycles:
            self._ceilings.begin_anew()
        if now_s - self._sampled >= SAMPLE_S:
            self._sampled = now_s
            self.meter.sample()
            self.cpu.write_if_due()
        self.ui.closed(now, record.wall_s or 0.0, at, record.in_flight)

    def stop_asked(self) -> StopAsked | None:
        if self._ceilings is not None and (reached := self._ceilings.reached()):
            self._ceilings, self.is_stopping = None, True
            return StopAsked(reached, "WALL_CEILING")
        why = self._asked.why
        self.is_stopping = why is not None
        return None if why is None else StopAsked(why, "INTERRUPTED")
