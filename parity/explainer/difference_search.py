"""Finds where two runs first differ, and why.

A rung that compares sequences only says *that* they differ. The explainer finds the first row,
effect and cycle that differ. `parity.explainer.causes` finds the cause. The result is a `Story`,
with the command that shows the server's state at that step.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from flame.config.checks.differences import differences
from flame.core.messages import SERVER
from flame.store.files.final_scores import last_evaluation, read_answer_scores
from flame.store.files.personal_model_index import stored_models
from flame.store.flame_code import code_edits
from flame.store.identity import compare_runs
from flame.store.provenance import host_differences, origin_of
from flame.store.redaction import for_others
from flame.store.rundir import RunDir
from flame.system.quoting import shell_word
from parity.derived.server_input_sequence import View, released_updates
from parity.explainer.causes import Case, first_replay_difference, judge
from parity.explainer.difference_text import describe_split
from parity.explainer.explanation import Cause, Cohort, Member, Names, RowPosition, Story
from parity.explainer.first_difference import Parting, differing_jobs, first_split, parting
from parity.run_pair import Pair
from parity.rungs.cohort_sequence import close_of, parted_cycles

SEQUENCES = ("P0", "L1", "P1", "U5")
"""Rungs whose failures are explained."""


def explain(pair: Pair, *, logical: bool = False) -> Story | None:
    """Explain the first difference of a pair. Returns None when there is none.

    logical: ignore everything that depends on the clock.
    """
    return story_of(case_of(pair, logical=logical))


def case_of(pair: Pair, *, logical: bool) -> Case:
    """Read what both runs have released, and find where that parts."""
    view = View.of(pair, logical)
    sequences = released_updates(pair, view)
    kinds = (pair.real.dir.world.kind, pair.sim.dir.world.kind)
    names = ("real", "sim") if kinds == ("real", "sim") else ("first", "second")
    return Case(pair, names, view, sequences, parting(*sequences, view))


def story_of(case: Case) -> Story | None:
    """Return where and why the runs differ; None if they don't."""
    pair, replayed = case.pair, first_replay_difference(case)
    cycle, aspects = next(parted_cycles(pair, timed=not case.view.logical), (None, list[str]()))
    results: list[str] = []
    if case.parting is not None or replayed is not None:
        cause, evidence = judge(case)
    elif cycle is not None:
        cause, listed = "LOGIC", ", ".join(aspects)
        evidence = [f"both runs released the same updates; the server's close differs in: {listed}"]
    elif results := [f"the servers agree, but {each}" for each in other_results(pair, case.view)]:
        cause, evidence = "LOGIC", [*results]
    else:
        return None
    evidence += [sequence.note for sequence in case.sequences if sequence.note]
    # Other inputs are the cause, unless a replay or an event explains the difference.
    inputs = other_inputs(pair, case.names)
    if replayed is None and cause in ("LOGIC", "UNKNOWN"):
        if inputs:
            cause, evidence = "INPUTS", results
        elif rounded := other_first_weights(pair):
            return _make_story(case, cycle, "INPUTS", rounded)
    story = _make_story(case, cycle, cause, (*evidence, *inputs))
    if not pair.exact or cause not in ("LOGIC", "INPUTS", "UNKNOWN"):  # chance has parted them
        return story
    split = first_split(pair, case.view, case.parting)
    first = split and describe_split(pair, case.names, split, same_inputs=not inputs)
    return replace(story, first=first)


def _make_story(case: Case, cycle: int | None, cause: Cause, evidence: tuple[str, ...]) -> Story:
    parted = case.parting or Parting(None, "row", None, None, (None, None))
    row = parted.real or parted.sim
    where = cycle if cycle is not None else row.cycle if row is not None else 0
    real, sim = (close_of(run, where) for run in case.pair.runs)
    close = real or sim
    run, node, step = case.pair.real, SERVER, parted.step[0]
    if (replayed := first_replay_difference(case)) is not None:
        run, _, replay = replayed
        node, step = replay.node, replay.step
    until = "" if step is None else f" --until {step} --print"
    return Story(
        cause=cause,
        cycle=where,
        at=(close["round"], close["bin"], close["iteration"]) if close else None,
        cohorts=(_cohort(real), _cohort(sim)),
        row=parted.index,
        real=RowPosition(str(parted.real), parted.step[0]) if parted.real else None,
        sim=RowPosition(str(parted.sim), parted.step[1]) if parted.sim else None,
        evidence=evidence,
        node=node,
        step=step,
        command=f"flame replay {shell_word(run.dir.path)} --node {node}{until}",
        names=case.names,
        word=case.pair.word,
        has_parted=case.parting is not None or cycle is not None or replayed is None,
    )


def _cohort(row: dict[str, Any] | None) -> Cohort:
    if row is None:
        return Cohort((), None)
    members = (
        Member(each["trainer"], each["id"], each["dispatched_ns"], each["stamp_ns"])
        for each in row["cohort"]
    )
    return Cohort(tuple(members), row["stamp_ns"])


# ---- Finds the settings, code and data in which two runs differ.
#
# `flame diff` takes any two runs. If their inputs differ, so may their results, and that says
# nothing about the determinism of either.


MOST_SETTINGS = 5


def other_first_weights(pair: Pair) -> tuple[str, ...]:
    """Say so if the runs began with other weights, and their hosts can explain that."""
    one, two = (origin_of(run.dir) for run in pair.runs)
    hosts = "; ".join(host_differences(one.hosts, two.hosts))
    if not (hosts and one.init and two.init and one.init != two.init):
        return ()
    return (
        "the runs have other first weights, as when two hosts round the same draws otherwise",
        f"their hosts differ: {hosts}",
        "hint: make both runs on one kind of host, or load the first weights from a file",
    )


@for_others()
def other_inputs(pair: Pair, names: Names) -> list[str]:
    """Return a line for each difference; none for two runs of one experiment."""
    one, two = (run.dir for run in pair.runs)
    origins = origin_of(one), origin_of(two)
    recorded = compare_runs(one, two)
    lines = [f"the runs have {difference}" for difference in recorded.inputs]
    # Both ways, so that the releases of both runs are named.
    if edits := code_edits(origins[0].flame, origins[1].flame[-1]) | code_edits(
        origins[1].flame, origins[0].flame[-1]
    ):
        lines.append(f"the runs were made with other code of flame ({edits})")
    if one.pairs_with(two) and one.condition.kernels == two.condition.kernels:
        return lines
    settings = [
        f"`{setting}` is {first} in {names[0]}, and {second} in {names[1]}"
        for setting, first, second in differences(one.condition, two.condition)
    ]
    if len(settings) > MOST_SETTINGS:
        settings[MOST_SETTINGS:] = [f"{len(settings) - MOST_SETTINGS} more settings differ"]
    return [*lines, *settings] or ["the runs have different fingerprints"]


# ---- The results of two runs that their servers never see, and that may therefore differ alone.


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
