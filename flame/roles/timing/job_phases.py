"""The parts of an assignment's time, and what its client does in them.

    stamp | held | receiving | crashed work | work | away | turn | held | sending | due
          '------------- down --------------'             '-------- up -----------'

Only planned faults hold a message or crash work. `JobTimes.spans` is the one place that says when
a client receives, computes and sends for an assignment.
"""

from typing import NamedTuple

from flame.config.fleet.wan import Wan
from flame.core.job_phases import Span, with_pauses
from flame.hardware.device import Watts


class JobTerms(NamedTuple):
    """What a system model has set for one job; None for the usual.

    send_at: a stamp.
    more_up_bytes: by how much it has made the reply larger than planned, or smaller.
    server_ns: the server's time for the reply.
    fixed_ns: the part of the work that a client can't leave out.
    latency_ns: of each way, besides that of its link.
    """

    down_mbit: float | None = None
    up_mbit: float | None = None
    send_at: int = 0
    watts: Watts | None = None
    more_up_bytes: int = 0
    server_ns: int = 0
    fixed_ns: int = 0
    latency_ns: int = 0

    def takes_longer(self, size: int, other: int, usual: Wan) -> bool:
        """Whether an upload of `size` bytes takes longer than one of `other`."""
        return size > other if self.up_mbit else usual.up(size) > usual.up(other)


USUAL_TERMS = JobTerms()


class Trip(NamedTuple):
    """A download, work and an upload that are asked of a client."""

    node: str
    down_bytes: int
    work_ns: int
    up_bytes: int
    terms: JobTerms = USUAL_TERMS


class JobPhases(NamedTuple):
    """Modelled times of an assignment, in ns.

    down: from its stamp until its work starts for the last time.
    up: from when its client is ready to send until the update has arrived.
    extra: by how much its work is longer than the device's usual work, or shorter.
    turn: the stamps in which its client is ready, but waits for its turn to send.
    """

    down: int
    up: int
    extra: int = 0
    faulted: "Faulted | None" = None
    terms: JobTerms = USUAL_TERMS
    turn: range = range(0)

    @property
    def sending_ns(self) -> int:
        return self.faulted.sending_ns if self.faulted else self.up - len(self.turn)


class Faulted(NamedTuple):
    """What happens within the legs under a plan of faults.

    receiving: the stamps of the download.
    crashed: those of each attempt at the work that a crash has ended.
    sending_ns: the end of the leg up, in which the update travels.
    """

    receiving: range
    crashed: tuple[range, ...]
    sending_ns: int


NO_LEGS = JobPhases(0, 0)


class BusyTime(NamedTuple):
    """How long a client was busy with an assignment, in ns.

    computing_ns: without pauses, and with work that was lost.
    waiting_ns: for its turn to send, or after its update has arrived.
    """

    receiving_ns: int
    computing_ns: int
    sending_ns: int
    waiting_ns: int = 0

    def spans_from(self, stamp: int) -> list[Span]:
        """Return its parts one after another."""
        start = stamp + self.receiving_ns
        done = start + self.computing_ns
        sending = Span("sending", done, done + self.sending_ns)
        spans = Span("receiving", stamp, start), Span("computing", start, done), sending
        return with_pauses(spans, stamp, sending.end_ns)
