"""When a job receives, computes and sends, given its client's device and absences."""

from collections.abc import Mapping
from functools import partial
from typing import Protocol

from flame.config.condition import Condition
from flame.config.fleet.faults import Direction
from flame.config.fleet.offline_work import OfflineWork, ready_to_send, upload_cut_at, work_ends
from flame.config.fleet.wan import transfer_ns
from flame.core.availability_trace import ALWAYS, AnyTrace
from flame.core.device_profile import Profile
from flame.core.job_phases import Span, cut_at, ns_by_phase, while_online, with_pauses
from flame.core.link_trace import even_parts
from flame.core.time import seconds
from flame.fleet.work_durations import own_networks, traces_of_links
from flame.roles.timing.job_phases import NO_LEGS, BusyTime, JobPhases, Trip


class SentJob(Protocol):
    """What the times need of an assignment of the roster. spans: kept once they are found."""

    node: str
    stamp: int
    due: int
    legs: JobPhases
    spans: list[Span] | None

    @property
    def receiving(self) -> range: ...


class JobTimes:
    """Works out the times of jobs, in ns. It has no state that a run changes.

    devices: modelled device by client.
    traces: availability by client; one without a trace is always available.
    offline: what becomes of work while its client is away.
    leaves: the stamps at which clients will leave, and so stop spending.
    cuts_uploads: whether an update is late if its client leaves while it is on the way.
    """

    def __init__(
        self,
        devices: Mapping[str, Profile],
        traces: Mapping[str, AnyTrace],
        offline: OfflineWork,
        leaves: Mapping[str, int],
        *,
        cuts_uploads: bool,
    ) -> None:
        self._devices, self._traces, self._leaves = devices, traces, leaves
        self._offline, self._cuts_uploads = offline, cuts_uploads

    def due(self, node: str, stamp: int, legs: JobPhases = NO_LEGS) -> int | None:
        """Return when the update to an assignment sent at `stamp` arrives; None if it never does.

        That is the way down, the work, the wait until the client is available, and the way up.
        An upload that is cut would have to begin again.
        """
        if (cut := self._upload_cut_at(node, stamp, legs)) is not None:
            return (self._traces[node].next_available(cut) or cut) + legs.up
        ready = self.ready(node, stamp + legs.down, self._devices[node].delay_ns + legs.extra)
        return None if ready is None else ready + legs.up

    def _upload_cut_at(self, node: str, stamp: int, legs: JobPhases) -> int | None:
        """Return when a client leaves during an upload that has begun on time; else None."""
        if not self._cuts_uploads or node not in self._traces:
            return None
        start, work_ns = stamp + legs.down, self._devices[node].delay_ns + legs.extra
        if self.ready(node, start, work_ns) != start + work_ns:
            return None
        return upload_cut_at(self._traces[node], start + work_ns, legs.up)

    def share_sent(self, row: SentJob, until: int) -> float:
        """Return how much of a row's upload is done at a stamp."""
        if not row.legs.sending_ns:
            return until >= row.due
        sending = self._sending(row)
        return max(0, min(sending.stop, until) - sending.start) / row.legs.sending_ns

    def _sending(self, row: SentJob) -> range:
        length = row.legs.sending_ns
        if (cut := self._upload_cut_at(row.node, row.stamp, row.legs)) is not None:
            return range(self.on_time(row) - length, cut)
        return range(row.due - length, row.due)

    def ready(self, node: str, start: int, work_ns: int) -> int | None:
        """Return when a client can send the result of work from `start` on; None if never."""
        trace = self._traces.get(node)
        if trace is None:
            return start + work_ns
        return ready_to_send(self._offline, trace, start, work_ns)

    def next_online(self, node: str, stamp: int) -> int | None:
        return self._traces.get(node, ALWAYS).next_available(stamp)

    def work_ns(self, row: SentJob) -> int:
        """Return how long the work of a row takes if nothing interrupts it."""
        return self._devices[row.node].delay_ns + row.legs.extra

    def on_time(self, row: SentJob) -> int:
        """Return when a row would be due if its client were never away."""
        return row.stamp + row.legs.down + self.work_ns(row) + row.legs.up

    def activity(self, row: SentJob, until: int | None = None) -> BusyTime:
        """Return how long a row's client receives, computes and sends.

        until: the stamp at which the row is cancelled; None if it isn't.
        """
        spans = self.spans(row)
        ns = ns_by_phase(spans if until is None else cut_at(spans, until))
        return BusyTime(ns["receiving"], ns["computing"], ns["sending"], ns["waiting"])

    def share_done(self, row: SentJob, until: int | None = None) -> float:
        """Return how much of its work a row's client does; above 1 if it must repeat some."""
        work_ns = computing_ns = self.work_ns(row)
        if until is not None or row.legs.faulted or self._traces or self._leaves:
            computing_ns = self.activity(row, until).computing_ns
        return computing_ns / max(work_ns, 1)

    def spans(self, row: SentJob) -> list[Span]:
        """Return what a row's client does until its update arrives, unless it is cancelled."""
        if row.spans is None:
            legs, start = row.legs, row.stamp + row.legs.down
            receiving, sending = row.receiving, self._sending(row)
            crashed = legs.faulted.crashed if legs.faulted else ()
            trace = None if self._offline == "continue" else self._traces.get(row.node)
            busy = [Span("receiving", receiving.start, receiving.stop)]
            for attempt in (*crashed, range(start, self._work_ends(row, start))):
                busy += while_online(trace, "computing", attempt)
            if legs.turn:
                busy += while_online(self._traces.get(row.node), "waiting", legs.turn)
            busy.append(Span("sending", sending.start, sending.stop))
            row.spans = self._until_gone(row.node, with_pauses(busy, row.stamp, row.due))
        return row.spans

    def waiting_spans(self, node: str, begin: int, end: int) -> list[Span]:
        """Return when a client that isn't free between two stamps waits, and when it is away."""
        online = while_online(self._traces.get(node), "waiting", range(begin, end))
        return self._until_gone(node, with_pauses(online, begin, end))

    def _until_gone(self, node: str, spans: list[Span]) -> list[Span]:
        """A busy server counts costs ahead of the leaves that it has handled."""
        return cut_at(spans, self._leaves[node]) if node in self._leaves else spans

    def _work_ends(self, row: SentJob, start: int) -> int:
        if (trace := self._traces.get(row.node)) is None:
            return start + self.work_ns(row)
        end = work_ends(self._offline, trace, start, self.work_ns(row))
        assert end is not None  # or the row would have no due
        return end


# ---- How long a transfer takes on a client's own link, at the stamp at which it begins.


class OwnLinks:
    """The links of all clients, each of which only its client uses.

    latency: of one way, in ns.
    """

    def __init__(self, condition: Condition) -> None:
        self.latency = seconds(condition.network.seconds)
        self._nodes, self._networks = condition.nodes, own_networks(condition)
        self._traces = traces_of_links(condition.network)
        self._offset = seconds(condition.network.trace_offset_s)

    def duration(self, direction: Direction, trip: Trip, start: int, size: int) -> int:
        """Return the ns for which `size` bytes occupy the link, which is without the latency."""
        node, terms = trip.node, trip.terms
        if mbit := terms.down_mbit if direction == "down" else terms.up_mbit:
            return transfer_ns(size, mbit)
        if traces := self._traces[direction]:
            number = self._nodes.index(node)
            return traces[number % len(traces)].duration(start + number * self._offset, size)
        network = self._networks[node]
        return (network.down(size) if direction == "down" else network.up(size)) - self.latency

    def even_parts(self, direction: Direction, trip: Trip, start: int, size: int) -> list[int]:
        """Cut the bytes of a transfer wherever its trace changes the rate a lot."""
        if not (traces := self._traces[direction]):
            return [size]
        trace = traces[self._nodes.index(trip.node) % len(traces)]
        return even_parts(partial(self.duration, direction, trip, start), size, trace.least_part)
