"""Adds up what the clients' devices spend in each cycle: FLOPs, memory and energy.

Work and energy count as they are spent, or a run would gain by leaving many jobs under way. They
count whether the update is used or not, and work that is lost and repeated counts each time. The
losses that a selector asks for count too.

Passes and bytes are reported by the record that ends a job or a question. Only those that no such
record has yet are counted here.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from itertools import starmap, takewhile
from typing import NamedTuple

from flame.core.job_phases import POWERED, JobPhase, Span, cut_at, joules_in, ns_by_phase
from flame.core.time import SECOND, in_seconds
from flame.fleet.client_costs import ClientCosts
from flame.fleet.work_durations import Workloads
from flame.hardware.device import Watts
from flame.roles.cycle import AcceptedUpload
from flame.roles.roster import Assignment, Roster
from flame.roles.timing.job_phases import USUAL_TERMS, BusyTime, JobTerms
from flame.telemetry.records import AggRound, ArrivedUpload, PollAnswer, RunEnd, Wait


class PlannedSpending(NamedTuple):
    """Of one assignment. None if work isn't counted."""

    flops: float | None = None
    peak_bytes: int | None = None


class Unfinished(NamedTuple):
    """What the open jobs and the open question have spent."""

    passes: int = 0
    flops: int = 0
    joules: float = 0.0
    down_bytes: int = 0
    up_bytes: int = 0


class Spending:
    """What the clients have spent since the last close.

    watts: of all devices, if a system model has them.
    up_bytes: of the usual upload.
    records_jobs: whether records have what the table of jobs needs
        (`analysis.costs.job_timelines`).
    """

    def __init__(
        self,
        workloads: Workloads,
        roster: Roster,
        watts: Watts | None,
        up_bytes: int,
        *,
        detailed: bool,
    ) -> None:
        self._workloads, self._roster, self._up_bytes = workloads, roster, up_bytes
        self.records_jobs = detailed
        self.waiting = WaitingClients(roster)
        self._open_flops, self._open_passes = WorkUnderWay(roster), WorkUnderWay(roster)
        self._open_joules = WorkUnderWay(roster)
        self._repeated_passes = 0
        self._arrived_passes = 0.0
        self.was_read = False
        self._costs: ClientCosts | None = workloads.counted
        groups = self._costs.work.devices if self._costs else ()
        all_have_watts = bool(groups) and all(each.watts for group in groups for each in group)
        self._watts, self._has_watts = watts, all_have_watts or watts is not None
        self._flops = self._peak_bytes = self._joules = 0.0
        self._client_joules: dict[str, float] = {}
        self._answers: list[PollAnswer] = []
        """To the open question."""
        self._arrived: dict[int, int] = {}
        """The bytes of the open jobs whose updates had arrived at the last close."""
        self._closed_at, self._unfinished = 0, Unfinished()
        self._ended: list[Assignment | PollAnswer] = []
        """Since the last close, if the run has joules."""

    def planned(self, row: Assignment) -> PlannedSpending:
        """Return the FLOPs and the peak of an assignment; once it is settled, of what it did."""
        if self._costs is None:
            return PlannedSpending()
        plan, order, samples = row.plan, row.order, self._roster.members[row.node].samples
        if plan is not None and plan.samples is not None:
            samples = plan.samples
        workloads = self._workloads.of_loop(order.loop if order else None)
        counts = workloads.counts(row.node, samples, plan.steps if plan else None)
        times = workloads.times(row.node, order.work) if order and order.scales_flops else 1.0
        flops = float(round(times * row.flops_share * counts.flops))
        return PlannedSpending(flops, round(counts.peak_bytes))

    def joules(self, row: Assignment) -> float | None:
        """Return what an assignment takes, from its download to the end of its upload."""
        return self._joules_of(row, self._roster.times.activity(row)) if self._has_watts else None

    def up_bytes(self, row: Assignment) -> int:
        """Return the size with which an assignment's upload was planned."""
        usual = self._up_bytes + row.legs.terms.more_up_bytes
        return usual if row.order is None else row.order.reply_bytes

    def watts(self, node: str, terms: JobTerms = USUAL_TERMS) -> Watts | None:
        """Return a client's power in a job; None if the run has no joules."""
        device = self._costs.device(node) if self._costs and self._has_watts else None
        return terms.watts or self._watts or (device.watts if device else None)

    def recorded_watts(self, node: str, terms: JobTerms) -> list[float] | None:
        """Return that power as records have it."""
        if (watts := self.watts(node, terms)) is None:
            return None
        return [watts.receiving, watts.computing, watts.sending, watts.waiting]

    def so_far(self, node: str) -> float | None:
        """Return a client's joules until the last close, and those of what has ended since."""
        self.was_read = True
        if not self._has_watts:
            return None
        if (member := self._roster.members.made(node)) is None:
            return 0.0
        unfinished: list[Assignment | PollAnswer] = [
            answer for answer in self._answers if answer.trainer == node
        ]
        if member.row is not None and member.row.id in self._roster.open:
            unfinished.append(member.row)
        return member.joules + sum(joules for _, joules in self._at_last_close(unfinished))

    def end(self, row: Assignment, cancelled_at: int | None = None) -> float | None:
        """Add an assignment whose update has come, or that is cancelled. Returns its joules."""
        if not (self._costs or self._has_watts or self.records_jobs):
            return None
        done = self._roster.times.share_done(row, cancelled_at)
        self._open_passes.end(row)
        self._arrived.pop(row.id, None)
        if cancelled_at is None:
            self._arrived_passes += row.passes
            self._repeated_passes += round(max(0, done - 1) * row.passes)
        if self._costs is not None:
            self._open_flops.end(row)
            planned = self.planned(row)
            self._add_work(done * (planned.flops or 0.0), (planned.peak_bytes or 0) if done else 0)
        if not self._has_watts:
            return None
        self._open_joules.end(row)
        self._ended.append(row)
        joules = self._joules_of(row, self._roster.times.activity(row, cancelled_at))
        self._add_joules(row.node, joules)
        return joules

    def wait(self, row: Assignment, stamp: int) -> None:
        """Let a client wait whose update was accepted at `stamp`."""
        if self.records_jobs or self._has_watts:
            self.waiting.begin(row, stamp)

    def ask(self, answer: PollAnswer, samples: int) -> None:
        """Let a candidate begin its loss on so many samples. The answer gets its FLOPs."""
        self._answers.append(answer)
        if self._costs is not None:
            counts = self._costs.evaluation(answer.trainer, samples)
            answer.flops = float(counts.flops)
            self._add_work(0.0, counts.peak_bytes)

    def end_question(self) -> None:
        """Add the answers to a selector, which have all come."""
        answers, self._answers = self._answers, []
        for answer in answers:
            self._flops += answer.flops or 0.0
            if answer.watts:
                self._ended.append(answer)
                self._add_joules(answer.trainer, joules_in(answer.spans, answer.watts))

    def close(self, record: AggRound, waits: list[Wait] | None, stamp: int) -> None:
        """Write into its record what a cycle has cost whose result exists at `stamp`.

        waits: what `close_waits` has returned.
        """
        is_busy = self.records_jobs and stamp > record.stamp_ns
        self._arrived = self._arrived_by(stamp) if is_busy else {}
        before, now = self._unfinished, self._unfinished_at(stamp)
        self._closed_at, self._unfinished, self._ended = stamp, now, []
        if self.records_jobs:
            record.unreported_passes = now.passes - before.passes + self._repeated_passes
            record.unreported_down_bytes = now.down_bytes - before.down_bytes
            record.unreported_up_bytes = now.up_bytes - before.up_bytes
            record.ready_ns, record.waits = stamp, waits
            record.arrived_passes, self._repeated_passes = self._arrived_passes, 0
        if self._has_watts:
            record.joules = self._joules + (now.joules - before.joules)
            record.client_joules, self._joules, self._client_joules = self._client_joules, 0.0, {}
        if self._costs is not None:
            # An open job may later turn out to have done less. That is taken off later cycles.
            flops = round(self._flops) + now.flops - before.flops
            record.flops, self._flops = float(max(flops, 0)), min(flops, 0)
            record.peak_bytes, self._peak_bytes = round(self._peak_bytes), 0.0

    def stop(self, record: RunEnd, stamp: int) -> None:
        """Write into the last record what no other has."""
        unfinished = [*self._ended, *self._answers, *self._roster.open.values()]
        open_joules = defaultdict[str, float](float)
        for node, joules in self._at_last_close(unfinished):
            open_joules[node] += joules
        record.open_joules = {node: each for node, each in open_joules.items() if each} or None
        if self.records_jobs:
            record.open_answers = self._answers or None
            record.arrived = [*starmap(ArrivedUpload, self._arrived.items())] or None
        record.waits, record.reads_joules = self.close_waits((), stamp), self.was_read

    def close_waits(self, cohort: Sequence[AcceptedUpload], stamp: int) -> list[Wait] | None:
        """Add the waiting until `stamp`, before slots are freed. Returns it, if records have it."""
        waits = self.waiting.close((upload.row.id for upload in cohort), stamp)
        for row, wait in waits if self._has_watts else ():
            if wait.phase == "waiting":
                waiting = BusyTime(0, 0, 0, wait.end_ns - wait.begin_ns)
                self._add_joules(row.node, self._joules_of(row, waiting))
        return [wait for _, wait in waits] if self.records_jobs else None

    def _arrived_by(self, stamp: int) -> dict[int, int]:
        """The server takes no update while it works. A client that has left sends none."""
        due = (row for row in self._roster.open.values() if row.due < stamp)
        return {row.id: self.up_bytes(row) for row in due if self._is_sent(row)}

    def _is_sent(self, row: Assignment) -> bool:
        return any(span.end_ns == row.due for span in self._roster.times.spans(row))

    def _unfinished_at(self, stamp: int) -> Unfinished:
        passes = self._open_passes.until(stamp, self._pass_rates) if self.records_jobs else 0.0
        flops = self._open_flops.until(stamp, self._flop_rates) if self._costs else 0.0
        joules = self._open_joules.until(stamp, self._joule_rates) if self._has_watts else 0.0
        for answer in self._answers:
            so_far = cut_at(answer.spans, stamp)
            done = ns_by_phase(so_far)["computing"] / max(ns_by_phase(answer.spans)["computing"], 1)
            passes += done * answer.passes
            flops += done * (answer.flops or 0.0)
            joules += joules_in(so_far, answer.watts) if answer.watts else 0.0
        down_bytes = sum(answer.down_bytes for answer in self._answers)
        up_bytes = sum(self._arrived.values())
        return Unfinished(round(passes), round(flops), joules, down_bytes, up_bytes)

    def _pass_rates(self, row: Assignment) -> Rates:
        return {"computing": rate(row.passes, self._roster.times.work_ns(row))}

    def _flop_rates(self, row: Assignment) -> Rates:
        return {"computing": rate(self.planned(row).flops or 0.0, self._roster.times.work_ns(row))}

    def _joule_rates(self, row: Assignment) -> Rates:
        watts = self.watts(row.node, row.legs.terms)
        return {phase: rate(getattr(watts, phase), SECOND) for phase in POWERED}

    def _at_last_close(
        self, jobs: Sequence[Assignment | PollAnswer]
    ) -> Iterator[tuple[str, float]]:
        """Yield the client of each job or answer, and the joules that it had spent on that."""
        for job in jobs if self._has_watts else ():
            if isinstance(job, Assignment):
                activity = self._roster.times.activity(job, self._closed_at)
                yield job.node, self._joules_of(job, activity)
            elif job.watts:
                yield job.trainer, joules_in(cut_at(job.spans, self._closed_at), job.watts)

    def _add_work(self, flops: float, peak_bytes: float) -> None:
        self._flops += flops
        self._peak_bytes = max(self._peak_bytes, peak_bytes)

    def _add_joules(self, node: str, joules: float) -> None:
        self._joules += joules
        self._client_joules[node] = self._client_joules.get(node, 0.0) + joules
        self._roster.members[node].joules += joules
        if self._roster.rule:
            self._roster.rule.spend(node, joules)

    def _joules_of(self, row: Assignment, activity: BusyTime) -> float:
        watts = self.watts(row.node, row.legs.terms)
        assert watts is not None
        return watts.joules(*map(in_seconds, activity))


# ---- How much the open jobs have spent, without a look at each of them at every close.
#
# A job spends at a steady rate in each of its phases. So between two beginnings or ends of such
# spans, the sum is a straight line: slope x stamp + offset. These are integers, since floats would
# leave a remainder of each job that has ended.


ONE = 1 << 128
"""Stands for one pass, FLOP or joule."""

Rates = Mapping[JobPhase, int]
"""What a job spends in a ns of each phase, in parts of `ONE`."""


def rate(amount: float, ns: int) -> int:
    return int(amount * ONE) // max(ns, 1)


class WorkUnderWay:
    """The passes, the FLOPs or the joules that open jobs have spent."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._lines: dict[int, tuple[int, int]] = {}
        self._bends: list[tuple[int, int, int]] = []
        """A heap of the stamps at which a job's slope changes, with its id and that change."""
        self._slope = self._offset = self._next_id = 0

    def end(self, row: Assignment) -> None:
        slope, offset = self._lines.pop(row.id, (0, 0))
        self._slope -= slope
        self._offset -= offset

    def until(self, stamp: int, rates: Callable[[Assignment], Rates]) -> float:
        """Return the sum at a stamp, which is no earlier than that of the last call."""
        newest_first = reversed(self._roster.open.values())
        for row in takewhile(lambda row: row.id >= self._next_id, newest_first):
            self._begin(row, rates(row))
        self._next_id = self._roster.next_id
        while self._bends and self._bends[0][0] <= stamp:
            self._bend(*heappop(self._bends))
        return (self._slope * stamp + self._offset) / ONE

    def _begin(self, row: Assignment, rates: Rates) -> None:
        self._lines[row.id] = 0, 0
        for span in self._roster.times.spans(row):
            if slope := rates.get(span.phase):
                heappush(self._bends, (span.begin_ns, row.id, slope))
                heappush(self._bends, (span.end_ns, row.id, -slope))

    def _bend(self, stamp: int, job: int, change: int) -> None:
        if job in self._lines:
            slope, offset = self._lines[job]
            self._lines[job] = slope + change, offset - change * stamp
            self._slope += change
            self._offset -= change * stamp


# ---- The waiting of clients whose updates were accepted.
#
# A client waits from its update's arrival until that is combined, or until the client is free or
# gone. It isn't free while it keeps its row (`refill`), or while a scheduler holds it. After a
# `server.call` with `waits`, it waits until it is free, although its update is used.


class WaitingClients:
    """The clients that wait, and their waits since the last close."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._since: dict[str, tuple[Assignment, int]] = {}
        self._waits: list[tuple[Assignment, Wait]] = []

    def begin(self, row: Assignment, stamp: int) -> None:
        """Let a client wait whose update was accepted at `stamp`."""
        self._since[row.node] = row, stamp - row.queued_ns

    def end_if_free(self, node: str, stamp: int) -> None:
        if node not in self._since:
            return
        member = self._roster.members[node]
        if member.gone or (member.row is None and node not in self._roster.held_back):
            self._note(*self._since.pop(node), stamp, is_over=True)

    def close(self, combined: Iterable[int], stamp: int) -> list[tuple[Assignment, Wait]]:
        """Return the waits until `stamp`, when the updates with these ids are combined."""
        ids, waiting, self._since = set(combined), self._since, {}
        for row, since in waiting.values():
            self._note(row, since, stamp, is_over=row.id in ids)
            if row.id not in ids:
                self._since[row.node] = row, max(since, stamp)
        waits, self._waits = self._waits, []
        return waits

    def _note(self, row: Assignment, begin: int, end: int, *, is_over: bool) -> None:
        spans = self._roster.times.waiting_spans(row.node, begin, end)
        for span in spans or [Span("waiting", begin, begin)]:
            self._waits.append((row, Wait(row.id, span.phase, span.begin_ns, span.end_ns, is_over)))
