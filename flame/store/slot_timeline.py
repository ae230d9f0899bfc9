"""Reconstructs the slots of a run from its telemetry: which client worked on what, and when, in
stamps.

A slot begins with a dispatch. It ends when the cycle of its update closes (or, with `refill:
at_arrival`, when that arrives), when the update is rejected, when the slot is given up, when its
client is dropped or carried over as a straggler, or is lost or leaves. Slots still in use last
until the run's last stamp. Two runs of the exact tier have equal slots.
"""

from collections import defaultdict, deque
from collections.abc import Mapping
from dataclasses import dataclass
from heapq import merge
from itertools import repeat
from typing import Any, Literal

from flame.store.rundir import RunDir

Ending = Literal["close", "reject", "abandon", "arrival", "drop", "carry", "void", "open"]

READ = (
    "dispatch",
    "accepted",
    "settled",
    "withheld",
    "abandoned",
    "straggler",
    "agg_round",
    "intrusion",
    "peer",
)
"""Kinds of records that are used."""


@dataclass(slots=True)
class Slot:
    """One assignment. All times are stamps in ns.

    done: the end of its work and network delays, or when it was dropped.
    due: when its update counts; later than `done` if its client was away.
    end: when the slot became free; 0 while it is in use in a run that is still being read.
    is_taken: whether its update was accepted.
    """

    id: int
    client: str
    payload: str
    start: int
    done: int
    due: int
    end: int = 0
    ending: Ending = "open"
    is_taken: bool = False


class Slots:
    """Follows the server's records, of a finished run or of one that goes on.

    all: the newest `most` slots. open: those in use, by client and id.
    """

    def __init__(self, most: int | None = None) -> None:
        self.all: deque[Slot] = deque(maxlen=most)
        self.open: dict[str, dict[int, Slot]] = defaultdict(dict)

    def read(self, kind: str, record: Mapping[str, Any], stamp: int) -> None:
        """Take the next record, as a line has it or as a row of a frame."""
        match kind:
            case "dispatch":
                start = record["stamp_ns"]
                times = (start, start + record["delay_ns"], record["due_ns"])
                slot = Slot(record["id"], record["trainer"], record["payload"], *times)
                self.open[slot.client][slot.id] = slot
                self.all.append(slot)
            case "settled" if own := self.open[record["trainer"]].get(record["id"]):
                own.done, own.due = own.start + record["delay_ns"], record["due_ns"]
            case "accepted":
                self._read_update(record)
            case "straggler":
                self._read_straggler(record)
            case "abandoned":
                self._free(record["trainer"], record["id"], record["stamp_ns"], "abandon")
            case "agg_round":
                for member in record["cohort"]:
                    self._free(member["trainer"], member["id"], record["stamp_ns"], "close")
            case "peer" if not record["up"]:
                self._read_leave(record["node"], stamp)
            case "intrusion":
                for client, slots in self.open.items():
                    for key in slots.keys() & (record["voided"] or ()):
                        self._free(client, key, stamp, "void")

    def _read_leave(self, client: str, stamp: int) -> None:
        for slot in [*self.open[client].values()]:
            if not slot.is_taken:  # an accepted update stays valid
                self._free(client, slot.id, stamp, "void")

    def _read_update(self, record: Mapping[str, Any]) -> None:
        client, key, stamp = record["trainer"], record["id"], record["interval_ns"][1]
        if not record["accepted"]:
            self._free(client, key, stamp, "reject")
        elif slot := self.open[client].get(key):
            slot.is_taken = True
            if record.get("slot_freed"):
                self._free(client, key, stamp, "arrival")

    def _read_straggler(self, record: Mapping[str, Any]) -> None:
        client, key, stamp = record["trainer"], record["id"], record["stamp_ns"]
        if not record["dropped"]:
            self._free(client, key, stamp, "carry")
        elif slot := self.open[client].get(key):
            self._free(client, key, stamp, "drop")
            slot.done, slot.due = min(slot.done, slot.end), min(slot.due, slot.end)

    def _free(self, client: str, key: int, stamp: int, ending: Ending) -> None:
        if (slot := self.open[client].pop(key, None)) is not None:
            slot.end, slot.ending = max(slot.start, stamp), ending


def slots_of(run: RunDir) -> list[Slot]:
    """Return the slots of a run, ordered by stamp and id.

    Raises TelemetryError if the telemetry can't be read.
    """
    run.telemetry.load(*READ)
    slots, last, frame = Slots(), last_stamp(run), run.telemetry.frame
    rows = [zip(repeat(kind), frame(kind).iter_rows(named=True)) for kind in READ]
    for kind, row in merge(*rows, key=lambda each: each[1]["_seq"]):
        slots.read(kind, row, row["_stamp_ns"] or 0)
    for slot in slots.all:
        if slot.ending == "open":
            slot.end = max(slot.start, last)
    return sorted(slots.all, key=lambda slot: (slot.start, slot.id))


def last_stamp(run: RunDir) -> int:
    """Return the server's last stamp; 0 if there is none."""
    stamps = (run.telemetry.frame(kind)["_stamp_ns"].max() for kind in READ)
    return max((stamp for stamp in stamps if isinstance(stamp, int)), default=0)
