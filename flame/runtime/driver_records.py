"""Records and error messages that both drivers create."""

from flame.core.messages import Assign, Message, Update, Weights
from flame.core.state_machine import IllegalEvent
from flame.core.time import clock_text
from flame.runtime import codec
from flame.telemetry.records import Comm


def comm_record(src: str, to: str, msg: Message) -> Comm | None:
    """Return the traffic record of a message; None for messages that don't count."""
    if not isinstance(msg, Assign | Update | Weights):
        return None
    payload, is_up = msg.payload, isinstance(msg, Update)
    kind, job = ("resend", 0) if isinstance(msg, Weights) else (payload.kind, msg.id)
    rest = kind, job, src if is_up else to, codec.size(msg), len(payload.tensors)
    record = Comm("up" if is_up else "down", *rest, timed_bytes=payload.timed_bytes)
    if payload.modelled_bytes is not None or payload.coded_bytes is not None:
        record.counted_bytes = record.message_bytes - payload.nbytes + payload.timed_bytes
    return record


def add_location(error: IllegalEvent, node: str, seq: int, now: int, clock: str) -> IllegalEvent:
    """Add to an error where in the run it happened, and how to replay up to there."""
    place = (
        f"  step {seq} at {clock_text(now)} {clock}\nhint: flame replay RUN --node {node} --until"
        f" {seq} --print"
    )
    error.args = (f"{error.args[0]}\n{place}",)
    return error
