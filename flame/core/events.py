"""Events: what has happened, the only input of a state machine. Don't change them after
creation.
"""

from dataclasses import dataclass
from typing import Literal

from flame.core.computations import Result
from flame.core.messages import Message
from flame.core.tensor import Tensor

TimerKey = tuple[int, int, str, int]
"""(stamp, rank, node, id): a timer is identified by its row in the inbox."""


@dataclass
class Started:
    """All clients are there; stamp 0."""

    kind: Literal["started"] = "started"


@dataclass
class StopAsked:
    """The run was asked to end (Ctrl-C, a limit on wall time): an intrusion."""

    why: str
    verdict: str = "INTERRUPTED"
    kind: Literal["stop_asked"] = "stop_asked"


@dataclass
class PeerDown:
    """A client is lost, as its worker has failed too often: an intrusion."""

    node: str
    why: str
    kind: Literal["peer_down"] = "peer_down"


@dataclass
class PeerUp:
    """A client that was lost is there again: an intrusion."""

    node: str
    kind: Literal["peer_up"] = "peer_up"


@dataclass(frozen=True)
class PeerChange:
    """A client was lost or came back, after the server had released so many rows."""

    released: int
    node: str
    up: bool
    why: str


@dataclass
class Received:
    """A message arrived."""

    src: str
    msg: Message
    kind: Literal["received"] = "received"


@dataclass
class TimerFired:
    """A timer has reached its time."""

    key: TimerKey
    kind: Literal["timer_fired"] = "timer_fired"


@dataclass
class ComputeDone:
    """A computation is finished, and its `not_before` has come. overrun: it took longer than
    that.
    """

    job: int
    result: Result
    overrun: bool = False
    kind: Literal["compute_done"] = "compute_done"


@dataclass
class ComputeFailed:
    """A computation failed twice."""

    job: int
    error: str
    kind: Literal["compute_failed"] = "compute_failed"


@dataclass
class Remembered:
    """The memory that answer `job` left in an earlier incarnation of this client."""

    job: int
    kept: dict[str, Tensor]
    kind: Literal["remembered"] = "remembered"


Event = (
    Remembered
    | Started
    | StopAsked
    | PeerDown
    | PeerUp
    | Received
    | TimerFired
    | ComputeDone
    | ComputeFailed
)
