"""Each download follows `payload.down`, given the version that its client has."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from parity.adherence.tolerances import is_users
from parity.run_pair import Run
from parity.single_run_checks import CheckResult

PATCHES = ("delta", "replay")
"""Rules that send a payload of their own name to a client with an older version, if it is
shorter than the weights.
"""
WORDS = {"full": "the full weights", "none": "no weights"}


def check_downloads(run: Run) -> CheckResult:
    """Check the payload of each assignment, and that its message carried just that."""
    rule = run.condition.payload.down
    if is_users(rule):
        return CheckResult(0, note=f"`payload.down: {rule.type}` is your own code")
    faults, kinds, messages = list[str](), Counter[str](), _messages(run)
    for job, held in _assignments(run):
        kinds[job["payload"]] += 1
        planned = job["payload"]
        sent, tensors = messages.get(job["id"], (planned, planned != "none"))
        if sent == planned == "none" and tensors:
            sent = "full"
        allowed = _allowed(rule.type, held, job["model_version"])
        wrong = next((kind for kind in (planned, sent) if kind not in allowed), None)
        if wrong is not None:
            has = "no model" if held is None else f"version {held}"
            faults.append(
                f"cycle {job['cycle']}: `{job['trainer']}` (id {job['id']}) has {has} and was sent"
                f" {_words(wrong)} for version {job['model_version']}, but `payload.down:"
                f" {rule.type}` sends {' or '.join(map(_words, allowed))}"
            )
    effect = ", ".join(f"{count} sent {_words(kind)}" for kind, count in sorted(kinds.items()))
    return CheckResult(kinds.total(), faults, effect)


def _words(kind: str) -> str:
    return WORDS.get(kind, f"a {kind}")


def _allowed(rule: str, held: int | None, version: int) -> tuple[str, ...]:
    if rule == "always_full" or held is None:
        return ("full",)
    if held == version:
        return ("none",)
    return ("full", rule) if rule in PATCHES else ("full",)


def _messages(run: Run) -> dict[int, tuple[str, int]]:
    """Return the payload and the number of tensors of each assignment's first message."""
    sent = run.frame("comm", "id", "direction", "payload", "tensors")
    down = sent.filter(direction="down").unique("id", keep="first")
    return {key: (payload, tensors) for key, _, payload, tensors in down.iter_rows()}


def _assignments(run: Run) -> Iterator[tuple[dict[str, Any], int | None]]:
    """Yield each assignment, with the version that its client had.

    A dropped assignment may have cut its download short, so the client then has none. A client
    that a selector has asked gets the whole model with the question, and that download is booked on
    the assignment.
    """
    dropped = set(run.frame("straggler", "id", "dropped").filter("dropped")["id"])
    polls = iter(run.frame("poll", "_seq", "cycle", "trainers").sort("_seq").iter_rows())
    poll, held = next(polls, None), dict[str, int | None]()
    jobs = run.frame("dispatch", "_seq", "id", "trainer", "cycle", "model_version", "payload")
    for job in jobs.sort("_seq").iter_rows(named=True):
        while poll is not None and poll[0] < job["_seq"]:  # a poll follows its assignments
            poll = next(polls, None)
        client = job["trainer"]
        was_asked = poll is not None and poll[1] == job["cycle"] and client in poll[2]
        yield job, None if was_asked and job["payload"] == "full" else held.get(client)
        held[client] = None if job["id"] in dropped else job["model_version"]
