"""What becomes of work while its client is offline (docs/devices.md#offline-during-work)."""

from typing import Any, Literal

from flame.core.availability_trace import AnyTrace

OfflineWork = Literal["continue", "pause", "lose"]


def offline_rule(condition: Any) -> OfflineWork:
    """Return the rule that gives the due of an update.

    A server that drops late clients cancels lost work before it could be done again. A due is
    still needed, also where no session would be long enough, and a pause always gives one.
    """
    rule: OfflineWork = condition.availability.offline_work
    return "pause" if rule == "lose" and condition.dropouts == "drop" else rule


def work_ends(rule: OfflineWork, trace: AnyTrace, start: int, work_ns: int) -> int | None:
    """Return when work that may begin at `start` is done; None if it never is."""
    if rule == "continue":
        return start + work_ns
    if rule == "pause":
        return trace.after_online(start, work_ns)
    return trace.after_session(start, work_ns)


def ready_to_send(rule: OfflineWork, trace: AnyTrace, start: int, work_ns: int) -> int | None:
    """Return when that work is done and its client is online; None if that never happens."""
    done = work_ends(rule, trace, start, work_ns)
    return None if done is None else trace.next_available(done)


def cuts_uploads(condition: Any) -> bool:
    """Whether a client that leaves during its upload is a dropout."""
    return bool(condition.dropouts == "drop")


def upload_cut_at(trace: AnyTrace, done: int, up_ns: int) -> int | None:
    """Return when a client leaves during an upload that it begins at `done`; else None."""
    is_cut = trace.available(done) and not trace.stays(done, done + up_ns)
    return trace.next_change(done) if is_cut else None
