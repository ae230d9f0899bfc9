"""The main functions of the server's and the workers' processes.

Each process writes to a file in `logs/`, belongs to the run's process group, and ignores Ctrl-C,
which the launcher handles. It gets orders through a pipe. When the pipe closes, the launcher has
exited, and the process exits too.
"""

import os
import signal
import sys
import traceback
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from multiprocessing import current_process
from pathlib import Path
from queue import SimpleQueue
from threading import Lock, Thread, Timer
from typing import Any

from flame.config.fingerprint import condition_fp, run_fp
from flame.config.fleet.faults import FaultModel
from flame.core.device_profile import Profile
from flame.core.messages import SERVER, Presence
from flame.core.time import in_seconds, seconds
from flame.fleet.message_costs import FormCounter
from flame.hardware.counted_work import CountedWork, LoopCounts
from flame.launch.preflight.fault_schedule import plan_of
from flame.launch.preflight.trial.work_counts import form_counter
from flame.real.client_state_store import Memories
from flame.real.control_messages import Crashed, Finish, Founded, Orphaned
from flame.real.driver import Driver
from flame.real.processes.client_host import ProcessSpec, close, serve, transport_of
from flame.real.processes.initial_weights import serving
from flame.real.server_side import ServerSide, ServerSnapshot
from flame.real.transport.fault_injection import FaultyNetwork
from flame.real.transport.invitations import Invitation
from flame.roles.server import ServerRole
from flame.runtime.compute.executors import ComputeThread
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import count_labels, open_learner
from flame.runtime.storage.checkpoint import Checkpoint, Checkpoints
from flame.runtime.storage.client_models import ClientModelFiles
from flame.runtime.storage.memory_spill import SPILLED
from flame.runtime.storage.run_files import open_books, presence, verdict_of, write_verdict
from flame.runtime.storage.trained_model import write_model
from flame.store.files.caveats import read_refuted_saving
from flame.store.files.counted_work import read_work, work_as_text
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.system.child_debugging import CALL_LOG, prepare_child
from flame.system.file_digests import inherit_digests
from flame.system.processes import PipeEnd, fork_by_default, join_group, pin_to
from flame.system.warning import heard_by
from flame.tasks.generators import keep_generators
from flame.user_code.code_copy import running_code
from flame.user_code.module_values import lost_values

LAST_SECONDS = 5.0
"""A process is ended by force so many seconds after its launcher has exited."""

FINISH_WAIT = 30.0
"""How long the server waits at the end for the workers to exit."""


def server_main(spec: ProcessSpec, pipe: PipeEnd) -> None:
    """Run the server of a real run in this process, and write the run's model and verdict."""
    with _Child(spec, SERVER, pipe) as child, heard_by(child.report):
        # Only a new process shows which of the user's values can't be sent. The workers get the
        # same ones, so the server checks for all.
        if lost := lost_values():
            raise lost
        condition, learner = spec.condition, _open_learner(spec, SERVER, ())
        work = learner.facts.work
        count_labels(learner)
        facts = replace(learner.facts, refuted_saving=read_refuted_saving(spec.run))
        kept = Checkpoint.read(spec.run) if spec.lives else None
        run_files = open_books(
            spec.run,
            SERVER,
            "1",
            condition,
            spec.world,
            facts,
            [SERVER],
            kept.place if kept else None,
        )
        snapshot: ServerSnapshot | None = kept.state if kept else None
        server = snapshot.server if snapshot else ServerRole(condition, facts, spec.world.level)
        incarnation = str(1 + spec.lives)
        mine = presence(SERVER, incarnation, Profile(SERVER, 0), facts, spec.code)
        keep = Checkpoints(spec.run, run_files, spec.world, condition.stop.rounds).keep
        prune = Memories(spec.run).prune if condition.remembers else None
        is_personal = condition.method.has_personal_models
        models = ClientModelFiles(spec.run, spec.world) if is_personal else None
        side = ServerSide(
            server,
            mine,
            spec.slots(),
            child.report,
            keep,
            snapshot,
            spec.lives,
            _invitations(spec, mine, snapshot),
            prune,
            models,
        )
        transport = transport_of(spec, SERVER, incarnation, spec.slots(), child.mailbox)
        compute = ComputeThread(learner, child.mailbox.put)
        if counter := form_counter(condition, work, partial(_with_all_data, spec, work), spec.run):
            server.count_with(partial(_count_alone, counter, compute, side))
        plan = plan_of(condition, spec.world)
        driver = Driver(
            {SERVER: server},
            side,
            transport,
            child.mailbox,
            compute,
            run_files.journal,
            run_files.sink,
            seconds(condition.limits.heartbeat_s),
            FaultyNetwork(FaultModel(plan, condition.nodes, condition.seed) if plan else None),
            waits=spec.world.wait,
        )
        with serving(spec, facts.init, child.mailbox.put):
            stop = driver.run()
        close(run_files, SERVER, driver, learner)
        model = server.model
        write_model(spec.run, facts, model.weights, server.accountant, model.state)
        if models is not None:
            models.finish(server.roster)
        write_verdict(
            spec.run, verdict_of(server, stop.verdict, stop.reason, in_seconds(driver.now))
        )
        child.wait_for_finish()
        transport.clear()
        transport.close()


def _open_learner(spec: ProcessSpec, name: str, nodes: Sequence[str]) -> Learner:
    return open_learner(
        spec.condition,
        prefix_cache=spec.world.prefix_cache,
        device=spec.seat(name).device,
        hosted=nodes,
        matmul_precision=spec.world.matmul_precision,
        shared=spec.run / SPILLED,
        work=read_work(spec.run, is_counted=spec.condition.counts_work),
    )


def _with_all_data(spec: ProcessSpec, work: CountedWork | None) -> Learner:
    """Return a learner with the clients' data too. The server's own has only the test data."""
    with keep_generators():
        return open_learner(
            spec.condition, prefix_cache=False, shared=spec.run / SPILLED, work=work
        )


def _count_alone(
    counter: FormCounter, compute: ComputeThread, side: ServerSide, *job: Any
) -> LoopCounts | str:
    """Count a job's operations while no evaluation runs.

    The server reads no heartbeats meanwhile, so it mustn't take the workers for lost afterwards.
    """
    with compute.turn:
        counted = counter(*job)
    side.forgive_silence()
    return counted


def _invitations(
    spec: ProcessSpec, mine: Presence, snapshot: ServerSnapshot | None
) -> dict[str, Invitation]:
    """Return the settings and digests with which each worker on another host joins the run."""
    condition, world = spec.condition.model_dump(mode="json"), spec.world.model_dump(mode="json")
    place = (snapshot.pending.now, snapshot.dispatches.newest) if snapshot else None
    work = read_work(spec.run, is_counted=spec.condition.counts_work)
    invitation = Invitation(
        spec.run.name,
        condition,
        world,
        mine.init,
        mine.data,
        mine.code,
        place=place,
        lives=spec.lives,
        fingerprints=(run_fp(spec.condition), condition_fp(spec.condition)),
        modules=running_code().digests,
        extends=origin_of(RunDir(spec.run)).extends if spec.remote() else None,
        work=None if work is None else work_as_text(work),
    )
    return dict.fromkeys(spec.remote(), invitation)


def worker_main(spec: ProcessSpec, name: str, life: int, nodes: list[str], pipe: PipeEnd) -> None:
    """Run a worker's process, which hosts the clients that `nodes` names."""
    with _Child(spec, name, pipe) as child, heard_by(child.report):
        learner = _open_learner(spec, name, nodes)
        stop = serve(spec, name, life, nodes, learner, child.mailbox, child.report)
        if stop.verdict == "CRASH":
            child.report(Crashed(name, stop.reason))


class _Child:
    """Sets up a real run's process: its process group, signals, log file and pipe."""

    def __init__(self, spec: ProcessSpec, name: str, pipe: PipeEnd) -> None:
        self.mailbox: SimpleQueue[Any] = SimpleQueue()
        self._spec, self._name, self._pipe = spec, name, pipe
        self._orphaned, self._sending = False, Lock()

    def __enter__(self) -> "_Child":
        # A daemon couldn't start a `DataLoader`'s workers. These still end with the process group.
        current_process().daemon = False
        fork_by_default()
        os.environ.clear()
        os.environ.update(self._spec.environment)
        inherit_digests(self._spec.digests)
        try:
            join_group(self._spec.group)
        except PermissionError:  # the server has ended the group already, and has said why
            raise SystemExit(1) from None
        pin_to(self._spec.seat(self._name).cores)
        if self._spec.group == 0:
            self.report(Founded())
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self._redirect()
        prepare_child()
        if CALL_LOG in os.environ:
            from flame.runtime.call_log import CallLog

            version, _, folder = os.environ[CALL_LOG].partition(" ")
            CallLog(Path(folder), int(version)).follow_process()
        Thread(target=self._listen, name="pipe", daemon=True).start()
        return self

    def __exit__(self, kind: Any, error: BaseException | None, trace: Any) -> None:
        if error is not None:
            traceback.print_exception(error)
            self.report(Crashed(self._name, f"{type(error).__name__}: {error}"))
        sys.stdout.flush()
        sys.stderr.flush()
        self._pipe.close()
        os._exit(0 if error is None else 1)

    def report(self, message: Any) -> None:
        """Send a message to the launcher."""
        try:
            with self._sending:  # the computing thread may send a warning at the same time
                self._pipe.send(message)
        except OSError:
            self.mailbox.put(Orphaned())

    def wait_for_finish(self) -> None:
        """Wait until the launcher says that all workers have exited, for at most FINISH_WAIT."""
        if self._orphaned:
            return
        _after(FINISH_WAIT, lambda: self.mailbox.put(Orphaned()))
        while not isinstance(self.mailbox.get(), Finish | Orphaned):
            pass

    def _listen(self) -> None:
        try:
            while True:
                self.mailbox.put(self._pipe.recv())
        except EOFError, OSError:
            self._orphaned = True
            self.mailbox.put(Orphaned())
            _after(LAST_SECONDS, lambda: os._exit(3))

    def _redirect(self) -> None:
        path = self._spec.run / "logs" / f"{self._name}.log"
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("ab") as log:
            for stream in (1, 2):
                os.dup2(log.fileno(), stream)
        # The streams of a Windows console can't write to a file, and logs are read as UTF-8.
        sys.stdout, sys.stderr = (
            os.fdopen(stream, "w", 1, "utf-8", "backslashreplace", closefd=False)
            for stream in (1, 2)
        )


def _after(seconds: float, call: Callable[[], None]) -> None:
    timer = Timer(seconds, call)
    timer.daemon = True
    timer.start()
