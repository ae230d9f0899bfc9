"""Opens a journal, and feeds its steps to state machines."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from pathlib import Path

import numpy as np
import orjson
from pydantic import TypeAdapter

from flame.core.effects import Effect
from flame.core.events import Event, TimerKey
from flame.core.messages import SERVER
from flame.core.state_machine import IllegalEvent, StateMachine
from flame.core.time import in_seconds
from flame.migrations.added_settings import without_added_fields
from flame.migrations.journals import without_unused_seeds
from flame.roles.inbox import RANKS
from flame.runtime.replay.recorded_results import Recorded, RecordedResults
from flame.runtime.storage.journal import dump, read
from flame.store.files.caveats import read_refuted_saving
from flame.store.replay_outcomes import CorruptJournal, Divergence
from flame.system.long_loops import track
from flame.tasks.task import Facts
from flame.telemetry.record_diff import LISTED, first_mismatch, in_words, name_of
from flame.vectors import Layout

NOW_LEGAL = "the event is legal now, but was illegal in the run"
_LAYOUT = TypeAdapter(Layout)


@dataclass(slots=True)
class Stepped:
    """One replayed step. machine: the state machine itself, which changes with the next step."""

    seq: int
    node: str
    now: int
    event: Event
    released: Sequence[TimerKey]
    effects: Sequence[Effect] | None
    state: str
    machine: StateMachine = field(repr=False)


def open_journal(
    results: RecordedResults, path: Path
) -> tuple[Recorded, Facts, Iterator[Recorded]]:
    """Return a journal's header, what its state machines were created from, and its steps."""
    condition = results.condition
    header, recorded = read(path)
    samples = header["samples"] or [1] * condition.clients
    facts = Facts(
        _LAYOUT.validate_python(header["layout"]),
        results.first_weights(header["init"]) if has_server(header) else {},
        dict(zip(condition.nodes, samples, strict=True)),
        "",
        "",
        _LAYOUT.validate_python(header["buffers"]) if header.get("buffers") else None,
        bins=header["bins"],
        score=header.get("score", ""),
        spent=tuple(inf if each is None else each for each in header.get("spent", ())),
        work=results.work,
        labels=np.array(header["labels"]) if header.get("labels") else None,
        refuted_saving=read_refuted_saving(results.run.path),
    )
    with path.open("rb") as file:
        count = sum(1 for _ in file)
    recorded = without_unused_seeds(header, condition.method.type, recorded)
    return header, facts, iter(track(recorded, "replaying steps", count))


def has_server(header: Recorded) -> bool:
    return not header["nodes"] or SERVER in header["nodes"]


def feed(
    machines: Mapping[str, StateMachine],
    recorded: Iterable[Recorded],
    event_of: Callable[[Recorded], Event],
) -> Iterator[Stepped]:
    """Feed recorded steps to machines. Raises Divergence at the first effect that differs.

    An event that was illegal must be illegal again, and must be the last one.
    """
    illegal: tuple[str, int, int, str] | None = None  # a kept error would keep the journal open
    for step in recorded:
        if illegal is not None:
            raise Divergence(*illegal)
        seq, node, now = step["seq"], step["node"], step["now"]
        if node not in machines:
            raise CorruptJournal(f"the journal has steps of `{node}`, which isn't in its header")
        machine, event = machines[node], event_of(step["event"])
        effects: list[Effect] | None = None
        try:
            effects = machine.step(now, event)
        except IllegalEvent as error:
            illegal = node, seq, now, str(error)
            if step["effects"] is not None:
                raise Divergence(*illegal) from None
        difference = illegal is None and _difference(step, effects or [], machine.released)
        if difference:
            raise Divergence(node, seq, now, difference)
        yield Stepped(seq, node, now, event, machine.released, effects, machine.describe(), machine)


def _difference(
    step: Recorded, effects: Sequence[Effect], released: Sequence[TimerKey]
) -> str | None:
    """Say how a step differs from the recorded one; None if it doesn't."""
    if [list(key) for key in released] != step["released"]:
        return f"released {_rows(released)}, recorded {_rows(step['released'])}"
    if step["effects"] is None:
        return NOW_LEGAL
    mine = dump(effects)
    if mine == orjson.dumps(step["effects"]):
        return None
    then = step["effects"]
    for effect in then:
        effect.get("record", {}).pop("server_log", None)  # it may have measured times
    now = without_added_fields(effects, orjson.loads(mine), then)
    for one, recorded in zip(now, then, strict=False):
        if one != recorded:
            return difference(one, recorded, name_of(recorded))
    return None if len(now) == len(then) else f"{len(now)} effects, recorded {len(then)}"


def _rows(keys: Sequence[TimerKey]) -> str:
    rows = (
        f"{RANKS[rank]} {number}{node and f' of {node}'} at {in_seconds(stamp):.6f} s"
        for stamp, rank, node, number in keys[:LISTED]
    )
    return ", ".join(rows) or "nothing"


def difference(mine: Recorded, recorded: Recorded, which: str) -> str:
    """Name the first field in which two records or effects differ. which: what to call them."""
    found = first_mismatch(mine, recorded)
    if found is None or found.path in ((), ("record",)):
        return f"it now gives {name_of(mine)}, recorded {name_of(recorded)}"
    field = found.field.removeprefix("record.").removeprefix("msg.")
    return f"`{field}` of {which} is now {in_words(found.one)}, recorded {in_words(found.two)}"
