"""Effects: what a state machine wants to be done. Don't change them after creation."""

from dataclasses import dataclass
from typing import Any, Literal

from flame.core.computations import Request
from flame.core.events import TimerKey
from flame.core.messages import Message


@dataclass
class Send:
    """Send `msg` to node `to`."""

    to: str
    msg: Message
    kind: Literal["send"] = "send"


@dataclass
class SetTimer:
    """Answer with TimerFired(key) when `now` has reached `at`."""

    key: TimerKey
    at: int
    kind: Literal["set_timer"] = "set_timer"


@dataclass
class CancelTimer:
    """Cancel the timer `key`."""

    key: TimerKey
    kind: Literal["cancel_timer"] = "cancel_timer"


@dataclass
class Compute:
    """Run `request`. The answer is ComputeDone(job), at `not_before` at the earliest."""

    job: int
    request: Request
    not_before: int
    kind: Literal["compute"] = "compute"


@dataclass
class Emit:
    """Write a record of `flame.telemetry.records` to the telemetry."""

    record: Any
    kind: Literal["emit"] = "emit"


@dataclass
class Stop:
    """This state machine has ended. verdict: COMPLETED, CONVERGED, ...."""

    verdict: str
    reason: str
    kind: Literal["stop"] = "stop"


Effect = Send | SetTimer | CancelTimer | Compute | Emit | Stop
