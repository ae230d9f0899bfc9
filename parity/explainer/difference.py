"""The first difference of two runs in words: where, which quantity, and what decided it."""

from dataclasses import dataclass, field, replace
from typing import Literal

from flame.store.for_others import public_reason
from flame.telemetry.mismatch import Mismatch
from parity.derived.changes import condition_in
from parity.evidence import Pair, Run
from parity.explainer.computations import why_results_differ
from parity.explainer.deciders import DECIDERS, UNKNOWN, Decider, settings_and_code
from parity.explainer.earliest import DifferingRecords, Plain
from parity.explainer.values import both_in_words, last_digits

TRANSPORTS = {
    "real": ("flame/real/driver.py", "flame/runtime/codec.py", "flame/real/transport/"),
    "sim": ("flame/runtime/simulation.py",),
}
COMPUTED = (
    "trainer_round.",
    "update.",
    "accepted.spot",
    "agg_eval.loss",
    "agg_eval.score",
    "agg_eval.metrics",
)
"""Quantities that are results of computations. The server decides all others."""


@dataclass(frozen=True, slots=True)
class Difference:
    """Where two runs first part.

    quantity: the kind of record or message and its field; None if the runs do different things.
    values: in the first run and in the second, as text.
    text: all of that as a sentence.
    settings, code: what decides the quantity.
    findings: sentences on what else is known of the two values.
    settings_by_run: if the runs differ in `settings`, those of each under its name.
    """

    cycle: int
    client: str | None
    quantity: str | None
    values: tuple[str, str]
    text: str
    settings: tuple[str, ...]
    code: tuple[str, ...]
    findings: tuple[str, ...] = ()
    settings_by_run: dict[str, tuple[str, ...]] = field(default_factory=dict, compare=False)

    @property
    def source(self) -> Literal["server", "computation", "transport"]:
        """Who made the values."""
        if self.code in TRANSPORTS.values():
            return "transport"
        return "computation" if (self.quantity or "").startswith(COMPUTED) else "server"

    def lines(self) -> list[str]:
        """Return what differs, what to look at, and what else was found."""
        of_each = (f"{_quoted(its)} in {name}" for name, its in self.settings_by_run.items() if its)
        settings = ", and from ".join(of_each) or _quoted(self.settings)
        look = f"{'; look' if settings else 'Look'} at {', '.join(self.code)}."
        decided = f"That follows from {settings}{look}" if settings else look
        return [self.text, decided, *self.findings]


def _quoted(settings: tuple[str, ...]) -> str:
    return ", ".join(f"`{setting}`" for setting in settings)


def describe_split(
    pair: Pair, names: tuple[str, str], split: DifferingRecords, *, same_inputs: bool
) -> Difference:
    """Put the first difference into words.

    same_inputs: whether the runs have the same settings, code and data, so that one is wrong.
    """
    parts = [each for each in (split.one, split.two) if each]
    client = next((each["trainer"] for each in parts if each.get("trainer")), None)
    if split.mismatch is None:
        quantity, values = None, (_action(split.one), _action(split.two))
        text = f"{names[0]} next {values[0]}, but {names[1]} {values[1]}"
        # Taking an update is what a server does unless something else is due.
        kinds = [each["kind"] for each in parts if each["kind"] != "accepted"] or ["accepted"]
        kinds = ["run_end"] if "run_end" in kinds else kinds
        deciders = [DECIDERS.get(kind, UNKNOWN) for kind in kinds]
    else:
        kind, found = parts[0]["kind"], split.mismatch
        quantity, values = f"{kind}.{found.field}", _values(pair, found, *parts)
        decider = DECIDERS.get(f"{kind}.{found.path[0]}")
        deciders = [decider or DECIDERS.get(kind, UNKNOWN)]
        subject = _subject(quantity, decider, found, parts[0])
        text = f"{subject} is {values[0]} in {names[0]} and {values[1]} in {names[1]}"
        if split.in_transit is not None:
            name = names[split.in_transit is pair.sim]
            text = f"the transport changed {subject} in {name}: {values[0]} became {values[1]}"
    (settings, code), (theirs, their_code) = (
        _decided(run, split.cycle, deciders) for run in pair.runs
    )
    code = (*dict.fromkeys([*code, *their_code]),)
    if split.in_transit is not None:
        settings, theirs, code = (), (), TRANSPORTS[split.in_transit.dir.world.kind]
    sentence = f"In {pair.name_of(split.cycle)}, {text}."
    first = Difference(split.cycle, client, quantity, values, sentence, settings, code)
    if settings != theirs:
        first = replace(first, settings_by_run={names[0]: settings, names[1]: theirs})
    findings = [split.mismatch and last_digits(split.mismatch)]
    if same_inputs and first.source == "computation":
        findings.append(why_results_differ(pair, names, parts[0]))
    return replace(first, findings=tuple(each for each in findings if each))


def _decided(
    run: Run, cycle: int, deciders: list[Decider]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    found = [settings_and_code(each, condition_in(run, cycle)) for each in deciders]
    settings = dict.fromkeys(setting for each, _ in found for setting in each)
    return tuple(settings), tuple(dict.fromkeys(file for _, each in found for file in each))


def _subject(quantity: str, decider: Decider | None, found: Mismatch, record: Plain) -> str:
    if "timer" in record:
        return f"the timer that {_action(record | {'timer': None})}"
    about = "" if found.path[0] in ("id", "trainer") else _about(record)
    words = f"{decider.words} (`{quantity}`)" if decider else f"`{quantity}`"
    return f"{words} of {about}" if about else words


def _about(record: Plain) -> str:
    client, job = record.get("trainer"), record.get("id")
    return f"update {job} of {client}" if client and job else client or ""


def _action(record: Plain | None) -> str:
    if record is None:
        return "does nothing more"
    kind = record["kind"]
    words = DECIDERS[kind].words if kind in DECIDERS else f"has `{kind}`"
    if timer := record.get("timer"):
        words = f"{'sets' if timer == 'set_timer' else 'cancels'} the timer that {words}"
    if kind == "run_end" and "verdict" in record:
        reason = public_reason(record["verdict"], record["reason"]).partition("\n")[0]
        return f"ends as {record['verdict']} ({reason})"
    return f"{words} ({about})" if (about := _about(record)) else words


def _values(pair: Pair, found: Mismatch, one: Plain, two: Plain) -> tuple[str, str]:
    return (_about(one), _about(two)) if found.path == ("id",) else both_in_words(pair, found)
