"""Finds out why a computation has another result in each run.

The journals have both requests and both results, so these are compared. That doesn't happen for a
run whose code may not be executed.
"""

from typing import NamedTuple

from flame.core.messages import SERVER
from flame.store.replays import CorruptFile, Divergence
from flame.telemetry.mismatch import first_mismatch
from parity.derived.released import journal_steps
from parity.evidence import Pair, Run
from parity.explainer.earliest import Plain
from parity.explainer.values import both_in_words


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
