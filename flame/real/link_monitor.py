"""What the server's process observes of its workers' links: long transfers, clocks and silence."""

from dataclasses import dataclass
from math import inf

from flame.config.fleet.faults import Direction
from flame.core.messages import Assign, Heartbeat, Message, Weights
from flame.core.time import MILLISECOND, SECOND, in_seconds
from flame.real.driver import Driver
from flame.real.transport.connection_gauge import Arriving
from flame.real.transport.session import life_of
from flame.telemetry.records import Connection

AGES = 1 << 60
"""More ns than any run takes, and few enough to add up within 64 bits."""


class LinkWatch:
    """Times are monotonic ns."""

    def __init__(self, liveness: Liveness) -> None:
        self.transfers = Transfers()
        self._liveness = liveness
        self._clocks: dict[str, int] = {}
        self._download_bytes = 0

    def sends(self, msg: Message) -> None:
        """Note the size of the weights: a worker doesn't know it until they are there."""
        if isinstance(msg, Assign | Weights):
            self._download_bytes = max(self._download_bytes, msg.payload.nbytes)

    def on_heartbeat(self, driver: Driver, beat: Heartbeat, now: int) -> None:
        """Record a heartbeat that was quicker than all before it, for `flame calibrate`."""
        self.transfers.saw(beat.worker, "down", Arriving(beat.received, self._download_bytes), now)
        behind = driver.now - beat.now_ns
        is_sane = 0 < beat.now_ns < AGES and 0 <= beat.round_trip_ns < AGES
        if is_sane and behind < self._clocks.get(beat.incarnation, AGES) - MILLISECOND:
            self._clocks[beat.incarnation] = behind
            round_trip = beat.round_trip_ns + driver.transport.link.gauge.round_trip
            driver.note(Connection(beat.worker, life_of(beat.incarnation), behind, round_trip))

    def look(self, driver: Driver, now: int) -> str | None:
        """Count the packets of uploads as signs of life. Returns what to show of long transfers."""
        for worker, incarnation, at in driver.transport.last_packets():
            self._liveness.heard(worker, incarnation, at)
            self.transfers.saw(worker, "up", driver.transport.arriving(worker), at)
        return self.transfers.report(now)


# ---- Follows the transfers between the server and its workers, to show the long ones. No IO.


LONG = 5 * SECOND
"""A transfer is shown once it has taken so long."""
PAUSE = 10 * SECOND
"""Between two reports."""
SHOWN = 3
VERBS = {"down": "downloads", "up": "uploads"}


@dataclass(slots=True)
class _Transfer:
    """first, last: (ns, bytes) when it was first seen, and when it last moved."""

    first: tuple[int, int]
    last: tuple[int, int]
    total: int

    @property
    def duration(self) -> int:
        return self.last[0] - self.first[0]

    def __str__(self) -> str:
        mbit = 8e-6 * (self.last[1] - self.first[1]) / in_seconds(self.duration)
        return f"{self.last[1] / 1e6:.2f} of {self.total / 1e6:.2f} MB at {mbit:.2f} Mbit/s"


class Transfers:
    """moved: when a transfer last made progress, in ns."""

    def __init__(self) -> None:
        self.moved = self._reported = 0
        self._open: dict[tuple[str, Direction], _Transfer] = {}

    def saw(self, worker: str, direction: Direction, arriving: Arriving, now: int) -> None:
        """Note how far a worker's current download or upload is."""
        key, place = (worker, direction), (now, arriving.done)
        known = self._open.get(key)
        if arriving.done <= 0:
            self._open.pop(key, None)
        elif known is None or arriving.done < known.last[1]:
            self._open[key] = _Transfer(place, place, arriving.total)
        elif arriving.done > known.last[1]:
            known.last, known.total, self.moved = place, arriving.total, now

    def report(self, now: int) -> str | None:
        """Describe the long transfers; None if none is moving, or if it is too soon."""
        long = [
            f"`{worker}` {VERBS[direction]} {each}"
            for (worker, direction), each in self._open.items()
            if each.duration >= LONG and now - each.last[0] < LONG
        ]
        if not long or now - self._reported < PAUSE:
            return None
        self._reported = now
        more = f"; {len(long) - SHOWN} more transfers" if len(long) > SHOWN else ""
        return "; ".join(long[:SHOWN]) + more


# ---- Detects workers that have died without closing their connection.
#
# A worker is silent if no valid packet has come from it for `grace`, or if one of its computations
# has run longer than `limits.compute_s`. Such a process is killed and restarted, which no state
# machine notices. A computation may take any time below that limit, since it may be the user's own
# method.
#
# The time counts from a worker's announcement on, even without a heartbeat. A starting worker has
# more time. Heartbeats of earlier incarnations are ignored.
#
# A silent worker on another host can't be killed, so it is only suspected: its next packet shows
# that it is back.


@dataclass(slots=True)
class _Life:
    """One incarnation; None while the worker is starting.

    heard: time from which silence counts, in ns.
    suspected: when a suspected worker is given up; None if it isn't suspected.
    """

    incarnation: str | None
    heard: int
    computing: int = 0
    suspected: float | None = None


class Liveness:
    """Heartbeats and running computations of all workers.

    grace: ns without a heartbeat after which a worker is silent.
    longest: maximum duration of a computation, in ns.
    """

    def __init__(self, grace: int, longest: int) -> None:
        self._grace, self._longest = grace, longest
        self._back: list[str] = []
        self._lives: dict[str, _Life] = {}

    def present(self, worker: str, incarnation: str, now: int) -> None:
        """A worker has announced itself."""
        self._lives[worker] = _Life(incarnation, now)

    def starting(self, worker: str, allowance: int, now: int) -> None:
        """A worker is being restarted, which may take `allowance` ns."""
        self._lives[worker] = _Life(None, now + allowance)

    def suspect(self, worker: str, allowance: int, now: int) -> None:
        """A silent worker has `allowance` ns to come back. Then it is reported again."""
        self._lives[worker].suspected = now + allowance + self._grace

    def give_up(self, worker: str) -> None:
        """Stop reporting a worker, but notice if it comes back."""
        if worker in self._lives:
            self._lives[worker].suspected = inf

    def beat(self, worker: str, incarnation: str, computing: int, now: int) -> None:
        """A heartbeat has arrived. computing: how long the current computation has been running, in
        ns.
        """
        life = self._lives.get(worker)
        if life is not None and life.incarnation == incarnation:
            life.computing = computing
            self.heard(worker, incarnation, now)

    def heard(self, worker: str, incarnation: str, at: int) -> None:
        """A valid packet has arrived."""
        life = self._lives.get(worker)
        if life is not None and life.incarnation == incarnation and at > life.heard:
            life.heard = at
            if life.suspected is not None and life.computing <= self._longest:
                life.suspected = None
                self._back.append(worker)

    def returned(self) -> list[str]:
        """Return the suspected workers that have been heard since the last call."""
        back, self._back = self._back, []
        return back

    def reset(self, now: int) -> None:
        """Restart the time of all workers, because the connection was down."""
        for life in self._lives.values():
            life.heard = max(life.heard, now)

    def forget(self, worker: str) -> None:
        """Stop watching a worker."""
        self._lives.pop(worker, None)

    def silent(self, now: int) -> list[tuple[str, str | None, str]]:
        """Return the workers to restart: name, silent incarnation (None if it didn't start or
        come back in time), and reason.
        """
        found: list[tuple[str, str | None, str]] = []
        for worker, life in self._lives.items():
            if life.suspected is not None:
                if now > life.suspected:
                    found.append((worker, None, "it has stayed silent"))
            elif now - life.heard > self._grace:
                why = f"no heartbeat for {in_seconds(now - life.heard):.1f} s"
                found.append((worker, life.incarnation, why))
            elif life.computing > self._longest:
                ran, most = in_seconds(life.computing), in_seconds(self._longest)
                why = f"a computation has run for {ran:.0f} s, longer than {most:.0f} s"
                found.append((worker, life.incarnation, why))
        return found
