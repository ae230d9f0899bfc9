"""Reads runs for tables, and groups them into arms: the seeds of one condition.

Only `condition.json`, the verdict and the telemetry are read, so no code of a run is imported.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any

import polars as pl

from flame.analysis.measures import (
    AT_BEST_VALIDATION,
    COLUMN_TITLES,
    LOSS_DROPS,
    MEASURES,
    OF_THE_SCORE,
)
from flame.analysis.participation import Basis
from flame.analysis.run_metrics import NORMS, LearningRun, RunWithCurve, apart_from_costs
from flame.analysis.run_settings import Settings, settings_of
from flame.analysis.saved_curves import read_learning
from flame.analysis.score_meaning import ScoreMeaning
from flame.analysis.targets_and_budgets import LIMITED, ObservedRun, ObservedTarget
from flame.config.wording.terms import is_in_rounds
from flame.core.metric_direction import MERITS, SERVER_VALIDATION, is_error, sign_of
from flame.cumulative_costs import OPTIONAL, TARGET_COLUMNS, TRAFFIC
from flame.errors import ConfigError, TelemetryError
from flame.folders import in_order
from flame.store.curve_file import UNFINISHED, CurveFile, curve_files_in, is_curve_file, run_at
from flame.store.digest_aliases import SameCode
from flame.store.files.final_scores import ANSWER_SCORES
from flame.store.identity import compare
from flame.store.reported_runs import (
    LEFT_OUT,
    ListedRun,
    ReportedRuns,
    is_in_scope,
    list_run,
    old_tunings,
    report,
)
from flame.store.run_differences import Shown, compare_shown, of_earlier_code
from flame.store.rundir import RunDir, is_run
from flame.store.tuning_winners import Winners
from flame.store.variable_differences import other_values

MIXED = "not one experiment: "
"""How a note begins if runs of one condition had other data, code or weights."""
FAILED = ("DIVERGED", "STARVED")
COSTS = frozenset({*TARGET_COLUMNS.values(), "commits", "epsilon"})
OTHER_COSTS = ("wall_s", "compute_s", "uploads", "down_bytes", "up_bytes", "server_bytes")


OF_RECORDS = (
    *("curve", "optional_costs", "is_personal", "audit", "task_score", "sign", "basis", "meaning"),
    *("final_row", "ignores_goal", "has_personal_layers", "is_federated", "first_cohorts"),
)


@dataclass(frozen=True, eq=False, kw_only=True)
class OpenedRun(ListedRun, RunWithCurve):
    """What tables need of a run. It holds no telemetry, so that thousands fit into memory.

    curve: that of `LearningRun`; without columns if the run has recorded nothing.
    measures: its `peak` and `sustained`, if it has an evaluation, and the scores of its written
        answers. Other `MEASURES` may need records, so they are computed only when they are shown.
    baseline: as its condition has it; in `settings` it is the condition's `name`.
    score_name: the `score` of `LearningRun`. The fields in `OF_RECORDS` are as it has them.
    has_earlier_code: another of the opened runs has today's version of its code.
    """

    settings: Settings
    baseline: str
    verdict: str
    commits: int
    is_in_rounds: bool
    shown: Shown
    score_name: str = ""
    curve: pl.DataFrame = field(default_factory=pl.DataFrame)
    optional_costs: frozenset[str] = frozenset()
    measures: Mapping[str, float | None] = field(default_factory=dict)
    is_personal: bool = False
    audit: str | None = None
    task_score: str = ""
    sign: int = 1
    basis: Basis | None = None
    meaning: ScoreMeaning = field(default_factory=ScoreMeaning)
    has_earlier_code: bool = False
    final_row: Mapping[str, float | None] = field(default_factory=dict)
    ignores_goal: bool = False
    has_personal_layers: bool = False
    is_federated: bool = True
    first_cohorts: Sequence[int] = ()

    @property
    def observed(self) -> ObservedRun:
        """What it has observed, and what it hasn't."""
        limits = {name: self.settings.get(f"stop.{name}") for name in LIMITED}
        return ObservedRun(
            self.curve, self.verdict, self.commits, limits, bool(self.final_row), self.is_in_rounds
        )

    def final(self, metric: str) -> float | None:
        """Return a column of the last evaluation after a round, or one of `MEASURES`."""
        if self.withholds(metric):
            return None
        value: float | None = self.measures.get(metric)
        is_missing = metric in MEASURES and metric not in (*self.measures, *self.curve.columns)
        if is_missing and self.curve.height:
            return MEASURES[metric].value(self.reopened())
        if metric in self.curve.columns and self.curve.height and self.curve["commits"][-1]:
            value = self.curve[metric][-1]
        return self.final_row.get(metric, value)

    def withholds(self, name: str) -> bool:
        """Whether a column, or a measure such as `time_to_peak`, is known to be wrong."""
        cost = name.removesuffix("_to_peak")
        column = name if cost == name else TARGET_COLUMNS.get(cost, cost)
        is_unreal = column in TRAFFIC and not self.is_federated
        return (is_unreal or column in self.meaning.wrong_costs) and self.has_cost(column)

    def is_blank(self, name: str) -> bool:
        """Whether a table leaves the cell of a column or a measure empty."""
        return self.withholds(name) or self.lacks_shared_model(name)

    def cell(self, name: str) -> float | None:
        """Return the last value of a column or a measure, as a table shows it."""
        return None if self.is_blank(name) else self.final(name)

    def reported(self, measure: str, metric: str) -> float | None:
        """Return the `last` score or one of `MEASURES`, with a `main_metric` as the score."""
        if measure in OF_THE_SCORE and metric != "score" and self.curve.height:
            return MEASURES[measure].value(self.reopened().scored_by(metric))
        return self.cell(metric if measure == "last" else measure)

    def sign_of(self, metric: str) -> int:
        """Return -1 if less of a column or a measure is better, and else 1."""
        return self.direction_of(metric) or 1

    def direction_of(self, metric: str) -> int:
        """Return -1 if less of a column or a measure is better, 1 if more is, and 0 if unknown."""
        declared = self.meaning.directions
        if metric in ("score", "peak", "sustained", AT_BEST_VALIDATION) or (
            metric == self.score_name and (self.sign < 0 or metric in declared)
        ):
            return self.sign
        if metric == "validation_score" and SERVER_VALIDATION in self.curve:
            return self.sign
        plain = metric.removeprefix("task_").removeprefix("validation_").removeprefix("train_")
        if (is_lower := declared.get(metric, declared.get(plain))) is not None:
            return sign_of(is_lower)
        if metric in (*COSTS, *OTHER_COSTS) or metric.endswith(("loss", "_variance", "_to_peak")):
            return -1
        if metric in COLUMN_TITLES and metric not in NORMS:  # the task's score on other samples
            is_same = self.task_score == self.score_name
            return self.sign if is_same else self.sign_of(self.task_score)
        if is_error(metric):
            return -1
        is_written = metric in ANSWER_SCORES and metric in self.measures
        is_merit = metric in (self.task_score, *LOSS_DROPS) or MERITS.fullmatch(plain)
        return 1 if is_written or is_merit else 0

    def reopened(self) -> LearningRun:
        """Read the run again, with its records."""
        return read_learning(run_at(self.path))

    def has_cost(self, column: str) -> bool:
        """Whether it has recorded a cost. A task's metric of the same name isn't that cost."""
        if column in OPTIONAL:
            return column in self.optional_costs
        return column in self.curve.columns and self.curve[column].last() is not None

    def cost_to(
        self, target: float, column: str, metric: str = "score", window: int = 1
    ) -> float | None:
        """Return a cost of the evaluation with which `window` in a row first reached `target`."""
        if not self.has_cost(column) or self.withholds(column) or self.lacks_shared_model(metric):
            return None
        return self.reaching(target, metric, window).row.get(column)

    def reaching(self, target: float, metric: str = "score", window: int = 1) -> ObservedTarget:
        """Return what it has observed of a target."""
        return self.observed.of_target(target, metric, self.sign_of(metric), window)


def with_one_meaning(runs: Sequence[OpenedRun]) -> list[OpenedRun]:
    """Rename the tasks' metrics that would share a column with a cost of another run."""
    costs = {column for run in runs for column in run.optional_costs}
    return [
        replace(run, curve=apart_from_costs(run.curve, costs - run.optional_costs)) for run in runs
    ]


def read_runs(paths: Iterable[Path], run_set: str | None) -> tuple[list[OpenedRun], list[str]]:
    """Read runs and folders of runs. Returns the runs, and why those of a folder can't be read.

    The runs that have tuned an experiment count only if they, or their experiment, are named.

    Raises ConfigError if a path has no runs, and TelemetryError if a named run can't be read.
    """
    runs: dict[Path, OpenedRun] = {}
    unreadable: list[str] = []
    winners_in, same_code = cache(Winners), SameCode(paths := [*paths])
    for path in paths:
        if is_run(path) or is_curve_file(path):
            run, winners = same_code.joined(run_at(path)), winners_in(path.resolve().parent)
            runs[path.resolve()] = open_run(run, winners)
            continue
        for inner in runs_in(path):
            try:
                run, winners = same_code.joined(run_at(inner)), winners_in(path.resolve())
                if is_in_scope(run, run_set, winners):
                    runs.setdefault(inner.resolve(), open_run(run, winners, is_named=False))
            except TelemetryError as error:
                unreadable.append(f"left out: {error}")
    return with_earlier_code([*runs.values()]), unreadable


def with_earlier_code(runs: Sequence[OpenedRun]) -> list[OpenedRun]:
    """Set `has_earlier_code`, which depends on the other runs."""
    earlier = of_earlier_code([run.shown for run in runs if run.is_whole])
    return [replace(run, has_earlier_code=run.name in earlier) for run in runs]


def runs_in(folder: Path) -> list[Path]:
    """Return the run directories of a folder, then its curve files. Raises ConfigError for none."""
    try:
        # A finished run that has lost its condition counts too, so that reading it says so.
        found = [
            path
            for path in in_order(folder.iterdir())
            if is_run(path) or (path / "verdict.json").is_file()
        ] + curve_files_in(folder)
    except OSError as error:
        raise ConfigError(
            f"`{folder}` can't be read: {error.strerror}", "give a run, or a folder of runs"
        ) from None
    if not found:
        raise ConfigError(f"`{folder}` has no runs", "give a run, or a folder of runs")
    return found


def open_run(
    run: RunDir, winners: Winners | None = None, *, is_named: bool = True, wants_costs: bool = True
) -> OpenedRun:
    """Read one run. Raises TelemetryError."""
    ending = run.verdict
    verdict = ending.verdict if ending else UNFINISHED
    recorded: dict[str, Any] = {}
    has_records = isinstance(run, CurveFile) or any(run.path.glob("telemetry/*"))
    if verdict not in ("CRASH", UNFINISHED) or has_records:
        learned = read_learning(run)
        learned.wants_costs = wants_costs
        recorded = {name: getattr(learned, name) for name in OF_RECORDS}
        scores = {"peak": learned.peak, "sustained": learned.sustained}
        measures = {name: score() for name, score in scores.items() if learned.curve.height}
        recorded |= {"score_name": learned.score, "measures": measures | learned.answer_scores}
    return OpenedRun(
        **vars(list_run(run, winners, is_named=is_named)),
        settings=settings_of(run),
        baseline=run.condition.baseline,
        verdict=verdict,
        commits=ending.commits if ending else 0,
        is_in_rounds=is_in_rounds(run.condition),
        shown=Shown.of(run),
        **recorded,
    )


def into_arms(runs: Sequence[OpenedRun]) -> tuple[list[list[OpenedRun]], list[str]]:
    """Return the arms that are reported, and what a reader must know of them and of the rest."""
    reported = report(runs)
    differences = compare_shown(run.shown for arm in reported.arms for run in arm)
    notes = [*reported.notes(), *_hidden_inputs(reported), *_changed_baselines(reported)]
    notes += old_tunings(run for arm in reported.arms for run in arm)
    notes += [MIXED + what for what in differences.inputs] + differences.remarks
    for arm in reported.arms:
        doubted = [run for run in arm if run.audit]
        notes += [f"{run.settings['baseline']}: {run.audit}" for run in doubted[:1]]
    return reported.arms, notes


def _hidden_inputs(reported: ReportedRuns[OpenedRun]) -> Iterator[str]:
    """Say if a run has replaced one with other inputs, which the user may have meant to compare."""
    last = {(run.run_set, run.arm, run.seed): run for arm in reported.arms for run in arm}
    for earlier in reversed(reported.left_out):
        later = last.get((earlier.run_set, earlier.arm, earlier.seed), earlier)
        if (found := compare(earlier.shown.origin, later.shown.origin)).inputs:
            has_values = other_values(earlier.shown.origin, later.shown.origin)
            remedy = "; to compare values, make them fields of your class" if has_values else ""
            yield f"{LEFT_OUT}some had {found}{remedy}"
            return


def _changed_baselines(reported: ReportedRuns[OpenedRun]) -> Iterator[str]:
    versions = {(run.baseline, run.shown.origin.baseline) for run, *_ in reported.arms}
    for name, count in sorted(Counter(name for name, digest in versions if digest).items()):
        if count > 1:
            yield f"{name}: flame has changed this baseline between its rows; see CHANGELOG.md"
