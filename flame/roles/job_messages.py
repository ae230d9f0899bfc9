"""Builds the message of each job, and determines how long the job takes and how large its reply is.

With most methods all clients get the model. The size and duration of a reply then follow from the
condition, and from how many of the client's samples have arrived. A `flame.Algorithm` chooses a
message for each client, and declares its cost.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from flame.config.condition import Condition
from flame.config.fleet.system_model import may_change_jobs
from flame.config.rounds import plans_work
from flame.core.device_profile import Profile
from flame.core.messages import Order, Payload
from flame.core.rng import derive
from flame.core.work_plan import Plan
from flame.errors import Misfit
from flame.fleet.message_costs import FormCounter, ModelledClients
from flame.fleet.work_durations import Workloads, networks
from flame.hardware.message_forms import MessageForm
from flame.methods.algorithm import Algorithm, Scheduler
from flame.methods.algorithm.server_state import StateArrays
from flame.methods.algorithm.wire_format import Wire
from flame.methods.bins import OnBins
from flame.methods.local_sgd import LocalSgd
from flame.methods.uploads import Uploads
from flame.policies.commit import NEff, Plateau, Variance
from flame.policies.rate import CohortRate
from flame.roles.global_model import GlobalModel
from flame.roles.roster import Assignment
from flame.roles.timing.energy_and_flops import Spending
from flame.tasks.task import Facts

if TYPE_CHECKING:
    from flame.methods.algorithm.deciding_server import Agenda
    from flame.methods.algorithm.send_hook import Sender

STATE_CODED_SIZE = (
    "if a coder would shrink it, let `fit` return `flame.Message(reply, coded_bytes=...)`"
)


class MessageBuilder:
    """Builds messages that hold the model, in the form that the condition's payload rule chooses.

    pooled: the number of samples of all clients, if the method trains on all of them together.
    """

    def __init__(
        self,
        condition: Condition,
        model: GlobalModel,
        uploads: Uploads,
        workloads: Workloads,
        pooled: int | None = None,
    ) -> None:
        self._pooled, self._plans_work = pooled, plans_work(condition)
        self._condition, self._model, self._reply_bytes = condition, model, uploads.max_bytes()
        self._workloads, self.streaming = workloads, condition.streaming
        method = condition.method
        self._fewest_samples = method.batch_size if isinstance(method, OnBins) else 1
        self.vary = self.streaming is not None
        """Whether the jobs of one client may differ in their cost."""
        self.sent_sparse = False
        """Whether a message has had a sparse tensor."""
        self.has_coded_sizes = False
        self.oversized_reply: str | None = None
        """The record `run_end` describes this field and the one before it."""

    def device_at(self, device: Profile, stamp: int) -> Profile:
        """Return a client's profile for the samples that it has at a simulated time."""
        if self._pooled is not None:
            return self._workloads.profile(device.node, self._pooled)
        if self.streaming is None:
            return device
        samples = self.streaming.arrived(device.samples, stamp, self._fewest_samples)
        return self._workloads.profile(device.node, samples)

    def begin(self, cohort: Sequence[str], goal: int) -> None:
        """Note which clients are selected together, and how many updates their cycle needs."""

    def order(self, device: Profile, held: int | None, stamp: int, draw: int = 0) -> Order:
        """Return the next job's message for a client that was last sent the model version `held`.

        draw: how many jobs with the current version the client has had.
        """
        payload = self._model.downloads.payload(held)
        if self._plans_work:
            now = self.device_at(device, stamp)
            steps = self._drawn_steps(now, draw)
            duration_ns = now.delay_ns if steps is None else self._workloads.steps_ns(now, steps)
            payload = replace(payload, plan=Plan(duration_ns, steps, now.samples))
        return Order(payload, self._reply_bytes)

    def preview(self, device: Profile, stamp: int) -> Order:
        """Return the message that a client would get if it were selected now."""
        return self.order(device, None, stamp)

    def _drawn_steps(self, device: Profile, draw: int) -> int | None:
        """Draw how many steps a client takes under `partial_work`; None without that setting.

        Runs with one seed draw the same number, whichever other clients they select.
        """
        method, node, samples = self._condition.method, device.node, device.samples
        if not (isinstance(method, LocalSgd) and method.draws_work):
            return None
        # A client's first job of a version leaves `draw` out of its seed, as stored runs did.
        job = node, self._model.downloads.version, *([draw] if draw else [])
        seed = derive(self._condition.seed, "partial_work", *job)
        return method.drawn_steps(samples, self._workloads.unit_s(node, samples), seed)

    def whole_model(self) -> Payload:
        """Return the payload with the whole model, which a selector's loss query sends."""
        return self._model.downloads.payload(None)

    def is_whole_model(self, order: Order) -> bool:
        """Whether a job's message has only the model, which a loss query has already delivered."""
        return True

    def form_of(self, order: Order) -> MessageForm | None:
        """Return the shapes in an algorithm's message, which decide its cost; None for a method."""
        return None

    def count_with(self, counter: FormCounter) -> None:
        """Set the function that counts the operations of a job with a new kind of message."""

    def misfit(self, row: Assignment, reply: Payload) -> Misfit | None:
        """Return why a client's reply must end the run, with the remedy; None if it is fine."""
        return None

    def doubts(self) -> Iterator[str | None]:
        """Yield warnings about messages whose simulated costs may be wrong."""
        return iter(())


class AlgorithmMessageBuilder(MessageBuilder):
    """Builds each job's message from what `Algorithm.send` returns."""

    def __init__(
        self,
        condition: Condition,
        model: GlobalModel,
        wire: Wire,
        workloads: Workloads,
        facts: Facts,
        spending: Spending,
    ) -> None:
        super().__init__(condition, model, wire, workloads)
        self._clients = ModelledClients(condition, workloads, facts.samples)
        if workloads.counted is not None:
            self.count_with(workloads.counted.work.stored_loop)
        self._arrays = StateArrays()
        self._notes: dict[Any, Any] = {}
        self._cohort: tuple[int, ...] = ()
        self._goal = condition.buffer_size
        assert isinstance(condition.method, Algorithm)
        self._algorithm, self._wire = condition.method, wire
        self._sender: Sender | None = None
        self._last: Order | None = None
        self._has_own_send = type(self._algorithm).send is not Algorithm.send
        self.sends_weights = not self._has_own_send
        """Whether `send` has ever looked at the server's weights."""
        is_by_round = workloads.counted is not None and workloads.counted.work.is_by_round
        self._prices_messages = self._has_own_send or is_by_round
        self.vary = self.vary or self._prices_messages
        self._spending = spending
        self.has_controls = False
        self._networks, self._needs_changes = networks(condition), _needs_changes(condition)

    def __getstate__(self) -> dict[str, Any]:
        """Leave torch's copies of the weights out of checkpoints."""
        return vars(self) | {"_sender": None, "_last": None}

    def begin(self, cohort: Sequence[str], goal: int) -> None:
        self._cohort, self._goal = tuple(map(self._condition.nodes.index, cohort)), goal

    def preview(self, device: Profile, stamp: int) -> Order:
        """Return the message that `send` would give a client if it were selected now.

        The client is put first into the last cohort, since `send` may look for it there. A
        scheduler's `send` may fail for a client that it would hold back, so the last message stands
        in then. If the client does get a job, `order` raises that error.
        """
        client = self._condition.nodes.index(device.node)
        others = [each for each in self._cohort if each != client]
        self._cohort = (client, *others[: len(self._cohort) - 1])
        try:
            return super().preview(device, stamp)
        except Exception:  # user code may raise anything
            if self._last is None:
                raise
            return self._last

    def schedule(self, agenda: "Agenda", goal: int, stamp: int, number: int) -> None:
        """Call the scheduler's `schedule`, which writes its decisions into `agenda`.

        number: counts the calls, so that each has its own seed.
        """
        seed = derive(self._condition.seed, "schedule", number)
        self._current_sender().schedule(agenda, goal, stamp, seed)

    def order(self, device: Profile, held: int | None, stamp: int, draw: int = 0) -> Order:
        sender, node = self._current_sender(), device.node
        seed = derive(self._condition.seed, "send", sender.server.version, node, stamp)
        client = self._condition.nodes.index(node)
        packed = sender.send(client, self._cohort, self._goal, stamp, seed)
        self.sends_weights = self.sends_weights or sender.server.has_read("weights")
        self.sent_sparse = self.sent_sparse or packed.was_sparse
        offer, now = sender.offer(packed), self.device_at(device, stamp)
        loop = self._clients.loop_for(node, offer) if self._prices_messages else None
        workloads = self._workloads.of_loop(loop)
        steps = self._drawn_steps(now, draw) if offer.steps is None else offer.steps
        if loop is not None and self._algorithm.seconds:  # the client can't work these steps out
            steps = steps or self._clients.steps(now, loop)
        duration_ns = workloads.message_ns(now, steps, offer.work)
        plan = Plan(duration_ns, steps, now.samples if self.streaming else None)
        reply_bytes = packed.declared.reply_bytes
        if reply_bytes is None:
            reply_bytes = self._wire.reply_bytes(packed.tensors)
        payload = Payload(
            "full", packed.tensors, plan=plan, coded_bytes=packed.declared.coded_bytes
        )
        self.has_coded_sizes |= payload.coded_bytes is not None
        steps = steps or self._clients.steps(now)
        order = Order(payload, int(reply_bytes), False, offer.work, steps, offer.scales_flops, loop)
        if loop is not None and workloads.counted is not None:
            order.is_too_large = bool(workloads.counted.too_small({node: now.samples}))
        order.states_reply = packed.declared.reply_bytes is not None
        order.controls = dict(packed.declared.controls or {})
        self.has_controls |= bool(order.controls)
        if isinstance(self._algorithm, Scheduler):
            self._last = order
        return order

    def is_whole_model(self, order: Order) -> bool:
        return order.payload.tensors == self.whole_model().tensors

    def form_of(self, order: Order) -> MessageForm:
        return self._wire.form(self._wire.by_name(self._wire.unpack(order.payload.tensors)))

    def count_with(self, counter: FormCounter) -> None:
        self._clients.count_with(counter)

    def misfit(self, row: Assignment, reply: Payload) -> Misfit | None:
        assert row.order is not None
        method = f"`method: {self._algorithm.type}`"
        if self._needs_changes and "delta" not in reply.tensors:
            return Misfit(
                f"{self._needs_changes} needs the change of a whole model, but with {method} a"
                " client doesn't get and return one",
                "remove it",
            )
        if row.order.is_too_large:
            return Misfit(
                f"a job of `{row.node}` needs more memory than its device has",
                f"let `send` of {method} choose a message for which `server.cost(client,"
                " message).fits`",
            )
        network, size, planned = self._networks[row.node], reply.timed_bytes, row.order.reply_bytes
        self.has_coded_sizes |= reply.coded_bytes is not None
        if size > planned and row.order.states_reply and not self.oversized_reply:
            self.oversized_reply = (
                f"a reply counts with {size} bytes, although its `reply_bytes` is {planned};"
                f" {STATE_CODED_SIZE if reply.coded_bytes is None else 'raise that'}"
            )
        if row.legs.terms.takes_longer(size, planned, network) and not row.is_settled:
            return Misfit(
                f"the reply of `{row.node}` has {size} bytes, but its upload is timed for"
                f" {planned}",
                f"let `send` of {method} return a `flame.Message` whose `reply_bytes` no reply"
                f" exceeds, or let each round wait for all replies. Or {STATE_CODED_SIZE}",
            )
        return None

    def doubts(self) -> Iterator[str | None]:
        yield self._clients.take_doubt()
        if self.has_controls and not may_change_jobs(self._condition.system_model):
            yield "the `controls` of messages had no effect; give a `system_model` that reads them"

    def _joules(self, client: int) -> float | None:
        return self._spending.so_far(self._condition.nodes[client])

    def _current_sender(self) -> "Sender":
        from flame.methods.algorithm.deciding_server import DecidingServer
        from flame.methods.algorithm.send_hook import Sender

        model, version = self._model, self._model.downloads.version
        if self._sender is None or not self._sender.server._shows(version, model.state):
            if self._sender is not None:
                self._sender.finish()
            server = DecidingServer(
                self._wire,
                model.weights,
                model.state,
                version=version,
                stamp=0,
                models=self._clients,
                arrays=self._arrays,
                clients=self._condition.clients,
                seed=self._condition.seed,
            )
            algorithm = self._algorithm.at_version(version)
            whole = model.downloads.full().tensors
            self._sender = Sender(algorithm, self._wire, server, whole, self._notes, self._joules)
        return self._sender


def _needs_changes(condition: Condition) -> str | None:
    """Name a setting that needs each update as a change of the whole model; None if none does."""
    for phase in condition.phases.values():
        if phase.rate.wants_running or isinstance(phase.rate, CohortRate):
            return f"`rate: {phase.rate.type}`"
        for rule in phase.commit:
            if isinstance(rule, NEff | Plateau | Variance):
                return f"`commit: {rule.type}`"
    return None
