"""Chooses the winner among the finished runs of a grid, and says what is doubtful about it."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from datetime import UTC, datetime

from pydantic_core import to_jsonable_python

from flame.analysis.run_metrics import not_recorded, wrong_cost
from flame.analysis.run_reader import OpenedRun, open_run
from flame.analysis.tables.arm_notes import predicts_one_class
from flame.analysis.tables.metric_columns import heading, metric_column
from flame.analysis.targets_and_budgets import Span, could_overtake, mean_span
from flame.analysis.tuning.best_settings import (
    AT_ONE_SCORE,
    Seeds,
    are_at_one_score,
    best_arm,
    chosen_on_test_set,
    edges,
    is_on_test_set,
    standing_of,
    tuning_metric,
)
from flame.config.checks.differences import is_below
from flame.config.files.sweeps import Point, describe_point
from flame.config.files.tuning_grids import COST_COLUMNS, Search, Tune
from flame.config.fingerprint import SHARED, condition_fp, seedless_fp
from flame.core.metric_direction import declared_directions, how_to_declare, is_unclear
from flame.cumulative_costs import OPTIONAL
from flame.errors import ConfigError, reading_runs
from flame.policies.setting_aliases import stored_path
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.store.tuning_winners import LOST, Winner

OF_THE_PROBLEM = [name for name in SHARED if name not in ("task", "buffer_size")]
"""Settings of the data, the devices and the measuring. The task's may be those of its model."""
ON_THE_EDGE = " is on the edge of its grid, so a better value may lie beyond it"
OUT_OF_REACH = " with all tuning seeds, so the best score has won; run longer, or lower the target"
TIED = " ties with another point, and has won as the earlier one in the grid"
UNREPORTED = " is tuned by its personal models, but tables show these only with `eval.held_out`"
BY_A_COST = f"{AT_ONE_SCORE} in `tune.by`"
BETWEEN_EVALUATIONS = "in the tuning, unscored rounds could change a winner; lower `eval.every`"
ONE_CLASS = " has won, although it predicts a single class"
LOSERS_OF_ONE_CLASS = " tuning runs ended with a model that predicts a single class"
ONLY_NOTED = (BY_A_COST, BETWEEN_EVALUATIONS, LOSERS_OF_ONE_CLASS)
"""Tables note these doubts, but nothing warns of them."""


def choose(search: Search, ends: Sequence[RunDir | str]) -> tuple[Point, Winner]:
    """Return the best point, and its record. Raises ConfigError if no point has ended well.

    ends: the finished run of each of the search's trials, or else the error with which it crashed.
    """
    tune = search.tune
    point, by, doubts = _best_point(search, ends) if search.grid else ({}, "", [])
    chosen = next((each for at, each in search.written if at is point), search.untuned)
    codes = (code for end in ends if isinstance(end, RunDir) for code in origin_of(end).flame)
    seeds = "seeds" if len(tune.seeds) > 1 else "seed"
    return point, Winner(
        run_set=search.run_set,
        baseline=search.baseline,
        key=search.key,
        time=f"{datetime.now(UTC):%Y%m%dT%H%M%S%f}Z",
        untuned=seedless_fp(search.untuned),
        chosen=seedless_fp(chosen),
        point=to_jsonable_python(point, fallback=repr),
        grid=to_jsonable_python(search.grid, fallback=repr),
        how=f"by {by} on {seeds} {', '.join(map(str, tune.seeds))}",
        doubts=doubts,
        shared=condition_fp(chosen),
        seeds=tune.reported,
        is_one_job=tune.is_one_job,
        flame=[*dict.fromkeys(codes)],
    )


def check_direction(search: Search, score: str) -> None:
    """Raise ConfigError if a tuning might choose the largest error. score: its name."""
    name = score if search.tune.metric == "score" else search.tune.metric
    declared = declared_directions(search.untuned.task, search.untuned.method, score=score)
    if search.grid and is_unclear(name) and ("score" if name == score else name) not in declared:
        raise ConfigError(
            f"the tuning ranks by `{name}`, but flame can't tell whether that is an error",
            how_to_declare(name),
        )


def _best_point(search: Search, ends: Sequence[RunDir | str]) -> tuple[Point, str, list[str]]:
    """Also returns by what it was chosen, and the doubts."""
    tune, name, points = search.tune, search.baseline, [point for point, _ in search.written]
    tried = [*zip(points, ends, strict=True)]
    crashes = {describe_point(point): end for point, end in tried if isinstance(end, str)}
    doubts = [
        f"{name}: `{place}` {LOST}{' '.join(error.split())}" for place, error in crashes.items()
    ]
    arms = defaultdict[int, list[OpenedRun]](list)
    with reading_runs("delete that run, and run the experiment again"):
        for point, end in tried:
            if isinstance(end, RunDir) and describe_point(point) not in crashes:
                # A copy is read, or the study would keep the records of all runs in memory.
                arms[id(point)].append(open_run(copy(end)))
    runs = [run for arm in arms.values() for run in arm]
    accidents = filter(None, (run.meaning.accident for run in runs))
    doubts += [f"{name}: in its tuning, a run {accident}" for accident in accidents]

    check_direction(search, next((run.score_name for run in runs), ""))
    metric = tuning_metric(runs, tune.metric)
    if any(run.curve.height for run in runs):
        metric = metric_column(metric, runs)
    by = title = heading(metric, runs)[0]
    best = best_arm(arms.values(), metric, tune=tune)
    if best is None:
        what = f"no point of `{tune.where}` has ended well with a score for `{name}`"
        hint = "`flame runs` shows how they ended; if they diverged, try smaller rates"
        raise ConfigError("; ".join([what, *doubts]), hint)
    if tune.by != "score" and tune.target is not None:
        column = COST_COLUMNS[tune.by]
        window = f" in {tune.window} evaluations" if tune.window > 1 else ""
        goal = f"{title} {tune.target:g}{window}"
        if column in OPTIONAL and not best[0].has_cost(column):
            raise not_recorded(best[0].name, column)
        for run in (run for run in runs if run.withholds(column)):
            raise wrong_cost(run.name, column)
        if all(standing_of(run, metric, tune=tune).cost is not None for run in best):
            by = f"{tune.by} to {goal}"
        else:
            doubts.append(f"{name}: no point reached {goal}{OUT_OF_REACH}")
        doubts += [BETWEEN_EVALUATIONS] if _could_lose(best, arms.values(), metric, tune) else []
    doubts += [BY_A_COST] if by == title and are_at_one_score(arms.values(), metric) else []

    point = next(each for each in points if arms.get(id(each)) is best)
    doubts += _doubts_on_one_class(name, point, best, runs)
    if best_arm(reversed(arms.values()), metric, tune=tune) is not best:
        doubts.append(f"{name}: {describe_point(point)}{TIED}")
    else:
        for setting in edges(point, points):
            doubts.append(f"{name}: {describe_point({setting: point[setting]})}{ON_THE_EDGE}")
    return point, by, [*doubts, *_doubts_on_method(search, runs, metric)]


def _doubts_on_one_class(name: str, point: Point, best: Seeds, runs: Seeds) -> Iterator[str]:
    if any(map(predicts_one_class, best)):
        yield f"{name}: {describe_point(point)}{ONE_CLASS}"
    elif count := sum(map(predicts_one_class, runs)):
        yield f"{name}: {count} of {len(runs)}{LOSERS_OF_ONE_CLASS}"


def _could_lose(best: Seeds, arms: Iterable[Seeds], metric: str, tune: Tune) -> bool:
    """Whether another point may have reached the target more cheaply, between two evaluations."""

    def span(arm: Seeds) -> Span | None:
        seen = (run.reaching(tune.target or 0.0, metric, tune.window) for run in arm)
        return mean_span(each.span(COST_COLUMNS[tune.by], interpolates=False) for each in seen)

    return any(could_overtake(span(arm), span(best), -1) for arm in arms if arm is not best)


def _doubts_on_method(search: Search, runs: Seeds, metric: str) -> Iterator[str]:
    trials = [condition for _, condition in search.trials]
    for name in (name for name in search.grid if is_below(stored_path(name), OF_THE_PROBLEM)):
        yield f"`{name}` was tuned, but it changes the problem, so the easiest one has won"
    if is_on_test_set(metric):
        if len(runs) > len(search.tune.seeds):
            yield chosen_on_test_set(runs, metric)
    elif any(run.verdict == "STALLED" for run in runs):
        yield "`stop.stall` has ended tuning runs, and looks at the test set; set it to `null`"
    elif any(each.stop.rule and each.stop.rule_reads == "test" for each in trials):
        yield "`stop.rule` may have ended tuning runs, and looks at the test set; set it to `null`"
    if search.untuned.stop.rule and not any(each.stop.rule for each in trials):
        yield f"{search.baseline} was tuned without `stop.rule`, which would look at the test set"
    if metric == "personal_validation" and "held_out" not in runs[0].curve.columns:
        yield search.baseline + UNREPORTED


def joined_doubts(winners: Iterable[Winner]) -> list[str]:
    """Return one warning for each kind of doubt, with all baselines that it concerns."""
    subjects = defaultdict[str, list[str]](list)
    kinds = ON_THE_EDGE, OUT_OF_REACH, TIED, UNREPORTED, ONE_CLASS
    doubts = (doubt for winner in winners for doubt in winner.doubts)
    for doubt in dict.fromkeys(each for each in doubts if not each.endswith(ONLY_NOTED)):
        kind = next(filter(doubt.endswith, kinds), doubt)
        subjects[kind].append(doubt.removesuffix(kind))
    return [
        first + kind + (f" (likewise {'; '.join(others)})" if others else "")
        for kind, (first, *others) in subjects.items()
    ]
