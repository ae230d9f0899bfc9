"""A plan of faults: what happens to messages, and who is cut off or crashes when.

In a condition the plan delays updates, by the same amounts in both worlds: like every modelled
delay, it is part of the due of a job. A real run also suffers the faults of a plan
(`flame.real.transport.fault_injection`, `flame.launch.preflight.fault_schedule`), which changes no
decision. The selector doesn't know of the outages. If many messages are lost in a real run, lower
`limits.resend_s` and `limits.heartbeat_s`.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import count
from typing import Annotated, Literal, NamedTuple

from pydantic import Field, NonNegativeInt, PositiveInt

from flame.config.fleet.random_durations import uniform
from flame.core.messages import SERVER
from flame.core.time import seconds
from flame.errors import Misfit
from flame.policies.policy import Frozen

BROKER = "broker"
Direction = Literal["down", "up"]
LONGEST_S = 10**8
"""Three years. Sums of stamps must fit into 64 bits."""
Seconds = Annotated[float, Field(gt=0, le=LONGEST_S)]
Share = Annotated[float, Field(ge=0, le=1)]


class Outage(Frozen):
    """A time in which somebody can't be reached, in seconds of simulated time.

    who: a client, a worker such as `w0`, `broker` or `aggregator`.
    at_s: when it begins.
    for_s: how long it lasts.
    """

    who: str
    at_s: Annotated[float, Field(ge=0, le=LONGEST_S)]
    for_s: Seconds = 1.0

    @property
    def span(self) -> range:
        """Its stamps, in ns."""
        return range(seconds(self.at_s), seconds(self.at_s + self.for_s))


class Faults(Frozen):
    """A plan of faults; by default there are none.

    late_s: a late message takes up to so much longer.
    retry_s: modelled time after which a lost message is sent again.
    workers: number of workers, if the plan names one. They get the clients in turn.
    seed: chooses the messages, together with the seed of the run.
    lost: the share of jobs and updates that are lost.
    doubled: the share that arrive twice.
    late: the share that arrive late.
    partitions: outages of the network. Messages wait until these are over.
    crashes: outages after which work that was under way starts again, unless only the broker
        crashed.
    """

    lost: Annotated[float, Field(ge=0, le=0.9)] = 0.0
    doubled: Share = 0.0
    late: Share = 0.0
    late_s: Seconds = 1.0
    retry_s: Seconds = 1.0
    partitions: tuple[Outage, ...] = ()
    crashes: tuple[Outage, ...] = ()
    workers: PositiveInt = 2
    seed: NonNegativeInt = 0

    def __bool__(self) -> bool:
        return bool(self.lost or self.doubled or self.late or self.outages)

    @property
    def outages(self) -> tuple[Outage, ...]:
        return self.partitions + self.crashes

    def misfit(self, nodes: Sequence[str]) -> Misfit | None:
        """Say why the plan doesn't fit these clients, and the remedy; None if it does."""
        workers = [worker_of(node, nodes, self.workers) for node in nodes[: self.workers]]
        for who in (each.who for each in self.outages):
            if who not in nodes and who not in (*workers, BROKER, SERVER):
                return Misfit(
                    f"`faults` names `{who}`, which isn't part of the run",
                    f"use {nodes[0]} to {nodes[-1]}, w0 to {workers[-1]}, `broker`, or"
                    " `aggregator` for the server",
                )
        return None

    def real_misfit(self, nodes: Sequence[str], workers: int, respawns: int) -> Misfit | None:
        """Say why a real run couldn't recover from the plan, and the remedy; None if it can."""
        if workers != self.workers and any(each.who.startswith("w") for each in self.outages):
            return Misfit(
                f"`faults` is a plan for {self.workers} workers, but the run has {workers}",
                f"write `workers: {workers}` into the plan",
            )
        kills = Counter(worker_of(each.who, nodes, workers) for each in self.crashes)
        for process, times in kills.most_common(1):
            if times > respawns:
                return Misfit(
                    f"`faults` kills `{process}` more often than it is restarted ({respawns})",
                    f"set `limits.respawns: {times}`",
                )
        return self.misfit(nodes)


def worker_of(who: str, nodes: Sequence[str], workers: int) -> str:
    """Return the worker that hosts a client. Other names are returned unchanged."""
    return f"w{nodes.index(who) % workers}" if who in nodes else who


class Fate(NamedTuple):
    """What happens to a message. copies: how many arrive, 0 to 2; late: by how many ns."""

    copies: int
    late: int


class FaultModel:
    """What a plan does to the messages and the work of one run. Times are stamps in ns."""

    def __init__(self, plan: Faults, nodes: Sequence[str], seed: int) -> None:
        self._plan, self._nodes, self._seed = plan, nodes, seed

    def fate(self, direction: Direction, assign: int, attempt: int) -> Fate:
        """Return what happens to a job or its update, when it is sent for that time."""

        def draw(what: str) -> float:
            return uniform("fault", self._seed, plan.seed, direction, assign, attempt, what)

        plan = self._plan
        if draw("lost") < plan.lost:
            return Fate(0, 0)
        late = seconds(plan.late_s * draw("delay")) if draw("late") < plan.late else 0
        return Fate(1 + (draw("doubled") < plan.doubled), late)

    def reachable(self, node: str, at: int) -> int:
        """Return the first time from `at` on at which a message to or from a client can leave."""
        for span in self._spans(node, self._plan.outages):
            at = span.stop if at in span else at
        return at

    def arrival(self, direction: Direction, node: str, assign: int, sent: int) -> int:
        """Return when the first copy of a message arrives, on a network without other delays."""
        for attempt in count():
            sent = self.reachable(node, sent)
            fate = self.fate(direction, assign, attempt)
            if fate.copies:
                break
            sent += seconds(self._plan.retry_s)
        return sent + fate.late

    def attempts(self, node: str, start: int, duration: int) -> tuple[tuple[range, ...], int]:
        """Return the attempts at some work that crashes end, and when it starts for the last time.

        After each crash during it, the work starts anew.
        """
        crashed = []
        for span in self._spans(node, [each for each in self._plan.crashes if each.who != BROKER]):
            if span.start < start + duration and start < span.stop:
                crashed.append(range(start, max(start, span.start)))
                start = self.reachable(node, span.stop)
        return tuple(crashed), start

    def _spans(self, node: str, outages: Sequence[Outage]) -> list[range]:
        """Return the outages that affect a client, in order."""
        own = (node, worker_of(node, self._nodes, self._plan.workers), BROKER, SERVER)
        return sorted((each.span for each in outages if each.who in own), key=lambda it: it.start)
