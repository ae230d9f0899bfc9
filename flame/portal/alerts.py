"""Events, and which of them a person must know about.

Equal ones (same name and place) within ten seconds are counted together: the first is told at once,
the rest as one event with their number.

Besides the thresholds below, alerts name a lost client or broker, a crash, a dropped message or
log, a client with two assignments (`residence_violation`), one given up without an absence
(`client_evicted`), an update over 0.25 s early (`clock_skew`), and a simulation that is slower
than its simulated time after a minute.
"""

from collections.abc import Iterator
from math import isfinite
from typing import Any, NamedTuple

from flame.errors import public_reason

WINDOW_NS = 10_000_000_000
GROWN = 3.0
"""An evaluation loss so many times above the first one means that the model diverges."""
HUGE = 1e30
"""So does a loss above this, even if it is the first."""
REFUSALS = 3
"""So many refused updates of one client in a row are an alert."""
SILENT_S, SLOWER = 60.0, 20.0
"""A pause between two cycles is an alert if it is as long as this, and so many times the usual."""

SEVERITY = {
    "client_lost": "error",
    "broker_lost": "error",
    "residence_violation": "error",
    "aggregation_stall": "error",
    "drift": "error",
    "crash": "error",
    "client_evicted": "warning",
    "update_rejected": "warning",
    "control_drop": "warning",
    "sim_slower_than_real": "warning",
    "clock_skew": "warning",
    "log_dropped": "warning",
    "intrusion": "info",
}
"""Events that aren't listed are `info`. Those above it are alerts."""


class Event(NamedTuple):
    """Something that happened at a node."""

    name: str
    path: str
    detail: str

    def described(self) -> dict[str, str]:
        """Return the fields of its record."""
        severity = SEVERITY.get(self.name, "info")
        return {"severity": severity, "class": self.name, "detail": self.detail}


class Counted(NamedTuple):
    """An event to report. again: it belongs to the last one of its name and place."""

    event: Event
    times: int = 1
    again: bool = False


class Alerts:
    """Counts equal events together, and finds alerts that no single record reports."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, str], tuple[int, int, Event]] = {}
        """(name, path) -> when its window ends, how many weren't told, the last one."""
        self._refused: dict[str, int] = {}
        self._broker_back_ns = 0
        self._told: set[str] = set()
        self._first_loss: float | None = None
        self._closed_ns, self._usual_ns, self._stalled = 0, 0.0, False

    def tell(self, event: Event, t_ns: int) -> Iterator[Counted]:
        """Yield the events to report after one more has happened."""
        if event.name == "update_rejected":
            count = self._refused[event.path] = self._refused.get(event.path, 0) + 1
            if count != REFUSALS:
                yield Counted(event._replace(name="refused"))
                return
            event = event._replace(detail=f"{REFUSALS} in a row, the last one: {event.detail}")
        elif event.name == "control_drop" and t_ns < self._broker_back_ns:
            event = event._replace(name="dropped")  # it follows from the alert about the broker
        elif event.name == "broker_lost":
            self._broker_back_ns = t_ns + WINDOW_NS
        key = event.name, event.path
        end, count, last = self._open.get(key, (0, 0, event))
        if t_ns < end:
            self._open[key] = end, count + 1, event
            return
        if count:
            yield Counted(last, count, again=True)
        self._open[key] = t_ns + WINDOW_NS, 0, event
        yield Counted(event)

    def accepted(self, path: str) -> None:
        """Note that an update of a client was accepted."""
        self._refused.pop(path, None)

    def flush(self) -> Iterator[Counted]:
        """Yield what was counted and not told."""
        for _, count, event in self._open.values():
            if count:
                yield Counted(event, count, again=True)
        self._open.clear()

    def closed(
        self, root: str, line: dict[str, Any], record: dict[str, Any], *, in_rounds: bool
    ) -> Iterator[Counted]:
        """Yield the events of a closed cycle. in_rounds: whether it is called a round."""
        at, members = record["at"], len(record["cohort"])
        version = at["model_version"] + 1
        if in_rounds:
            yield Counted(Event("round", root, f"round {version}: {members} updates"))
        else:
            made = f"version {version} ({record['reason']})"
            what = made if record["committed"] else "the model stays"
            yield Counted(Event("cycle", root, f"cycle {at['cycle']}: {members} updates, {what}"))
        yield from self.waited(root, line)
        pause = line["t_ns"] - self._closed_ns
        self._usual_ns = max(self._usual_ns, 1.0) * 0.9 + pause * 0.1
        self._closed_ns, self._stalled = line["t_ns"], False
        wall, clock = record["wall_s"], record["vclock_ns"]
        if clock is not None and wall and wall > SILENT_S and clock / 1e9 < wall:
            told = f"{clock / 1e9:.0f} simulated seconds took {wall:.0f} s"
            yield from self._once(Event("sim_slower_than_real", root, told))

    def waited(self, root: str, line: dict[str, Any]) -> Iterator[Counted]:
        """Yield an alert if no cycle has closed for long, once for each pause."""
        pause = line["t_ns"] - self._closed_ns
        is_long = self._usual_ns and pause > max(SILENT_S * 1e9, SLOWER * self._usual_ns)
        if line["clock"] == "wall" and is_long and not self._stalled:
            self._stalled = True
            what = f"the server has made no progress for {pause / 1e9:.0f} s"
            yield Counted(Event("aggregation_stall", root, what))

    def evaluated(self, root: str, record: dict[str, Any]) -> Iterator[Counted]:
        """Yield an alert if the model diverges."""
        loss = record["loss"]
        if loss is None or not isfinite(loss):
            yield from self._once(Event("drift", root, "the evaluation loss isn't a number"))
            return
        self._first_loss = loss if self._first_loss is None else self._first_loss
        if loss > HUGE or loss > GROWN * self._first_loss >= 0:  # a negative loss has no scale
            told = f"evaluation loss {loss:.3g}, at first {self._first_loss:.3g}"
            yield from self._once(Event("drift", root, told))

    def ended(self, root: str, record: dict[str, Any], who: str) -> Iterator[Counted]:
        """Yield the end of the run, and its alert if there is one.

        who: what the clients were doing.
        """
        name = {
            "STARVED": "aggregation_stall",
            "DIVERGED": "drift",
            "CRASH": "crash",
        }
        verdict, reason = record["verdict"], public_reason(record["verdict"], record["reason"])
        if verdict in name:
            yield from self._once(Event(name[verdict], root, f"{verdict}: {reason}; {who}"))
        yield Counted(Event("end", root, f"{verdict}: {reason}"))

    def _once(self, event: Event) -> Iterator[Counted]:
        if event.name not in self._told:
            self._told.add(event.name)
            yield Counted(event)
