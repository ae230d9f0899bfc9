"""The first difference of two runs in words: where, which quantity, and what decided it."""

import re
from dataclasses import dataclass, field, replace
from math import isclose
from typing import Any, Literal, NamedTuple

from flame.core.messages import SERVER
from flame.errors import public_reason
from flame.store.replay_outcomes import CorruptFile, Divergence
from flame.telemetry.record_diff import Mismatch, first_mismatch, in_words
from parity.derived.policy_changes import condition_in
from parity.derived.server_input_sequence import journal_steps
from parity.explainer.deciding_settings import DECIDERS, UNKNOWN, Decider, settings_and_code
from parity.explainer.first_difference import DifferingRecords, Plain
from parity.run_pair import Pair, Run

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


# ---- Finds out why a computation has another result in each run.
#
# The journals have both requests and both results, so these are compared. That doesn't happen for a
# run whose code may not be executed.


class ComparedJob(NamedTuple):
    """A computation. asks, answer: the kinds of its request and of its result."""

    node: str
    number: int
    asks: str
    answer: str


def why_results_differ(pair: Pair, names: tuple[str, str], record: Plain) -> str:
    """Return what is known of the computation behind a record or an update."""
    if record["kind"] == "agg_eval":
        job = ComparedJob(SERVER, record["version"], "evaluate", "evaluated")
    else:
        job = ComparedJob(record["trainer"], record["id"], "work", "worked")
    try:
        requests, results = zip(*(_recorded(run, job) for run in pair.runs), strict=True)
    except (CorruptFile, Divergence) as error:
        return f"The requests for this computation can't be compared: {error}."
    if found := first_mismatch(*_common(*requests)):
        one, two = both_in_words(pair, found)
        return (
            f"The runs asked for different computations: `request.{found.field}` is {one} in"
            f" {names[0]} and {two} in {names[1]}."
        )
    what = "evaluation" if job.node == SERVER else "work"
    asked = f"Both runs asked for the same {what}, on version {requests[0]['version']}"
    if first_mismatch(*_common(*results)) is None:
        return f"{asked}, and got the same result, so the difference arose outside of it."
    return f"{asked}, but got other results. `flame replay RUN` computes some of them again."


def _recorded(run: Run, job: ComparedJob) -> tuple[Plain, Plain]:
    """Return the request and the result. Raises CorruptFile or Divergence."""
    if run.why_not_runnable:
        raise CorruptFile(run.why_not_runnable)
    request = None
    for step in journal_steps(run, job.node):
        event = step["event"]
        is_answer = event.get("result", {}).get("kind") == job.answer
        if request and is_answer and event["job"] == job.number:
            return request, event["result"]
        for effect in step["effects"] or ():
            if effect.get("request", {}).get("kind") == job.asks and effect["job"] == job.number:
                request = effect["request"]
    raise CorruptFile(f"no journal of {run.dir.label} has it")


def _common(one: Plain, two: Plain) -> tuple[Plain, Plain]:
    """A run of an earlier release lacks the newer fields."""
    names = [name for name in one if name in two]
    return {name: one[name] for name in names}, {name: two[name] for name in names}


# ---- Two values that differ, in words that show how.


DIGEST = re.compile(r"(?:r|xx)?[0-9a-f]{16,}")
LAST_DIGITS = 1e-6
"""A relative difference of about eight steps of a 32-bit float."""


def both_in_words(pair: Pair, found: Mismatch) -> tuple[str, str]:
    """Return both values, with as few digits as show the difference."""
    first, second = found.one, found.two
    if isinstance(first, list) and isinstance(second, list) and in_words(first) == in_words(second):
        start = next((n for n, each in enumerate(first) if [each] != second[n : n + 1]), len(first))
        return (
            f"{in_words(first[start:])} from place {start}",
            f"{in_words(second[start:])} from place {start}",
        )
    if all(isinstance(each, str) and DIGEST.fullmatch(each) for each in (first, second)):
        return _digest(pair, first), _digest(pair, second)
    is_time = str(found.path[-1]).endswith("_ns")
    texts = ((_text(first, is_time, n), _text(second, is_time, n)) for n in (4, 8, 12, 17))
    return next((both for both in texts if both[0] != both[1]), (in_words(first), in_words(second)))


def name_digests(pair: Pair, text: str) -> str:
    """Return a text in which each quoted digest is the name of a model, or short."""
    return re.sub(f'"({DIGEST.pattern})"', lambda found: _digest(pair, found[1]), text)


def last_digits(found: Mismatch) -> str | None:
    """Return a sentence if two numbers differ no more than rounding makes them."""
    one, two = found.one, found.two
    are_floats = isinstance(one, float) and isinstance(two, float)
    if not (are_floats and isclose(one, two, rel_tol=LAST_DIGITS)):
        return None
    share = abs(one - two) / max(abs(one), abs(two))
    return (
        f"The values differ only in their last digits (by {share:.0e} of their size), which"
        " points at the order of a sum, or at rounding."
    )


def _text(value: Any, is_time: bool, digits: int) -> str:
    if is_time and isinstance(value, list):
        return " to ".join(_text(each, is_time, digits) for each in value)
    if is_time and isinstance(value, int):
        return f"{value / 1e9:.{digits}g} s"
    return f"{value:.{digits}g}" if isinstance(value, float) else in_words(value)


def _digest(pair: Pair, digest: str) -> str:
    """A version names a model only if it is the same model in both runs."""
    one, two = (run.derived(_versions).get(digest) for run in pair.runs)
    is_shared = one is not None and one == two
    return f"the model of version {one}" if is_shared else f"digest {digest[:8]}"


def _versions(run: Run) -> dict[str, int]:
    """Return the first version of each recorded model, by its digest."""
    versions = dict.fromkeys(run.frame("run_meta")["init"], 0)
    for digest, before in run.rounds.filter("committed").select("model", "model_version").rows():
        versions.setdefault(digest, before + 1)
    return versions
