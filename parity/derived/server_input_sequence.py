"""The sequence of rows that a server released, and the effects of each.

A row is an input of the server, such as an update or a timer. The server releases rows in
stamp order, and its decisions depend on released rows only (docs/architecture.md). So two runs can
part in two ways: they release different rows, or the same rows have different effects. Updates may
*arrive* in another order even in an exact pair, so arrivals aren't compared.

The sequence is read from the journal, with a digest of each update's content. If a run has no
journal, it is read from the telemetry, without effects. Intrusions are rows too, because they
change decisions. A `View` says what is compared.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any, NamedTuple

import orjson
from pydantic import BaseModel

from flame.errors import type_of
from flame.migrations.added_settings import part_name
from flame.migrations.end_reasons import WITH_ERRORS, comparable_texts
from flame.store.replay_outcomes import CorruptFile, Divergence
from flame.telemetry.checksums import intact
from flame.telemetry.columns import KINDS
from flame.tensors.result_digests import mark_of
from parity.derived.journal_replay import why_not_replayed
from parity.derived.policy_changes import conditions_of
from parity.run_pair import Pair, Run

INTRUSION, STOP, FAULT, JOIN, EVAL, TIMER, UPDATE, DEADLINE = range(-1, 7)
RANKS = {
    INTRUSION: "intrusion",
    STOP: "stop",
    FAULT: "leave",
    JOIN: "join",
    EVAL: "evaluation",
    TIMER: "timer",
    UPDATE: "update",
    DEADLINE: "deadline",
}
"""Ranks of the rows in the server's inbox, in the order in which equal stamps are released.

`INTRUSION` has no rank there: it gets the lowest one here.
"""

Key = tuple[int, int, str, int]
"""(stamp, rank, node, id)."""

ALWAYS_OUT = frozenset({"sent_now", "server_log"})
CLOCK = frozenset(
    {"stamp", "due", "not_before", "state", "spans", "waits", "flops", "unreported_passes"}
    | {"unreported_down_bytes", "unreported_up_bytes", "open_joules", "open_answers", "arrived"}
)
"""Fields that depend on the clock, beside those that end in `_ns`.

`state` is a digest of the ledger, which contains stamps.
"""


@dataclass(frozen=True, slots=True)
class View:
    """Which parts of two runs are compared.

    logical: leave out everything that depends on the clock.
    evals: include evaluations.
    kinds: kinds of records that both runs wrote.
    twins: one run repeats the losses of the other, so they are no rows.
    fields: of each kind of record or message, those that both journals have. A run of an earlier
        release lacks the newer ones.
    incomparable: fields about a policy of which the runs have other types.
    """

    logical: bool
    evals: bool
    kinds: frozenset[str]
    twins: bool = False
    fields: Mapping[str, set[str]] = field(default_factory=dict, compare=False)
    incomparable: frozenset[str] = frozenset()

    @classmethod
    def of(cls, pair: Pair, logical: bool = False) -> "View":
        """Return the widest view in which the pair must agree.

        In the fidelity tier, stamps and the position of evaluations are measured values, so they
        are left out.
        """
        kinds = {kind for kind in KINDS if all(run.writes(kind) for run in pair.runs)} - {"fault"}
        return cls(
            logical or not pair.exact,
            pair.exact,
            frozenset(kinds if pair.exact else kinds - {"agg_eval"}),
            any(run.dir.world.unplanned for run in pair.runs),
            _common_fields(pair),
            incomparable_fields(pair),
        )

    def bare(self, value: Any, name: str = "") -> Any:
        """Return `value` without the fields that this view leaves out."""
        if isinstance(value, dict):
            part = part_name(value, name)
            common = self.fields.get(part, value)
            incomparable = self.incomparable if part or not name else ()  # or users name the keys
            return {
                key: self.bare(self._handle(key, item), key)
                for key, item in value.items()
                if key in common and key not in incomparable and not self._out(key, item)
            }
        return [self.bare(item, name) for item in value] if isinstance(value, list) else value

    def digest(self, value: Any) -> str:
        """Return a digest that is equal for values that are equal in this view."""
        text = orjson.dumps(self.bare(value), option=orjson.OPT_SORT_KEYS)
        return blake2b(text, digest_size=8).hexdigest()

    def judges(self, effect: dict[str, Any]) -> bool:
        """Return whether an effect is compared: a record is if both runs wrote its kind."""
        return effect["kind"] != "emit" or effect["record"]["kind"] in self.kinds

    def same_key(self, one: Key, two: Key) -> bool:
        """Return whether two keys are the same in this view."""
        return one[1:] == two[1:] if self.logical else one == two

    def same_row(self, one: "ReleasedRow", two: "ReleasedRow") -> bool:
        return self.same_key(one.key, two.key) and one.content == two.content

    def _handle(self, key: str, item: Any) -> Any:
        """Drop the stamp from a timer's key in a logical view."""
        return item[1:] if self.logical and key == "key" and isinstance(item, list) else item

    def _out(self, key: str, item: Any) -> bool:
        of_clock = key in CLOCK or key.endswith("_ns") or (key == "at" and isinstance(item, int))
        return key in ALWAYS_OUT or (self.logical and of_clock)


@dataclass(frozen=True, slots=True)
class ReleasedRow:
    """One released row, or an intrusion.

    content: digest of the update or result that it contains.
    cycle: the cycle in which it was released.
    step, now: number and time (ns) of the journal step that released it; None without a journal.
    """

    key: Key
    content: str
    cycle: int
    step: int | None = None
    now: int | None = None

    def __str__(self) -> str:
        return f"{self.name} at {self.key[0] / 1e9:.3f}"

    @property
    def name(self) -> str:
        """The kind of row and its client, such as `update 7 of t3`."""
        _, rank, node, number = self.key
        what = f"{RANKS[rank]} {number}" if rank in (EVAL, TIMER, UPDATE) else RANKS[rank]
        return f"{what} of {node}" if node else what


class StepEffect(NamedTuple):
    """An effect of the server, as a view shows it."""

    step: int
    cycle: int
    plain: dict[str, Any]


@dataclass(slots=True)
class ReleasedUpdates:
    """The released rows of one run, in order.

    effects: reads them from the journal, in order. They are too large to keep.
    received: id of each update that arrived -> the step in which it did.
    last: the last step of the journal, None without one.
    note: why there is no journal.
    hashes: id of each update that arrived -> the marks of its digests, which depend on the release.
    """

    rows: list[ReleasedRow] = field(default_factory=list)
    effects: Callable[[], Iterable[StepEffect]] = tuple
    received: dict[int, int] = field(default_factory=dict)
    last: int | None = None
    note: str | None = None
    hashes: dict[int, set[str]] = field(default_factory=dict)

    def rows_until(self, step: int) -> int:
        """Return how many rows were released by the end of a step."""
        return sum(row.step is not None and row.step <= step for row in self.rows)

    def find(self, rank: int, node: str, id: int) -> ReleasedRow | None:
        """Return the row with this rank, client and id; None if there is none."""
        return next((row for row in self.rows if row.key[1:] == (rank, node, id)), None)


def released_updates(pair: Pair, view: View) -> tuple[ReleasedUpdates, ReleasedUpdates]:
    """Return the sequences of both runs.

    They are read from the journals, or both from the telemetry if one run has no journal.
    """
    one, two = (_from_journal(run, view) for run in pair.runs)
    if any(one.hashes[each] != two.hashes[each] for each in one.hashes.keys() & two.hashes.keys()):
        one.note = one.note or "the journals name large updates by different hashes"
    if one.note is None and two.note is None:
        return one, two
    sequences = [_from_telemetry(run, view) for run in pair.runs]
    for run, journal, other in zip(pair.runs, (one, two), sequences, strict=True):
        other.note = None if journal.note is None else f"{run.dir.label}: {journal.note}"
    return sequences[0], sequences[1]


# ---- from the journal


def journal_steps(run: Run, node: str) -> Iterator[dict[str, Any]]:
    """Yield the steps of `node`, in order; nothing if there is no journal of it.

    Raises CorruptFile.
    """
    path = _journal(run.dir.path, node)
    if path is not None:
        steps = run.replayer.recorded_steps(run.dir.path, path)
        yield from (_with_error_type(step) for step in steps if step["node"] == node)


def _with_error_type(step: dict[str, Any]) -> dict[str, Any]:
    """A report may quote a step, and a journal has the text of a crash's error."""
    parts = [step["event"], *(each.get("record", each) for each in step["effects"] or ())]
    for part in parts if any(each.get("verdict") == "CRASH" for each in parts) else ():
        if (text := WITH_ERRORS.get(part["kind"])) in part:
            part[text] = type_of(part[text])
    return step


def _common_fields(pair: Pair) -> dict[str, set[str]]:
    one, two = (run.derived(_recorded_fields) for run in pair.runs)
    return one | two | {name: one[name] & two[name] for name in one.keys() & two.keys()}


def _recorded_fields(run: Run) -> dict[str, set[str]]:
    path = _journal(run.dir.path, "aggregator")
    return run.replayer.recorded_fields(path) if path and not run.why_not_runnable else {}


def _journal(run: Path, node: str) -> Path | None:
    return next((path for path in intact(run, "journal/*.jsonl") if _has(path, node)), None)


def _has(path: Path, node: str) -> bool:
    """Return whether a journal has steps of `node`; it doesn't if it has no header."""
    with path.open("rb") as file:
        try:
            nodes = orjson.loads(file.readline())["header"]["nodes"]
        except orjson.JSONDecodeError, KeyError, TypeError:
            return False
    return nodes is None or node in nodes


def _from_journal(run: Run, view: View) -> ReleasedUpdates:
    if why := why_not_replayed(run):
        return ReleasedUpdates(note=why)
    found = ReleasedUpdates(effects=partial(_effects, run, view))
    try:
        _take_steps(journal_steps(run, "aggregator"), view, found)
    except (CorruptFile, Divergence) as error:
        found.note = str(error)
    if found.last is None:
        found.note = found.note or "the journal is missing or has no header"
    return found


def _take_steps(steps: Iterable[dict[str, Any]], view: View, found: ReleasedUpdates) -> None:
    """Turn journal steps into rows.

    An update arrives in one step and is released in another, so arrived content is kept until then.
    """
    arrived, cycle = dict[tuple[int, str, int], str](), 0
    for step in steps:
        event, number, now = step["event"], step["seq"], step["now"]
        if event["kind"] == "received":
            message = event["msg"]
            found.received.setdefault(message["id"], number)
            tensors = message.get("payload", {}).get("tensors", {})
            marks = {mark_of(each["blob"]) for each in tensors.values()}
            found.hashes[message["id"]] = marks - {""}
            arrived.setdefault((UPDATE, event["src"], message["id"]), view.digest(message))
        elif event["kind"] == "compute_done":
            arrived.setdefault((EVAL, "", event["job"]), view.digest(event["result"]))
        elif event["kind"] == "stop_asked" or (event["kind"] == "peer_down" and not view.twins):
            key: Key = now, INTRUSION, event.get("node", ""), 0
            found.rows.append(ReleasedRow(key, event["why"], cycle, number, now))
        effects = [effect for effect in step["effects"] or [] if view.judges(effect)]
        cycles = {
            each["record"]["id"]: each["record"]["at"]["cycle"]
            for each in effects
            if _emits(each, "accepted")
        }
        for stamp, rank, node, row in step["released"]:
            if rank != EVAL or view.evals:
                key, content = (stamp, rank, node, row), arrived.pop((rank, node, row), "")
                found.rows.append(ReleasedRow(key, content, cycles.get(row, cycle), number, now))
        found.last = number
        cycle += sum(_emits(effect, "agg_round") for effect in effects)


def _effects(run: Run, view: View) -> Iterator[StepEffect]:
    cycle = 0
    for step in journal_steps(run, "aggregator"):
        for effect in filter(view.judges, step["effects"] or ()):
            yield StepEffect(step["seq"], cycle, view.bare(_however_worded(effect)))
            cycle += _emits(effect, "agg_round")


def _however_worded(effect: dict[str, Any]) -> dict[str, Any]:
    """Give an ending the words that it has in any release."""
    if _emits(effect, "run_end"):
        return effect | {"record": _however_worded(effect["record"])}
    if effect["kind"] in ("run_end", "stop"):
        return effect | comparable_texts(effect)
    return effect


def _emits(effect: dict[str, Any], kind: str) -> bool:
    return bool(effect["kind"] == "emit" and effect["record"]["kind"] == kind)


# ---- from telemetry

BROUGHT = ("version", "bin", "iteration", "loss", "utility")


def _from_telemetry(run: Run, view: View) -> ReleasedUpdates:
    rows = sorted(_numbered_rows(run, view), key=lambda numbered: numbered[0])
    found = ReleasedUpdates([row for _, row in rows])
    found.received = {row.key[3]: -1 for row in found.rows if row.key[1] == UPDATE}
    return found


def _numbered_rows(run: Run, view: View) -> Iterable[tuple[int, ReleasedRow]]:

    def numbered(record: dict[str, Any], key: Key, content: str) -> tuple[int, ReleasedRow]:
        return record["_seq"], ReleasedRow(key, content, record["cycle"])

    for each in run.frame("accepted").iter_rows(named=True):
        content = view.digest({name: each[name] for name in BROUGHT})
        yield numbered(each, (each["interval_ns"][1], UPDATE, each["trainer"], each["id"]), content)
    for each in run.frame("abandoned").iter_rows(named=True):
        yield numbered(each, (each["stamp_ns"], TIMER, each["trainer"], each["id"]), "")
    for each in run.frame("intrusion").iter_rows(named=True):
        if not (view.twins and each["change"]):
            yield numbered(each, (each["_t_ns"], INTRUSION, "", 0), each["what"])
    for each in run.frame("agg_eval").iter_rows(named=True) if view.evals else ():
        content = view.digest({name: each[name] for name in ("loss", "score")})
        yield numbered(each, (each["stamp_ns"], EVAL, "", each["version"]), content)


# ---- The recorded fields that can't be compared between runs with other types of a policy.
#
# They only name or explain a policy, or are recorded only under some. What the policy decides
# stands in other fields, so a plug-in that decides as the built-in rule does makes no difference.


FIELDS = {
    "method": "spot ignores_rates",
    "aggregate": "spot ignores_rates",
    "rate": "rate_policy parts gated utility",
    "select": "policy scores percentile utility accuracy",
    "commit": "n_eff threshold",
}
"""By the setting whose policy they are about."""


def incomparable_fields(pair: Pair) -> frozenset[str]:
    """Return those of the policies in which the runs differ; none for runs of one condition."""
    others = (name for name in FIELDS if _policies(pair.real, name) != _policies(pair.sim, name))
    return frozenset(field for name in others for field in FIELDS[name].split())


def _policies(run: Run, setting: str) -> set[tuple[str, ...]]:
    return {(*_types(getattr(each, setting)),) for each in run.derived(conditions_of).values()}


def _types(value: Any) -> Iterator[str]:
    """Yield the type of a policy, and those of the policies inside it."""
    if isinstance(value, BaseModel):
        yield getattr(value, "type", "")
        value = tuple(vars(value).values())
    for part in value if isinstance(value, tuple) else ():
        yield from _types(part)
