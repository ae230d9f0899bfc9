"""Charges a user's client what it has done, in a round that waits for all its updates.

The due of an assignment follows from what was declared, and a client may stop early, skip samples
or send fewer bytes. Its update shows that. The updates of such a round are still released in the
order of their declared dues, so sums and cohorts don't depend on it. But each counts as soon as it
has truly arrived and its predecessor has counted, and so the round closes at the last true time.

The first update in the inbox may count at any time after its download. So no later row is released
until it has arrived and got its stamp. Timers, joins and evaluations then fall into place by their
own stamps, and nothing depends on the wall clock. Only an update that has arrived when its client
leaves goes ahead of its predecessors, since it would otherwise be lost.

In any other round the first K updates decide, and a due can't move without changing them. There
the declared values are charged, and the run says if its clients did something else. It also does if
they had turns to send, which a system model books only once, by the declared values.
"""

from collections import Counter

from flame.config.condition import Condition
from flame.config.rounds import waits_for_all
from flame.core.messages import Update
from flame.fleet.work_durations import Workloads, WorkShare, networks
from flame.roles.inbox import FAULT, UPDATE
from flame.roles.roster import Assignment
from flame.roles.shared_state import RoundState
from flame.roles.timing.job_costs import Costs
from flame.roles.timing.job_phases import Trip
from flame.roles.timing.timetable import Timetable
from flame.tasks.task import Facts

TOLERATED = 0.01
"""A job or a reply that is within this share of what was declared isn't worth a warning."""
LESS = "jobs were charged for more work than they did"
SMALLER = "uploads were timed for more bytes than their replies had"
MORE = "jobs did more work than they were charged"


class Settlement:
    """facts: say which of these rules a run lacks."""

    def __init__(
        self,
        condition: Condition,
        state: RoundState,
        timetable: Timetable,
        workloads: Workloads,
        costs: Costs,
        facts: Facts,
    ) -> None:
        self._roster, self._inbox, self._cycle = state
        self._timetable, self._workloads, self._networks = timetable, workloads, networks(condition)
        self._has_own_loop = condition.has_users_method and condition.method._calls_fit
        self._costs = costs
        self._may_settle = self._has_own_loop and waits_for_all(condition)
        self._mischarged = Counter[str]()
        self._saved_twice = self._did_less = self._resized = 0
        self._has_waited_for_turn = False
        self._has_meter = bool(condition.hardware)
        self._refuted_saving = facts.refuted_saving

    def settle_next(self) -> bool:
        """Give the next update its true stamp. Returns False if all rows must wait for it."""
        roster, cycle, inbox = self._roster, self._cycle, self._inbox
        if not self._may_settle or len(cycle.accepted) + len(roster.open) > cycle.goal:
            return True
        key, first = inbox.first_of(UPDATE), inbox.first()
        if key is None or first is None:
            return True
        row = roster.open[key[3]]
        if row.is_settled or first < (row.receiving.stop, *key[1:]):
            return self._settle_leaving()
        if (update := inbox.content(key[1:])) is None:
            return False
        self._retime(row, update)
        inbox.move(key, max(inbox.frontier, row.due))
        return self._settle_leaving()

    def _settle_leaving(self) -> bool:
        """If leaves are next, put before them those of their clients' updates that have arrived."""
        inbox, first = self._inbox, self._inbox.first()
        if first is None or first[1] != FAULT:
            return True
        for row in self._roster.open.values():
            key, leave = inbox.key((UPDATE, row.node, row.id)), inbox.key((FAULT, row.node, 0))
            may_be_done = not row.is_settled and row.receiving.stop < first[0]
            if key is None or leave is None or leave[0] != first[0] or not may_be_done:
                continue
            if (update := inbox.content(key[1:])) is None:
                return False
            self._retime(row, update)
            if row.due < leave[0]:
                inbox.move(key, max(inbox.frontier, row.due))
                break
        return True

    def was_awaited(self, row: Assignment) -> bool:
        """Whether the update of a voided row was waited for, which may have delayed later jobs."""
        return row.is_settled

    def note_release(self, row: Assignment, update: Update, stamp: int) -> bool:
        """Returns whether the update counts otherwise than it was declared."""
        if (modelled := update.payload.modelled_bytes) is not None:
            planned = modelled - row.legs.terms.more_up_bytes
            self._resized += abs(update.payload.own_bytes - planned) > TOLERATED * planned
        if row.is_settled:
            row.queued_ns = stamp - row.due
            return (stamp, row.due, row.flops_share) != (update.stamp, update.stamp, 1)
        if self._has_own_loop:
            share, size, link = (
                self._done(row, update),
                update.payload.timed_bytes,
                self._networks[row.node],
            )
            declared = row.order.reply_bytes if row.order else size
            self._mischarged[LESS] += min(share) < 1 - TOLERATED
            self._mischarged[MORE] += max(share) > 1 + TOLERATED
            is_smaller = size < (1 - TOLERATED) * declared
            saves_time = row.legs.terms.takes_longer(declared, size, link)
            self._mischarged[SMALLER] += is_smaller and saves_time
        return False

    def doubt(self) -> str | None:
        """Say which costs may be wrong; None if all are true."""
        doubts = [self._refuted_saving] if self._refuted_saving else []
        if found := [f"{count} {what}" for what, count in self._mischarged.items() if count]:
            costs = "as declared" if self._mischarged[MORE] else "upper bounds"
            doubts.append(
                f"the costs are {costs}: {' and '.join(found)}; a client is charged what it did"
                " only in rounds that wait for all replies, without `network.server_up_mbit`."
                " Elsewhere, let `send` declare the `steps` and `reply_bytes` that no job exceeds"
            )
        if self._saved_twice:
            doubts.append(
                f"{self._saved_twice} jobs had a `work` below 1 and also left out steps or samples,"
                " so one saving may count twice; use `work` only for what a full step costs"
            )
        if self._resized:
            doubts.append(
                f"{self._resized} replies had another size than planned, but count with the"
                " `up_bytes` that `system_model` has made of the plan; let `send` declare the true"
                " `reply_bytes`"
            )
        return "; ".join(doubts) or None

    def doubt_on_turns(self) -> str | None:
        """Say if turns to send have kept a round from gaining what its clients saved."""
        if not (self._did_less and self._has_waited_for_turn):
            return None
        return (
            f"the costs are upper bounds: {self._did_less} jobs did less work or sent fewer bytes"
            " than was planned when `system_model` gave the turns to send; let `send` declare the"
            " `steps` and `reply_bytes` that no job exceeds"
        )

    def _retime(self, row: Assignment, update: Update) -> None:
        """A client that would never get to send at its true time keeps the declared one."""
        share, row.is_settled = self._done(row, update), True
        order, effort = row.order, update.payload.effort
        if self._refuted_saving:
            share = share._replace(time=1.0)
        elif order and order.work < 1 and effort and not self._has_meter:
            self._saved_twice += share.time < 1 or effort.passes < order.steps
        is_smaller = order and update.payload.timed_bytes < (1 - TOLERATED) * order.reply_bytes
        self._did_less += bool(is_smaller) or share.time < 1 - TOLERATED
        fixed_ns = row.legs.terms.fixed_ns
        work_ns = fixed_ns + round(share.time * (self._roster.times.work_ns(row) - fixed_ns))
        trip = Trip(row.node, 0, work_ns, update.payload.timed_bytes, row.legs.terms)
        legs = self._timetable.retimed(row, trip)
        due = None if legs is None else self._roster.times.due(row.node, row.stamp, legs)
        if legs is not None and due is not None:
            declared_ns = self._roster.times.on_time(row) - row.stamp
            row.legs, row.due, row.flops_share = legs, due, share.flops
            row.spans, row.passes = None, share.flops * row.passes
            if declared_ns:
                true_ns = self._roster.times.on_time(row) - row.stamp
                self._costs.note_settled(row.node, true_ns / declared_ns)
                self._roster.mark_changed(row.node)
        self._has_waited_for_turn |= bool(row.legs.turn)

    def _done(self, row: Assignment, update: Update) -> WorkShare:
        workloads = self._workloads.of_loop(row.order.loop if row.order else None)
        return workloads.done(
            self._roster.devices[row.node], row.plan, update.payload.effort, row.order
        )
