"""Chooses the best settings of each algorithm, fairly.

Arms are rivals only if they differ in nothing but how the algorithm is set: the best of several
splits of the data would just be the easiest. The choice is by validation data where the runs have
some, so that the test set stays fit for reporting.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from functools import partial
from math import inf
from typing import NamedTuple

from flame.analysis.run_reader import COSTS, FAILED, OpenedRun
from flame.analysis.run_settings import COMMON, Settings, as_text, describe, differing
from flame.analysis.statistics import OverSeeds
from flame.analysis.targets_and_budgets import CONVERGED
from flame.config.checks.differences import is_below
from flame.config.files.sweeps import Point, describe_point
from flame.config.files.tuning_grids import COST_COLUMNS, Tune
from flame.core.metric_direction import SERVER_SCORE, SERVER_VALIDATION
from flame.errors import ConfigError
from flame.store.run_differences import other_inputs
from flame.store.tuning_winners import Winner

Seeds = Sequence[OpenedRun]
"""The runs of one arm."""

NOT_TUNED = (*COMMON, "start_from", "method.type")
"""Settings in which rivals agree, with all that is below them."""
ON_THE_TEST_SET = "the best settings were chosen on the test set, which flatters their test scores"
AT_ONE_SCORE = (
    "`stop.target` has ended several rivals at about one score, so chance may have chosen the"
    " winner; choose by a cost to that target, such as `rounds`"
)


class Standing(NamedTuple):
    """What ranks a run, in this order; less is better. error: its score, or minus that."""

    cost: float | None = None
    error: float | None = None
    loss: float | None = None


def into_rivals(arms: Iterable[Seeds], over: Collection[str] = ()) -> list[list[Seeds]]:
    """Group the arms of one baseline into rivals. over: what may differ despite `NOT_TUNED`."""
    groups: dict[Hashable, list[Seeds]] = defaultdict(list)
    for arm in arms:
        groups[_setting_of(arm[0], over)].append(arm)
    return [rivals for group in groups.values() for rivals in with_equal_inputs(group)]


def _setting_of(run: OpenedRun, over: Collection[str]) -> Hashable:
    if not over:  # the fingerprint also covers the contents of files
        return run.arm.condition_fp, run.arm.kind, run.arm.world, run.settings.get("method.type")
    fixed = (name for name in run.settings if is_below(name, NOT_TUNED))
    return frozenset(
        (name, as_text(run.settings[name])) for name in fixed if not is_below(name, over)
    )


def with_equal_inputs(arms: list[Seeds]) -> list[list[Seeds]]:
    """Part arms whose data were changed between their runs, which no setting shows."""

    def agree(*some: Seeds) -> bool:
        return not other_inputs([run.shown for arm in some for run in arm]).inputs

    if agree(*arms):
        return [arms]
    groups: list[list[Seeds]] = []
    for arm in arms:
        if (group := next((each for each in groups if agree(*each, arm)), None)) is None:
            groups.append(group := [])
        group.append(arm)
    return groups


def tuning_metric(runs: Sequence[OpenedRun], by: str = "score", shown: str = "score") -> str:
    """Return the column that ranks these runs by a metric: that of the validation data, if it is
    of the reported model. The server's weights say nothing about personal models, nor about an
    algorithm's own score.

    shown: the score by which their table compares all algorithms. It ranks runs without such data.
    """
    known = {name for run in runs for name in (*run.curve.columns, *run.final_row)}
    if by != "score" and all(by != run.score_name for run in runs):
        validated, by = f"validation_{by}", f"task_{by}" if f"task_{by}" in known else by
        return validated if validated in known and not repeats_test_values(runs, validated) else by
    if any(run.is_personal and run.score_name == run.task_score for run in runs):
        for name in filter(known.__contains__, ("personal_validation", "held_out")):
            return name
    own = [run for run in runs if run.score_name != run.task_score or SERVER_SCORE in run.curve]
    scored = (run.curve.columns if run.curve.height else run.final_row for run in own)
    if any(columns and SERVER_VALIDATION not in columns for columns in scored):
        return shown
    is_validated = "validation_score" in known and not repeats_test_values(runs, "validation_score")
    return "validation_score" if is_validated else shown


def repeats_test_values(runs: Sequence[OpenedRun], column: str) -> bool:
    """Whether a column of validation never differs from that of the test set, as when `evaluate`
    reads the test set by itself.
    """
    tested = column.removeprefix("validation_")
    own = SERVER_VALIDATION if tested == "score" else column
    curves = [run.curve for run in runs if {own, column, tested} <= {*run.curve.columns}]
    are_equal = (curve[column].equals(curve[tested]) for curve in curves)
    return tested != column and bool(curves) and all(are_equal)


def chosen_on_test_set(runs: Sequence[OpenedRun], metric: str) -> str:
    """Return the warning for a choice by a column of the test set, with the remedy that fits."""
    if not is_on_test_set(better := tuning_metric(runs, metric)):
        remedy = f"choose by `{better}`"
    elif not any("validation_score" in run.curve for run in runs):
        remedy = "give the task a `validation`, or set `eval.validation: 0.1`"
    elif metric.startswith("held_out"):
        remedy = "personal models need `eval.validation: 0.1`"
    else:
        remedy = (
            f"`{metric}` isn't computed on the validation data, which an own `evaluate` gets from"
            " `server.score` and `server.batches`"
        )
    return f"{ON_THE_TEST_SET}; {remedy}"


def is_on_test_set(metric: str) -> bool:
    """Whether a column is computed on test samples."""
    is_other_data = metric.startswith(("validation_", "personal_validation", "train_"))
    return not is_other_data and metric not in COSTS


def tie_breaker(metric: str) -> str:
    """Return the loss that decides between equal values of a column. It is of no other rows."""
    if is_on_test_set(metric):
        return "loss"
    return "train_set_loss" if metric.startswith("train_") else "validation_loss"


def ranks(arms: Sequence[Mapping[int, Standing]]) -> list[int]:
    """Return the places in `arms` of those that compete: the best first, equal ones as given.

    An arm competes only if each of its seeds has a score. The means of cost, score and loss
    decide, on the seeds that all share. If the winner has more, it meets the rivals that have
    those too, as the finalists of a wide sweep do.
    """

    def ranked(places: list[int]) -> list[int]:
        shared = shared_seeds(arms[at] for at in places)

        def order(place: int) -> list[float]:
            standings = (arms[place][seed] for seed in sorted(shared or arms[place]))
            means = (OverSeeds(values).mean for values in zip(*standings, strict=True))
            return [inf if mean is None else mean for mean in means]

        ordered = sorted(places, key=order)
        finalists = [at for at in places if arms[at].keys() >= arms[ordered[0]].keys()]
        if finalists == places:
            return ordered
        return ranked(finalists) + [at for at in ordered if at not in finalists]

    errors = (OverSeeds(each.error for each in arm.values()).mean for arm in arms)
    return ranked([at for at, error in enumerate(errors) if error is not None])


def shared_seeds(arms: Iterable[Mapping[int, Standing]]) -> set[int]:
    seeds = [{*arm} for arm in arms]
    return set.intersection(*seeds) if seeds else set()


def standing_of(
    run: OpenedRun, metric: str, *, lowest: bool | None = None, tune: Tune | None = None
) -> Standing:
    """Return what ranks a run. One that diverged, starved or lacked lost clients has nothing.

    lowest: whether less of the metric is better; by default as the run says.
    tune: may ask for the lowest cost until the metric first reached a target.
    """
    has_failed = run.verdict in FAILED or run.meaning.accident
    if not run.is_whole or has_failed or (value := run.cell(metric)) is None:
        return Standing()
    cost = None
    if tune is not None and tune.by != "score" and tune.target is not None:
        cost = run.cost_to(tune.target, COST_COLUMNS[tune.by], metric, tune.window)
    is_error = run.sign_of(metric) < 0 if lowest is None else lowest
    return Standing(cost, value if is_error else -value, run.final(tie_breaker(metric)))


def best_arm(
    arms: Iterable[Seeds],
    metric: str = "score",
    *,
    lowest: bool | None = None,
    tune: Tune | None = None,
) -> Seeds | None:
    """Return the first arm by `ranks`; None if none competes.

    Raises ConfigError if those that compete share no seed.
    """
    rivals = [*arms]
    if lowest is None:
        lowest = any(run.sign_of(metric) < 0 for arm in rivals for run in arm)
    standing = partial(standing_of, metric=metric, lowest=lowest, tune=tune)
    standings = [{run.seed: standing(run) for run in arm} for arm in rivals]
    if (order := ranks(standings)) and not shared_seeds(standings[at] for at in order):
        raise ConfigError(
            f"the arms of `{rivals[0][0].settings['baseline']}` have no seed in common, so chance"
            " would choose among them",
            "run them with the same seeds, or keep some of them with `where`",
        )
    return rivals[order[0]] if order else None


def are_at_one_score(arms: Iterable[Seeds], metric: str) -> bool:
    """Whether their target has ended several rivals, so that their last scores tell little."""
    ended = (
        any(run.verdict == CONVERGED and run.observed.is_stopped for run in arm) for arm in arms
    )
    return metric not in COSTS and sum(ended) > 1


def edges(best: Point, points: Sequence[Point]) -> list[str]:
    """Return the numeric settings in which a better value may lie outside of those tried.

    A setting with two values doesn't count. Nor does 0, which most can't go below.
    """
    found = []
    for name, value in best.items():
        tried = [point[name] for point in points if name in point]
        is_range = all(type(each) in (int, float) for each in tried) and len({*tried}) > 2
        if is_range and (value == max(tried) or 0 != value == min(tried)):
            found.append(name)
    return found


def tuned_for(arms: Iterable[Seeds]) -> list[tuple[Winner, Settings]]:
    """Return each winner among the arms, with the settings that its tuning was given."""
    won = {run.winner.key: (run.winner, run.settings) for run, *_ in arms if run.winner}
    return [
        (
            winner,
            {name: each for name, each in settings.items() if not is_below(name, winner.tuned)},
        )
        for winner, settings in won.values()
    ]


def tuning_notes(arms: Iterable[Seeds]) -> list[str]:
    """Say which values were chosen, for what and how, and what is doubtful about them."""
    chosen, doubts, won = defaultdict[str, list[str]](list), [], tuned_for(arms)
    for winner, given in won:
        name = winner.baseline
        apart = describe(given, differing([its for each, its in won if each.baseline == name]))
        title = f"{name} ({apart})" if apart else name
        chosen[winner.how].append(f"{title} {describe_point(winner.point)}")
        doubts += [
            title + doubt.removeprefix(name) if doubt.startswith(f"{name}: ") else doubt
            for doubt in winner.doubts
        ]
    notes = [f"tuned {how}: {'; '.join(dict.fromkeys(each))}" for how, each in chosen.items()]
    return [*notes, *dict.fromkeys(doubts)]
