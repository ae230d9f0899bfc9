"""The notes of a table on arms that differ in less than their names say, or in more.

Twins have the same results, perhaps because a setting has no effect. Arms that have met other
clients differ by that chance too. Both may be meant, so neither is a warning.
"""

import re
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from hashlib import blake2b
from itertools import product
from operator import ne

from flame.analysis.learning_curve import trained
from flame.analysis.run_metrics import NORMS
from flame.analysis.run_reader import OpenedRun
from flame.analysis.tuning.best_settings import Seeds
from flame.config.checks.differences import is_below
from flame.policies.server_log import is_logged

MEASURED = ("wall_s", "compute_s")
AT_RANDOM = {"loop": "sync", "select.type": "random", "select.every": "cycle"}
OF_THE_DRAW = ("seed", "clients", "buffer_size", "select.by")


def notes_on_twins(names: Sequence[str], arms: Sequence[Seeds]) -> Iterator[str]:
    """Yield a note for each group of rows that have one world, and the same results."""
    groups = defaultdict[Hashable, list[str]](list)
    for name, arm in zip(names, arms, strict=True):
        if len(arms) > 1 and all(map(_has_learned, arm)):
            world = [each for each in arm[0].settings.items() if is_below(each[0], ["world"])]
            groups[repr(world), frozenset(map(_results, arm))].append(name)
    for twins in (twins for twins in groups.values() if len(twins) > 1):
        yield f"the same curve and costs with each seed: {', '.join(twins)}"


def _has_learned(run: OpenedRun) -> bool:
    """Runs that diverged, or were scored only at their start, agree whatever they did."""
    curve = trained(run.curve)
    return curve.height > 0 and curve["score"].count() + curve["loss"].count() > 0


def _results(run: OpenedRun) -> Hashable:
    """Only some arms record norms or log numbers, and these may be measured times."""
    names = sorted(
        each.name
        for each in run.curve.iter_columns()
        if each.count() and each.name not in (*MEASURED, *NORMS) and not is_logged(each.name)
    )
    curve = blake2b(run.curve[names].to_numpy().astype(float).tobytes()).digest()
    final = [*map(run.final_row.get, names)]
    return run.seed, run.commits, curve, *names, *final


def predicts_one_class(run: OpenedRun) -> bool:
    """Whether its last model gives all test samples one label, although they have several.

    The server's model says nothing about personal ones, nor about an algorithm's own score.
    """
    if run.is_personal or run.score_name != run.task_score or run.final("mcc") != 0:
        return False
    recalls = (run.final(name) for name in run.curve.columns if re.fullmatch(r"recall_\d+", name))
    *others, best = sorted(recall for recall in recalls if recall is not None) or [0.0]
    return best == 1 and {*others} == {0}


def note_on_one_class(names: Sequence[str], arms: Sequence[Seeds]) -> Iterator[str]:
    """Name the rows with such runs, since an accuracy hides that if the classes are unequal."""
    counts = (sum(map(predicts_one_class, arm)) for arm in arms)
    rows = [
        name + (f" ({count} of {len(arm)} seeds)" if count < len(arm) else "")
        for name, arm, count in zip(names, arms, counts, strict=True)
        if count
    ]
    if rows:
        yield f"the last model predicts a single class in {', '.join(rows)}"


def note_on_cohorts(
    names: Sequence[str], arms: Sequence[Seeds], references: Sequence[Seeds]
) -> Iterator[str]:
    """Name `same_clients` if it would let rows meet the clients of their references."""
    rows = [
        name
        for name, arm, reference in zip(names, arms, references, strict=False)
        if any(_have_drawn_others(*pair) for pair in product(arm, reference))
    ]
    if rows:
        yield (
            f"{', '.join(rows)}: other clients than the reference with the same seed, which adds"
            " noise; `same_clients: true` draws the same"
        )


def _have_drawn_others(run: OpenedRun, reference: OpenedRun) -> bool:
    its, theirs = both = run.settings, reference.settings
    return (
        all(its.get(name) == theirs.get(name) for name in OF_THE_DRAW)
        and all(AT_RANDOM.items() <= each.items() for each in both)
        and all(each["concurrency"] < each["clients"] for each in both)
        and not all(each.get("same_clients") for each in both)
        and any(map(ne, run.first_cohorts, reference.first_cohorts, strict=False))
    )
