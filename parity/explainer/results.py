"""The results of two runs that their servers never see, and that may therefore differ alone."""

from collections.abc import Iterator, Mapping
from typing import Any

from flame.store.files.answer_scores import read_answer_scores
from flame.store.files.final_scores import last_evaluation
from flame.store.files.personal_models import stored_models
from flame.store.rundir import RunDir
from parity.derived.released import View
from parity.evidence import Pair
from parity.explainer.earliest import differing_jobs


def other_results(pair: Pair, view: View) -> Iterator[str]:
    """Yield how the clients' records, the last scores and the personal models differ."""
    if pair.exact and (jobs := differing_jobs(pair, view)):
        yield f"the clients recorded something else, first for update {min(jobs)}"
    one, two = (_last_scores(run.dir) for run in pair.runs)
    if names := _differing(one, two):
        yield f"the last `{names[0]}` is {one[names[0]]} or {two[names[0]]}"
    if clients := _differing(*(stored_models(run.dir.path) or {} for run in pair.runs)):
        yield f"{len(clients)} personal models differ, such as that of {clients[0]}"


def _last_scores(run: RunDir) -> dict[str, Any]:
    last = last_evaluation(run)
    scores = {name: last.get(name) for name in ("score", "loss")}
    return {**scores, **last.get("metrics", {})} | read_answer_scores(run).scores


def _differing(one: Mapping[str, Any], two: Mapping[str, Any]) -> list[str]:
    """What one run hasn't measured or kept is no difference."""
    known = (name for name in one if one[name] is not None and two.get(name) is not None)
    return [name for name in known if one[name] != two[name]]
