"""The session layer: makes sure that assignments and updates arrive. No IO.

A transport may lose messages when a broker restarts, deliver them twice, or reach a restarted
worker. State machines don't notice any of this:

- At the server, `Dispatches` keeps each open assignment and sends it again until it is
  answered: when its client returns, when the connection does, and when it is known to be lost. A
  restarted client has no weights, so it is sent the full ones first if the assignment needs them.
- No timeout can tell a lost message from a slow one, but order can. If no heartbeat has confirmed
  an assignment for `resend_s`, a small query follows it. A worker that isn't working on it returns
  the query, behind its updates. So if the query is back and the update isn't, one of the two
  messages was lost. Queries may be lost too, and are repeated with growing pauses.
- At the client, `Answers` runs each assignment once. If it arrives again, the last update is sent
  again. A restarted client may be given an old assignment late; it ignores others until that is
  done, and the open one is sent again.
- A `Cancel` isn't confirmed. If it is lost, the client may ignore its next assignment, so it goes
  before every repetition of that.

Seeds are derived, so repeated work gives the same bits.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from flame.core.messages import Assign, Cancel, Message, Payload, Query, Update, Weights

DOUBLINGS = 3
"""How often the pause between two queries doubles."""


@dataclass(slots=True)
class _Open:
    """An assignment without an answer.

    sent: when it was sent, or last confirmed or queried.
    confirmed: its worker has said that it has it.
    attempt: how often it was sent again.
    queries: those since it was last sent or confirmed.
    """

    node: str
    assign: Assign
    sent: int
    confirmed: bool = False
    attempt: int = 0
    queries: int = 0


class Dispatches:
    """The server's part. Times are in ns since ready.

    resend: pause before the first query.
    recall: returns the full weights of a version.

    A repeated assignment gets a new `sent_now`, so that the client waits only for the remaining
    time. `newest` is the largest id sent so far.
    """

    def __init__(self, resend: int, recall: Callable[[int], Payload]) -> None:
        self._resend, self._recall = resend, recall
        self.newest = 0
        self._open: dict[int, _Open] = {}
        self._by_node: dict[str, int] = {}
        self._weights: dict[int, Payload] = {}
        self._incarnation: dict[str, str] = {}
        self._holds: dict[str, int | None] = {}
        self._answered: dict[str, int] = {}
        self._cancelled: dict[str, int] = {}

    def send(self, node: str, assign: Assign, now: int) -> list[Message]:
        """Return the messages for a new assignment: itself, after the weights if the client needs
        them.
        """
        self._open[assign.id] = _Open(node, assign, now)
        self._by_node[node] = self.newest = assign.id
        if assign.version not in self._weights:
            self._weights[assign.version] = (
                assign.payload if assign.payload.kind == "full" else self._recall(assign.version)
            )
            self._forget_weights(assign.version)
        lacks = assign.payload.kind != "full" and self._holds.get(node) not in builds_on(assign)
        self._holds[node] = assign.version
        return [self._full(assign.version), assign] if lacks else [assign]

    def close(self, node: str, update_id: int, now: int) -> bool:
        """Close an assignment of `node`. Returns False for a duplicate answer."""
        if self._by_node.get(node) != update_id:
            return False
        del self._by_node[node], self._open[update_id]
        self._answered[node] = now
        return True

    def present(self, node: str, incarnation: str, now: int) -> list[Message]:
        """A client has announced itself. Returns what to send it."""
        if self._incarnation.get(node) != incarnation:
            self._incarnation[node] = incarnation
            self._holds[node] = None
        self._answered[node] = now
        open_id = self._by_node.get(node)
        return self._again(self._open[open_id], now) if open_id is not None else []

    def on_heartbeat(self, nodes: Sequence[str], busy: Collection[int], now: int) -> int:
        """A heartbeat has arrived. busy: assignments that the worker of `nodes` is working on.

        Returns how long the worker has been late: the ns since its last answer, or since the first
        of its assignments was due.
        """
        rows = [self._open[self._by_node[node]] for node in nodes if node in self._by_node]
        for row in rows:
            row.confirmed = row.assign.id in busy
            if row.confirmed:
                row.sent, row.queries = now, 0
        answered = max((self._answered.get(node, 0) for node in nodes), default=0)
        return now - max(answered, min((_expected(row.assign) for row in rows), default=now))

    def on_reconnect(self, now: int) -> list[tuple[str, Message]]:
        """Return all open assignments, to be sent again after a lost connection."""
        return [
            (row.node, msg) for row in list(self._open.values()) for msg in self._again(row, now)
        ]

    def overdue(self, now: int) -> list[tuple[str, Message]]:
        """Return a query for each assignment that has been unconfirmed for too long."""
        late = [
            row
            for row in self._open.values()
            if not row.confirmed and now - row.sent >= self._resend << min(row.queries, DOUBLINGS)
        ]
        for row in late:
            row.sent, row.queries = now, row.queries + 1
        return [(row.node, Query(row.assign.id, row.attempt)) for row in late]

    def on_query(self, node: str, query: Query, now: int) -> list[Message]:
        """A query has come back. Returns what to send again."""
        row = self._open.get(query.id)
        if row is None or (row.node, row.attempt) != (node, query.attempt) or not row.queries:
            return []
        return self._again(row, now)

    def postpone(self, now: int) -> None:
        """Confirmations or assignments still wait in this process, so nothing is overdue."""
        for row in self._open.values():
            row.sent = now

    def void(self, node: str) -> None:
        """Drop the open assignment of a lost client."""
        open_id = self._by_node.pop(node, None)
        if open_id is not None:
            del self._open[open_id]

    def cancel(self, node: str, assign_id: int) -> None:
        """Stop waiting for an assignment that was cancelled, unless it is answered already."""
        self.void(node)
        self._cancelled[node] = assign_id

    def was_cancelled(self, node: str, update_id: int) -> bool:
        """Whether an update may have crossed its `Cancel`."""
        return update_id <= self._cancelled.get(node, 0)

    def _again(self, row: _Open, now: int) -> list[Message]:
        row.sent, row.confirmed = now, False
        row.attempt, row.queries = row.attempt + 1, 0
        row.assign = replace(row.assign, sent_now=now)
        self._holds[row.node] = row.assign.version
        before: list[Message] = []
        if row.node in self._cancelled:
            before.append(Cancel(self._cancelled[row.node]))
        if row.assign.payload.kind != "full":
            before.append(self._full(row.assign.version))
        return [*before, row.assign]

    def _full(self, version: int) -> Weights:
        return Weights(version, self._weights[version])

    def _forget_weights(self, newest: int) -> None:
        needed = {row.assign.version for row in self._open.values()} | {newest}
        for version in [version for version in self._weights if version not in needed]:
            del self._weights[version]


def _expected(assign: Assign) -> int:
    """Return when an answer should come."""
    return assign.sent_now + assign.due - assign.stamp


def incarnation_of(worker: str, life: int) -> str:
    """Return the name of a worker's incarnation number `life`."""
    return f"{worker}.{life}"


LONGEST = 10
"""Number of digits that the number of an incarnation never has."""


def life_of(incarnation: str) -> int:
    """Return the number of an incarnation; 0 if its name has none."""
    number = incarnation.rpartition(".")[2]
    return int(number) if number.isdecimal() and len(number) < LONGEST else 0


def builds_on(assign: Assign) -> tuple[int, ...]:
    """Return the versions of which a client needs one, unless it is sent full weights."""
    base = assign.payload.base
    return (assign.version,) if base is None else (assign.version, base)


class Answers:
    """The part of a worker, for all its clients.

    oldest: for each client, the first answer whose memory was restored.
    """

    def __init__(self, oldest: Mapping[str, int] | None = None) -> None:
        self._oldest = oldest or {}
        self._running: dict[str, int] = {}
        self._last: dict[str, Update] = {}
        self._held: dict[str, int] = {}
        self._newest: dict[str, int] = {}

    def receive(self, node: str, msg: Message) -> tuple[Message | None, Message | None]:
        """Return what to pass to the client, and what to send back. Both are None for a
        duplicate.
        """
        if isinstance(msg, Weights):
            return (self._take_weights(node, msg), None)
        if isinstance(msg, Query):
            return None, (None if self._running.get(node) == msg.id else msg)
        if isinstance(msg, Cancel):
            self._newest[node] = max(self._newest.get(node, 0), msg.id)
            if self._running.get(node, 0) <= msg.id:
                self._running.pop(node, None)
        if not isinstance(msg, Assign):
            return msg, None
        last = self._last.get(node)
        if last is not None and msg.id == last.id:
            return None, last
        if node in self._running or msg.id <= self._newest.get(node, 0):
            return None, None
        if msg.taken and msg.id <= self._oldest.get(node, 0):
            return None, None  # a late copy: it was answered, and its memory has been deleted
        if msg.payload.kind != "full" and self._held.get(node) not in builds_on(msg):
            return None, None
        self._held[node] = msg.version
        self._running[node] = self._newest[node] = msg.id
        return msg, None

    def sent(self, node: str, update: Update) -> None:
        """A client has answered."""
        self._running.pop(node, None)
        self._last[node] = update

    def busy(self) -> list[int]:
        """Return the ids of running assignments."""
        return list(self._running.values())

    def _take_weights(self, node: str, msg: Weights) -> Weights | None:
        if node in self._running or self._held.get(node) == msg.version:
            return None
        self._held[node] = msg.version
        return msg
