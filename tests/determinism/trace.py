"""The decisions of a run, in a form that can be compared, and an audit of its slots.

A `Trace` takes the place of a journal. From the server's steps it keeps the keys of the
released rows, the records of all decisions, and the head and digests of each assignment. It leaves
out `now` and the faults of a real run. Two runs of one condition are equal if their traces are.

The audit follows each slot through the records, without using the code of the server: a slot is
taken at a dispatch, and ends with exactly one close, reject or void.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from flame.core.effects import Effect, Emit, Send
from flame.core.events import Event, PeerChange
from flame.core.messages import SERVER, Assign
from flame.roles.inbox import Key
from flame.telemetry.records import (
    Abandoned,
    Accepted,
    AggRound,
    Dispatch,
    Fault,
    Intrusion,
    Peer,
    RunEnd,
    Selection,
)


@dataclass
class Trace:
    """The decisions of one run.

    verdict: None if the run never ended.
    error: the exception that ended it.
    wall: its last instant, in ns since ready.
    """

    released: list[Key] = field(default_factory=list)
    decisions: list[Any] = field(default_factory=list)
    verdict: str | None = None
    error: str | None = None
    wall: int = 0
    seq: int = 0

    def append(
        self, node: str, now: int, event: Event, released: Sequence[Key], effects: Sequence[Effect]
    ) -> None:
        """Add one step, like a journal."""
        self.seq += 1
        if node != SERVER:
            return
        self.wall = now
        self.released += released
        for effect in effects:
            match effect:
                case Emit(record=Fault()):
                    pass
                case Emit(record=record):
                    self.decisions.append(record)
                    if isinstance(record, RunEnd):
                        self.verdict = record.verdict
                case Send(to=node, msg=Assign() as assign):
                    self.decisions.append(_head(node, assign))

    def close(self) -> None:
        """Do nothing."""

    def of(self, kind: type) -> list[Any]:
        """Return the decisions that are records of this type."""
        return [record for record in self.decisions if isinstance(record, kind)]


def _head(node: str, assign: Assign) -> tuple[Any, ...]:
    tensors = tuple(
        (name, tensor.digest) for name, tensor in sorted(assign.payload.tensors.items())
    )
    work = (
        assign.id,
        assign.version,
        assign.bin,
        assign.iteration,
        assign.draw,
        assign.stamp,
        assign.due,
    )
    return (node, *work, assign.payload.kind, tensors)


def difference(ours: Trace, theirs: Trace) -> str | None:
    """Return the first difference between two runs as text; None if they are equal."""
    for what, mine, other in (
        ("release", ours.released, theirs.released),
        ("decision", ours.decisions, theirs.decisions),
        ("verdict", [ours.verdict, ours.error], [theirs.verdict, theirs.error]),
    ):
        if mine != other:
            return _first(what, mine, other)
    return None


def _first(what: str, mine: Sequence[Any], other: Sequence[Any]) -> str:
    place = next(
        (i for i, (a, b) in enumerate(zip(mine, other, strict=False)) if a != b),
        min(len(mine), len(other)),
    )
    at = [repr(side[place]) if place < len(side) else "nothing" for side in (mine, other)]
    return f"{what} {place} of {len(mine)} and {len(other)}\n  {at[0]}\n  {at[1]}"


def faults_of_slots(trace: Trace) -> Iterator[str]:
    """Yield a message for each fault of the slots.

    These are dispatches to a client that has a slot, more slots than C, and cohorts with a client
    twice.
    """
    slots: dict[int, str] = {}
    taken: set[int] = set()
    owed: set[int] = set()
    concurrency = 0
    for record in trace.decisions:
        for number in _ended(record, slots, taken):
            slots.pop(number, None)
        match record:
            case Selection(concurrency=policies):
                concurrency = policies
            case Dispatch(id=number, trainer=node):
                if node in slots.values():
                    yield f"second dispatch of `{node}`: {number}"
                slots[number] = node
                if len(slots.keys() - owed) > concurrency:
                    yield (
                        f"{len(slots.keys() - owed)} slots at the dispatch of {number}, C is"
                        f" {concurrency}"
                    )
            case Abandoned(id=number):
                owed.add(number)
            case Accepted(id=number, accepted=True):
                taken.add(number)
            case AggRound(cohort=cohort) if len({member.trainer for member in cohort}) < len(
                cohort
            ):
                yield f"a client twice in cycle {record.at.cycle}"


def _ended(record: Any, slots: dict[int, str], taken: set[int]) -> list[int]:
    """Return the ids whose slot ends with this record."""
    match record:
        case Accepted(id=number, accepted=False):
            return [number]
        case Peer(node=node, up=False):
            return [
                number for number, holder in slots.items() if holder == node and number not in taken
            ]
        case Intrusion(voided=numbers):
            return numbers
        case AggRound(cohort=cohort):
            return [member.id for member in cohort]
    return []


def faults_of_sizes(trace: Trace) -> Iterator[str]:
    """Yield a message for each fault of K and C.

    These are sizes that change within a cycle, a K above C, and cycles that close with another
    number than K, unless all other clients have left.
    """
    policies: dict[int, tuple[int, int]] = {}
    everybody = max((each.candidates for each in trace.of(Selection)), default=0)
    gone: set[str] = set()
    for record in trace.decisions:
        change = record.change if isinstance(record, Intrusion) else record
        if isinstance(change, Peer | PeerChange):
            gone = gone - {change.node} if change.up else gone | {change.node}
        if isinstance(record, Selection | AggRound):
            said = (record.goal, record.concurrency)
            first = policies.setdefault(record.at.cycle, said)
            if said != first:
                yield f"cycle {record.at.cycle} has K, C {first}, and {said} in its {record.kind}"
            if record.goal > record.concurrency:
                yield f"cycle {record.at.cycle} has K {record.goal} over C {record.concurrency}"
        if isinstance(record, AggRound) and len(record.cohort) != record.goal:
            has_all = len(gone.union(each.trainer for each in record.cohort)) >= everybody
            if gone and has_all and len(record.cohort) < record.goal:
                continue
            yield (
                f"cycle {record.at.cycle} closed with {len(record.cohort)} accepts, K {record.goal}"
            )
