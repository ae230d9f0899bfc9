"""The client receives one job at a time, computes it, and sends one update.

    idle --Assign--> busy --ComputeDone--> idle
                     busy --PeerDown-----> idle (it was lost, and its work with it)
                     busy --Cancel-------> idle (it was dropped, and sends nothing)
    idle --Weights-> idle                       (a restarted client gets its weights back)

The update is sent when it is due, however long the computation took: `not_before` on the Compute
effect holds the result back. So neither an emulated device nor an emulated network needs a sleep.
The client uses only its time of receipt and the two times in the `Assign` message, and never
compares clocks of two hosts.

The session layer drops duplicate messages, so a second job while the client is busy is an error.
The exception is a condition that cancels work: its second job may overtake the first's `Cancel`.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from flame.config.condition import Condition
from flame.config.rounds import cancels_work
from flame.config.upload_format import padded
from flame.core.client_names import Lazy
from flame.core.computations import PlannedWork, Work, Worked
from flame.core.device_profile import Profile
from flame.core.effects import Compute, Effect, Emit, Send, Stop
from flame.core.events import (
    ComputeDone,
    ComputeFailed,
    Event,
    PeerDown,
    Received,
    Remembered,
    TimerKey,
)
from flame.core.messages import SERVER, Assign, Cancel, End, Payload, Update, Weights
from flame.core.state_machine import IllegalEvent
from flame.core.tensor import Tensor
from flame.fleet.work_durations import profiles
from flame.methods.method import Key
from flame.policies.server_log import IN_CODING, logging_to
from flame.tasks.task import Facts
from flame.telemetry.records import Level, TaskRecv, TaskSend, TrainerRound
from flame.vectors import Layout

Tensors = dict[str, Tensor]


def clients(
    condition: Condition,
    facts: Facts,
    level: Level = "full",
    devices: Mapping[str, Profile] | None = None,
) -> Mapping[str, "ClientRole"]:
    """Return all clients of a run by name. Each is created when it is first used.

    devices: the clients' device profiles, if the process has built them already.
    """
    devices = devices or profiles(condition, facts.samples, facts.work)
    return Lazy(devices, partial(_client, condition, devices, facts.layout, level))


def _client(
    condition: Condition, devices: Mapping[str, Profile], layout: Layout, level: Level, node: str
) -> "ClientRole":
    return ClientRole(condition, devices[node], layout, level)


class ClientRole:
    """The state machine of one client.

    layout: the names and shapes of the trainable tensors.
    level: the telemetry level. The client creates records only at `full`.
    """

    __slots__ = (
        "_assign",
        "_condition",
        "_detailed",
        "_dropped",
        "_layout",
        "_memory",
        "_passes",
        "_stopped",
        "_version",
        "_weights",
        "profile",
        "released",
    )

    def __init__(
        self, condition: Condition, profile: Profile, layout: Layout, level: Level = "full"
    ) -> None:
        self.profile = profile
        self.released: Sequence[TimerKey] = ()
        self._detailed = level == "full"
        self._condition, self._layout = condition, layout
        self._assign: Assign | None = None
        self._version: int | None = None
        self._weights: Tensors = {}
        self._memory: dict[int, Tensors] = {}
        self._passes = self._dropped = 0
        self._stopped = False

    def describe(self) -> str:
        """Describe the client's state in one line, for error messages."""
        state = "idle" if self._assign is None else f"busy, job {self._assign.id}"
        return (
            f"client `{self.profile.node}` ({'stopped' if self._stopped else state}, version"
            f" {self._version})"
        )

    def step(self, now: int, event: Event) -> list[Effect]:
        """Handle one event and return its effects."""
        if self._stopped:
            return []
        match event:
            case Received(msg=Assign() as assign) if cancels_work(self._condition):
                self._cancel_up_to(assign.id - 1)
                return self._start(now, assign) if assign.id > self._dropped else []
            case Received(msg=Assign() as assign) if self._assign is None:
                return self._start(now, assign)
            case Received(msg=Cancel() as cancel):
                self._cancel_up_to(cancel.id)
                return []
            case ComputeDone() if self._assign is not None and event.job == self._assign.id:
                return self._finish(self._assign, event)
            case Received(msg=Weights() as weights) if self._assign is None:
                self._version, self._weights = weights.version, weights.payload.tensors
                return []
            case Remembered():
                self._memory[event.job] = event.kept
                return []
            case PeerDown():
                self._dropped = self._assign.id if self._assign else self._dropped
                self._assign = None
                return []
            case ComputeDone() | ComputeFailed() if self.has_dropped(event.job):
                return []
            case ComputeFailed():
                return self._end(
                    "CRASH", f"`{self.profile.node}`: job {event.job} failed twice: {event.error}"
                )
            case Received(msg=End() as end):
                return self._end("COMPLETED", end.reason)
        raise IllegalEvent(self, event)

    def _cancel_up_to(self, assign_id: int) -> None:
        self._dropped = max(self._dropped, assign_id)
        if self._assign is not None and self._assign.id <= assign_id:
            self._assign = None

    def has_dropped(self, job: int) -> bool:
        """Whether this job was cancelled or lost, so that the client ignores its result."""
        return 0 < job <= self._dropped

    def drop_weights(self) -> None:
        """Free the client's copy of the model, when no later download will be relative to it."""
        self._weights = {}

    def _update_weights(self, assign: Assign) -> None:
        """Set the client's weights to those of the job's model version.

        A client that is sent the same version again has its weights already, and ignores the
        payload.
        """
        payload = assign.payload
        is_own_message = payload.kind == "full" and payload.plan is not None
        if self._version == assign.version and not is_own_message:
            return
        self._weights = (
            payload.tensors if payload.kind == "full" else self._apply_payload(assign, payload)
        )
        self._version = assign.version

    def _apply_payload(self, assign: Assign, payload: Payload) -> Tensors:
        base = assign.version if payload.base is None else payload.base
        if self._version != base:
            raise IllegalEvent(
                self, f"assign {assign.id}, which needs the weights of version {base}"
            )
        rule, terms = self._condition.payload.down, self._condition.terms(self._layout)
        try:
            with logging_to(IN_CODING):
                return rule.follow(self._weights, payload, (assign.version, assign.bin), terms)
        except ValueError as error:
            raise IllegalEvent(
                self, f"assign {assign.id}, whose payload can't be applied: {error}"
            ) from None

    def _accepted_memory(self, assign: Assign) -> Tensors:
        """Return the state that the client kept with its last update that the server accepted.

        The server never used the updates after that one, so their states are dropped. The states of
        later jobs stay, because a restarted client may get a late copy of an old job.
        """
        kept = self._memory.get(assign.taken, {})
        if assign.taken and not kept and self._condition.remembers:
            raise IllegalEvent(
                self,
                f"assign {assign.id}, which needs the memory of answer {assign.taken}; this"
                " process doesn't have it",
            )
        later = {job: each for job, each in self._memory.items() if job > assign.id}
        self._memory = {assign.taken: kept, **later} if kept else later
        return kept

    def _start(self, now: int, assign: Assign) -> list[Effect]:
        self._update_weights(assign)
        self._assign = assign
        node, config = self.profile.node, self._condition
        seed = config.method.seed(
            Key(config.seed, node, assign.version, assign.bin, assign.draw, assign.id)
        )
        parts = (
            node,
            assign.version,
            assign.bin,
            seed,
            self._weights,
            self._accepted_memory(assign),
        )
        plan = assign.payload.plan
        work = Work(*parts) if plan is None else PlannedWork(*parts, plan=plan, stamp=assign.stamp)
        origin = assign.sent_now if config.pacing == "absolute" else assign.stamp
        compute = Compute(assign.id, work, now + assign.due - origin)
        if not self._detailed:
            return [compute]
        received = TaskRecv(
            assign.id, node, assign.version, assign.bin, assign.iteration, assign.stamp, assign.due
        )
        return [Emit(received), compute]

    def _finish(self, assign: Assign, done: ComputeDone) -> list[Effect]:
        result, node = done.result, self.profile.node
        if not isinstance(result, Worked):
            raise IllegalEvent(self, done)
        self._assign = None
        self._passes += result.passes
        if result.kept:
            self._memory[assign.id] = result.kept
        payload = Payload(
            "update", result.sent, effort=result.effort, coded_bytes=result.coded_bytes
        )
        payload = padded(self._condition, payload)
        payload.modelled_bytes = assign.payload.modelled_reply_bytes
        update = Update(
            assign.id,
            assign.version,
            assign.bin,
            assign.iteration,
            assign.due,
            payload,
            result.samples,
            result.loss,
            result.utility,
            result.accuracy,
        )
        if not self._detailed:
            return [Send(SERVER, update)]
        finished = TrainerRound(
            assign.id,
            node,
            assign.version,
            assign.bin,
            assign.iteration,
            self._work_ns(assign),
            done.overrun,
            result.passes,
            result.probes,
            self._passes,
            result.loss,
            result.utility,
            result.norm,
            result.samples,
            held_out=result.held_out,
            scored=result.scored,
            metrics=result.metrics,
            steps=result.steps,
            timed_steps=result.timed_steps,
            sent_sparse=result.sent_sparse,
            held_out_samples=result.held_out_samples,
            validation=result.validation,
            effort=result.effort,
        )
        return [
            Emit(finished),
            Emit(TaskSend(assign.id, node, assign.due)),
            Send(SERVER, update),
        ]

    def _work_ns(self, assign: Assign) -> int:
        """Return the simulated computing time of a job, at the client's speed in that cycle."""
        if assign.payload.work_ns is not None:
            return assign.payload.work_ns
        plan, speed = assign.payload.plan, self._condition.speed_variation
        work_ns = self.profile.delay_ns if plan is None else plan.duration_ns
        if speed is None:
            return work_ns
        seed, node = self._condition.seed, self.profile.node
        return speed.vary(work_ns, seed, node, assign.version, assign.iteration)

    def _end(self, verdict: str, reason: str) -> list[Effect]:
        self._stopped = True
        return [Stop(verdict, reason)]
