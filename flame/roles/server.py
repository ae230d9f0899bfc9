"""The server, a state machine that runs unchanged in a simulation and in a real run.

Each event puts its content into the inbox, except for Ctrl-C, the limit on wall time and a lost
worker, which act at once. The inbox releases one entry, or *row*, at a time. The server handles
that entry completely, selects clients for the free slots, and only then asks for the next one. So
its decisions depend only on the order of the released entries.

    gathering --Started--> running --a stop rule holds--> closing --last eval--> stopped
                           running --intrusion, stuck, diverged----------------> stopped

  gathering   Nothing is sent until all clients are there, which is the simulated time 0.
  running     Updates are accepted or rejected, weighted and collected. Once there are enough, the
              cycle closes, the commit rules decide on a new model, and slots are filled again.
  closing     The server sends no jobs and takes no updates, but waits for running evaluations.
  stopped     Every event is ignored.

The `start` and `combine` of a `flame.Algorithm` are computed outside this machine. Until their
result is there, no entry is released and no lost client is handled, so the order of decisions stays
the same.

The server has no timeout of its own for late messages: it waits for the first entry as long as it
takes. The driver detects lost clients and reports them as `PeerDown`, which removes their entries,
and as `PeerUp` if they come back.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from flame.config.condition import Condition
from flame.config.rounds import frees_client_at_arrival, frees_slot_at_arrival
from flame.core.computations import Asked, CombineResult, Evaluated
from flame.core.effects import Effect, Stop
from flame.core.events import (
    ComputeDone,
    ComputeFailed,
    Event,
    PeerChange,
    PeerDown,
    PeerUp,
    Received,
    Started,
    StopAsked,
    TimerFired,
)
from flame.core.messages import Update
from flame.core.state_machine import IllegalEvent
from flame.core.time import seconds
from flame.errors import Misfit, public_reason
from flame.fleet.message_costs import FormCounter
from flame.methods.method import Bag
from flame.policies.rate import RateView
from flame.policies.server_log import add_log, logging_to
from flame.roles.commits import Close
from flame.roles.cycle import AcceptedUpload
from flame.roles.evaluations import FIRST_EVALUATION
from flame.roles.inbox import (
    ANSWER,
    DEADLINE,
    EVAL,
    FAULT,
    JOIN,
    OWN,
    STOP,
    TIMER,
    UPDATE,
    Handle,
    Key,
)
from flame.roles.scheduler_calls import Scheduling
from flame.roles.server_parts import ServerParts
from flame.roles.sizes_view import sizes_view
from flame.roles.stop_rules import (
    Ending,
    budget_exhausted,
    divergence,
    limit_reached,
    norm_outgrown,
)
from flame.roles.updates.digests import upload_digest
from flame.roles.updates.validation import further_arrays
from flame.tasks.task import Facts
from flame.telemetry.records import Level
from flame.vectors import Vector, vector

GATHERING, RUNNING, CLOSING, STOPPED = "gathering", "running", "closing", "stopped"


class ServerRole(ServerParts):
    """Holds the model, sends jobs to clients, and aggregates their updates.

    One round is `_refill`, then `_release_update` and `_accept` for each update, then `_close`,
    `_after_close` and `_open_cycle`. `ServerParts` builds all that they use.

    level: the telemetry level; more detailed records aren't created.
    unplanned: when another run lost and regained clients, to repeat that at the same points.
    misfit: why an update has ended the run, if one has.
    """

    def __init__(
        self,
        condition: Condition,
        facts: Facts,
        level: Level = "full",
        unplanned: Sequence[PeerChange] = (),
    ) -> None:
        super().__init__(condition, facts, detailed=level == "full")
        self.condition, self.work, self.phase = condition, facts.work, GATHERING
        self.released: list[Key] = []
        self._unplanned, self._postponed = deque(unplanned), deque[Event]()
        self._now = self._releases = 0
        self.accepts = self.rejects = 0
        self._ending: Ending = ("COMPLETED", "")
        self.misfit: Misfit | None = None

    def step(self, now: int, event: Event) -> list[Effect]:
        """Handle one event and return its effects.

        Afterwards `released` holds the keys of the inbox entries that were handled.
        """
        self._now, self.released = now, []
        self.out.clear()  # an event that raised an error has left its effects here
        self.model.downloads.drop_old_weights()
        handle = ON_EVENT.get(type(event))
        if handle is None:
            raise IllegalEvent(self, event)
        if self.commits.is_combining and isinstance(event, PeerDown | PeerUp):
            self._postponed.append(event)
        elif self.phase != STOPPED:
            with logging_to(self.recorder.log):
                handle(self, event)
                self._drain()
        return self.out.take()

    def _drain(self) -> None:
        """Handle the entries of the inbox in their order, as far as they have arrived."""
        while self.phase in (RUNNING, CLOSING) and not self.commits.is_combining:
            if self._postponed:
                event = self._postponed.popleft()
                ON_EVENT[type(event)](self, event)
                continue
            if self._unplanned and self._unplanned[0].released == self._releases:
                self._repeat(self._unplanned.popleft())
                continue
            row = self.inbox.release() if self.settlement.settle_next() else None
            if row is None:
                break
            key, content = row
            self.released.append(key)
            self._releases += 1
            if self.phase == RUNNING:
                self._ask_rule(key[0])  # before this entry's costs are added
            ON_RELEASE[key[1]](self, key, content)
            if key[1:] == FIRST_EVALUATION and self.inbox.can_advance():
                continue  # scoring the untrained model mustn't cause a further selection
            self._end_round_early(key[0])
            self._go_on()

    # ---- one round

    def _refill(self) -> None:
        """Select clients for the free slots, and send them the model."""
        stamp = self.time.free_at
        if self.membership.changes_by(stamp):
            return  # a client joins or leaves first, and the slots are filled after that
        self.out += self.dispatcher.fill(self._now, stamp)
        self.out += self.stragglers.watch()

    def _release_update(self, key: Key, update: Update) -> None:
        """Accept or reject the next update, and close the cycle if it now has enough."""
        at, row = self.cycle.progress, self.roster.open[update.id]
        self.watchdog.since_close += 1
        if misfit := self.orders.misfit(row, update.payload):
            self.misfit = misfit
            self._stop("CRASH", str(misfit))
            return
        if self.settlement.note_release(row, update, key[0]):
            self.recorder.settled(row)
        delta, sent = self.intake.take(row, update, vector(self.model.weights["theta"]))
        broken = self.intake.not_finite
        most = min(self.cycle.slots, self.condition.clients, self.departures.staying)
        if broken and len(broken) >= most:
            who, last = ", ".join(sorted(broken)), f"the last is assign {update.id}, {at}"
            self._stop("DIVERGED", f"no update of {who} was finite; {last}")
            return
        self.out += self.stragglers.cancel_timers(row)
        self.spending.end(row)
        staleness = self.policies.staleness
        why = "not_finite" if broken else staleness.refusal(row.version, row.iteration, at)
        if why is None:
            self._accept(key, update, delta, sent)
        else:
            self.roster.reject(update.id)
            self.rejects += 1
            if not row.owed:
                self.dispatcher.replace(row)
            self.recorder.update(row, key[0], update, delta, why, weight=None)
        self._close_full_cycles(key[0])

    def _accept(self, key: Key, update: Update, delta: Vector, sent: Bag) -> None:
        """Give an update its weight, and add it to the cycle."""
        row = self.roster.take(
            update.id, self.cycle.progress.cycle, update.utility, update.loss, update.accuracy
        )
        if frees_slot_at_arrival(self.condition):
            self.roster.vacate(row, frees_client=frees_client_at_arrival(self.condition))
        if self.scheduling is not None or not frees_client_at_arrival(self.condition):
            self.spending.wait(row, key[0])
        self.accepts += 1
        staleness = row.staleness(self.condition.staleness_unit, self.cycle.progress, key[0])
        rate = self.policies.rate
        running = self.cycle.running() if rate.wants_running else None
        utility = self.roster.members[row.node].utility
        view = RateView(staleness, utility, delta, running, row.node, further_arrays(sent))
        weight = rate.weigh(view)
        self.recorder.update(row, key[0], update, delta, "accepted", weight)
        upload = AcceptedUpload(
            row, key[0], delta, weight.value, staleness, update.samples, sent, weight.gated
        )
        upload.digest = upload_digest(update.payload.tensors) if self.recorder.detailed else ""
        upload.update = update if self.model.is_combined else None
        self.cycle.accept(upload)

    def _close(self, stamp: int) -> None:
        """Close the cycle: make the new model, or ask an algorithm's `combine` for it."""
        if self.time.is_past(self.condition.stop.runtime_s, combines=self.model.is_combined):
            self._run_out_of_time()
            return
        self.out += self.stragglers.end_round(stamp)
        close = self.commits.close(stamp)
        if (close.commits or self.cycle.is_step) and self.model.is_combined:
            self.out.append(self.commits.request(close, max(stamp, self.time.busy_until)))
        else:
            self._after_close(close, stamp)

    def _after_close(self, close: Close, ready: int) -> None:
        """Record a closed cycle, evaluate its model, and open the next cycle.

        ready: the simulated time at which the new model exists.
        """
        self.watchdog.since_close = 0
        replies_ns = self.time.of(close.cohort, is_step=self.cycle.is_step)
        close.server_ns += replies_ns
        ready = self.time.after_replies(ready, replies_ns)
        done_waiting = self.cycle.done_waiting(close.cohort, self.roster.held_back)
        waits = self.spending.close_waits(done_waiting, ready)
        self.roster.close(upload.row.id for upload in close.cohort)
        record = self.recorder.closed(close, waits, ready, self.accepts, self.rejects)
        if self.model.fault:
            self._stop("DIVERGED", self.model.fault)
            return
        if close.commits:
            if record.only_noise:
                self.roster.forget_unmerged()
            self.roster.merged_before.clear()
            self.evaluations.of_new_model(ready)
        self._open_cycle(close)
        rules = self.condition.stop
        end = limit_reached(rules, self.cycle.progress, self.accepts)
        end = end or norm_outgrown(rules, self.model.first_norm, self.model.norm)
        if end is not None and not self.cycle.is_step:
            self._close_down(end)

    def _open_cycle(self, last: Close | None = None) -> None:
        """Start a cycle. Only here can the policies, `buffer_size` and `concurrency` change.

        Running jobs continue, even if they are now more than `concurrency`.
        """
        self.policies.open(self.cycle.progress.cycle)
        stamp = self.time.free_at
        if self.policies.adapts_sizes:
            self._ask_rule(stamp)
        view = sizes_view(self.policies, self.state, self.condition.clients, last, stamp)
        goal, concurrency = self.policies.sample(view)
        quota = (
            max(0, concurrency - self.roster.in_flight) if self.condition.loop == "sync" else None
        )
        self.cycle.open(goal, concurrency, quota, len(self.roster.open))

    # ---- between two entries of the inbox

    def _go_on(self) -> None:
        if self.phase == RUNNING and not self.commits.is_combining:
            self._decide()
        elif self.phase == CLOSING and not self.inbox.can_advance():
            self._stop(*self._ending)

    def _decide(self) -> None:
        """Fill the free slots. If no more updates can come, close the round or end the run."""
        while True:
            self._ask_rule(self.time.free_at)
            if why := self.watchdog.why_starved_by_rule(can_advance=True):
                self._stop("STARVED", why)
                return
            if self.scheduling is None:
                self._refill()
            elif not self._follow(self.scheduling):
                return
            stamp = self.time.free_at
            if self.roster.rule and self.membership.changes_by(stamp):
                return
            is_short = self.departures.have_all_answered(stamp)
            if is_short and self.stragglers.has_enough:
                self.departures.note_short_round(stamp)
                self._close(self.inbox.frontier)
                self._go_on()
                return
            if not self.departures.skip_step(stamp):
                break
        if why := self.watchdog.why_stuck(is_short=is_short):
            self._stop("STARVED", why)

    def _ask_rule(self, stamp: int) -> None:
        self.out += self.roster.ask_rule(self.cycle.progress, stamp)

    def _follow(self, scheduling: Scheduling) -> bool:
        """Let a scheduler decide, and fill the slots. Returns False if it has closed a cycle."""
        while True:
            scheduling.look(self.time.free_at)
            if scheduling.has_news:
                self.out += scheduling.call(self.inbox.frontier)
            if self.cycle.full:
                self._close_full_cycles(self.inbox.frontier)
                self._go_on()
                return False
            if (why := scheduling.why_starved()) is not None:
                self._stop("STARVED", why)
                return False
            self._refill()
            if not scheduling.has_news:
                return True

    def _close_full_cycles(self, stamp: int) -> None:
        while self.phase == RUNNING and self.cycle.full and not self.commits.is_combining:
            self._close(stamp)

    def _end_round_early(self, stamp: int) -> None:
        if self.phase != RUNNING or not self.stragglers.is_round_over:
            return
        if self.stragglers.has_enough:
            self.departures.note_early_close(stamp)
            self._close(stamp)
        else:
            self.out += self.stragglers.ask_again(stamp)

    # ---- events

    def _on_started(self, event: Started) -> None:
        if self.phase != GATHERING:
            raise IllegalEvent(self, event)
        self.phase = RUNNING
        self.membership.plan()
        if self.condition.stop.runtime_s is not None:
            key = seconds(self.condition.stop.runtime_s) + 1, STOP, OWN, 0
            self.out.append(self.inbox.set_timer(key))
        self.membership.begin()
        self._open_cycle()
        if self.model.is_combined:
            self.out.append(self.commits.request(None, 0))
        else:
            self.evaluations.of_first_model()
        self._go_on()

    def _on_timer(self, event: TimerFired) -> None:
        self._deliver((event.key[1], event.key[2], event.key[3]), None)

    def _on_received(self, event: Received) -> None:
        update = event.msg
        if not isinstance(update, Update):
            raise IllegalEvent(self, event)
        fault = self.find_fault(event.src, update)
        if fault is not None:
            raise IllegalEvent(self, f"update {update.id} of `{event.src}`, which {fault}")
        if update.id in self.roster.open or not self.stragglers.cancels:
            self._deliver((UPDATE, event.src, update.id), update)

    def _on_compute_done(self, event: ComputeDone) -> None:
        if isinstance(event.result, CombineResult):
            self._on_combined(event.result)
            return
        rank = ANSWER if isinstance(event.result, Asked) else EVAL
        self._deliver((rank, OWN, event.job), event.result)

    def _on_combined(self, combined: CombineResult) -> None:
        self.time.charge(combined.charged_ns)
        add_log(self.recorder.log, combined.server_log or {})
        self.model.rate_watch.add(combined.ignores_rates)
        close = self.commits.adopt(combined)
        if close is not None:
            self._after_close(close, max(close.stamp, self.time.busy_until))
            self._close_full_cycles(close.stamp)
        else:
            self.evaluations.of_first_model()
        self._go_on()

    def _deliver(self, handle: Handle, content: Any) -> None:
        if not self.inbox.arrive(handle, content, self._now) and self.phase == RUNNING:
            self.recorder.unexpected(handle)

    def _on_compute_failed(self, event: ComputeFailed) -> None:
        what = self.commits.name_of(event.job)
        self._stop("CRASH", f"server: {what} failed twice: {event.error}")

    def _on_peer_down(self, event: PeerDown) -> None:
        change = PeerChange(self._releases, event.node, False, event.why)
        self.membership.lose(change, is_running=self.phase == RUNNING)
        if self.phase == RUNNING:
            self._end_round_early(self.inbox.frontier)
            self._go_on()

    def _on_peer_up(self, event: PeerUp) -> None:
        change = PeerChange(self._releases, event.node, True, "")
        if self.phase == RUNNING and self.membership.take_back(change):
            self._decide()

    def _repeat(self, change: PeerChange) -> None:
        if change.up:
            self._on_peer_up(PeerUp(change.node))
        else:
            self._on_peer_down(PeerDown(change.node, change.why))

    def _on_stop_asked(self, event: StopAsked) -> None:
        self.recorder.intrusion(public_reason(event.verdict, event.why), [])
        self._stop(event.verdict, event.why)

    # ---- other entries of the inbox

    def _release_eval(self, key: Key, result: Evaluated) -> None:
        self.recorder.evaluated(key, result)
        rules, is_running = self.condition.stop, self.phase == RUNNING
        if why := divergence(result, key[3], self.condition):
            self._stop("DIVERGED", why)
        elif end := self.evaluations.ending_after(key, result, rules, is_running=is_running):
            self._close_down(end)

    def _release_timer(self, key: Key, content: None) -> None:
        """Handle a timer: either a client may be back online, or a late job loses its slot."""
        if key[2] == OWN:
            self.dispatcher.clear_wake()
            return
        row = self.roster.abandon(key[3])
        self.dispatcher.replace(row)
        self.recorder.abandoned(row, key[0])

    def _release_deadline(self, key: Key, content: None) -> None:
        if self.scheduling is None or not self.scheduling.release(key):
            self.out += self.stragglers.release(key)

    # ---- the end

    def _run_out_of_time(self) -> None:
        rules = self.condition.stop
        self._close_down(
            budget_exhausted(
                rules, f"the budget of {rules.runtime_s} s of simulated time is used up"
            )
        )

    def _close_down(self, ending: Ending) -> None:
        """Accept no more updates, and end the run once its running evaluations are done."""
        self.phase, self._ending = CLOSING, ending
        self.inbox.keep_only(EVAL)

    def _stop(self, verdict: str, reason: str) -> None:
        self.phase = STOPPED
        self.recorder.ended(verdict, reason, self.accepts, self.rejects, self.membership.voids)
        self.out.append(Stop(verdict, reason))

    # ---- for drivers

    def find_fault(self, node: str, update: Update) -> str | None:
        """Say what is wrong with a client's update; None if nothing is, or its job isn't open."""
        row = self.roster.open.get(update.id)
        return None if row is None or row.node != node else self.intake.find_fault(row, update)

    def count_with(self, counter: FormCounter) -> None:
        """Set the function that counts the operations of a job with a new kind of message."""
        self.orders.count_with(counter)

    def describe(self) -> str:
        """Describe the server's state in one line, for error messages."""
        return f"server ({self.phase}, {self.cycle.progress}, {self.roster.in_flight} in flight)"


ON_EVENT: dict[type, Callable[[ServerRole, Any], None]] = {
    Started: ServerRole._on_started,
    TimerFired: ServerRole._on_timer,
    Received: ServerRole._on_received,
    ComputeDone: ServerRole._on_compute_done,
    ComputeFailed: ServerRole._on_compute_failed,
    PeerDown: ServerRole._on_peer_down,
    PeerUp: ServerRole._on_peer_up,
    StopAsked: ServerRole._on_stop_asked,
}

ON_RELEASE: dict[int, Callable[[ServerRole, Key, Any], None]] = {
    STOP: lambda server, key, _: server._run_out_of_time(),
    FAULT: lambda server, key, _: server.membership.leave(key[2]),
    JOIN: lambda server, key, _: server.membership.join(key[2], key[0]),
    EVAL: ServerRole._release_eval,
    TIMER: ServerRole._release_timer,
    UPDATE: ServerRole._release_update,
    DEADLINE: ServerRole._release_deadline,
    ANSWER: lambda server, _, losses: server.dispatcher.set_losses(losses),
}
