"""Makes the table of a paper from the runs of its arms."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from operator import methodcaller
from typing import Any

from flame.analysis.costs.budget import Budget
from flame.analysis.measures import AT_BEST_VALIDATION, MEASURES
from flame.analysis.paired_differences import (
    PairedDifference,
    SpeedUp,
    has_estimate,
    paired_difference,
    speed_up,
    widened,
)
from flame.analysis.run_metrics import LearningRun, main_metric
from flame.analysis.run_reader import OpenedRun, open_run
from flame.analysis.score_meaning import meaning_notes
from flame.analysis.statistics import last_cost
from flame.analysis.tables.arm_notes import note_on_cohorts, note_on_one_class, notes_on_twins
from flame.analysis.tables.metric_columns import (
    finals_and_costs,
    heading,
    is_in_curves,
    missing_costs,
    usual_metrics,
)
from flame.analysis.tables.notes import (
    Units,
    gets_fewer_updates,
    note_on_fine_tuning,
    note_on_rates,
    note_on_work,
    notes_on_baselines,
    notes_on_bytes,
    notes_on_endings,
    notes_on_extremes,
    notes_on_metrics,
    notes_on_scored_clients,
    notes_on_units,
    row_name,
    starts_at,
    units_of,
)
from flame.analysis.tables.paper_table import NumberColumn, Table, as_shown
from flame.analysis.targets_and_budgets import (
    Span,
    gaps_in_budget,
    gaps_to_target,
    mean_span,
    note_on_last_model,
    note_on_stops,
    words_for_missed,
)
from flame.analysis.tuning.best_settings import Seeds, tuning_notes
from flame.cumulative_costs import (
    ON_REQUEST,
)
from flame.store.reported_runs import with_outdated_rules

Value = Callable[[OpenedRun], float | None]
SpanOf = Callable[[OpenedRun], Span | None]


class ColumnMaker:
    """Makes the columns of numbers. Its arguments are those of `make_table`."""

    def __init__(
        self, arms: Sequence[Seeds], references: Sequence[Seeds], budget: Budget | None
    ) -> None:
        self._arms, self._budget = arms, budget
        self._runs = [run for arm in arms for run in arm]
        self._pairs = [*zip(arms, references, strict=False)]
        self.notes = list[str]()
        """Why speed-ups were withheld."""

    def last_value(self, key: str, column: str) -> NumberColumn:
        """Return a measure of whole runs, or a column at the end or within the budget."""
        if self._budget and is_in_curves(column, self._runs):
            return self._within(key, column, self._budget)
        if column == AT_BEST_VALIDATION:  # all rows must be tested on the same samples
            metric = main_metric(self._runs)
            found = self._measure(key, column, methodcaller("reported", column, metric))
            return replace(found, title=f"{heading(metric, self._runs)[0]} at best validation")
        found = self._measure(key, column, methodcaller("final", column))
        if column in MEASURES and column.endswith("_to_peak"):  # a low peak is reached soon
            return replace(found, signs=[0] * len(self._arms))
        if column != "sustained":
            return found
        return replace(found, spans=self._spans(lambda run: run.observed.sustained_span()))

    def cost_to(
        self, key: str, column: str, target: float, window: int, *, speedup: bool
    ) -> NumberColumn:
        """Return a cost until `window` evaluations in a row had reached the target."""
        metric = main_metric(self._runs)
        scored = [run for run in self._runs if not run.lacks_shared_model(metric)]
        seen = {run: run.reaching(target, metric, window) for run in scored}
        short = {run for run in scored if not seen[run].row}
        spent = {run: each.row.get(column) for run, each in seen.items() if run.has_cost(column)}
        apart = with_outdated_rules(self._runs)
        apart |= {run for run in self._runs if run.withholds(column) or run not in seen}
        until = ["commits"] if any(map(gets_fewer_updates, short)) else []

        def span(run: OpenedRun, *, interpolates: bool = True) -> Span | None:
            return seen[run].span(column, interpolates=interpolates) if run in seen else None

        def factor(arm: Seeds, reference: Seeds) -> SpeedUp:
            scales = (units_of(each[0], column, until) for each in (arm, reference))
            self.notes += (unequal := [*notes_on_units(scales)])
            if unequal or not apart.isdisjoint([*arm, *reference]):
                return SpeedUp()
            return speed_up(arm, reference, target, column, window, metric)

        factors = [
            factor(arm, reference) if arm is not reference else None
            for arm, reference in (self._pairs if speedup else ())
        ]
        missed = [
            words_for_missed(run.observed.word_for_missed for run in arm if run in short)
            for arm in self._arms
        ]
        found = self._measure(key, column, spent.get, span)
        return replace(
            found,
            title=f"{found.title} to {target:g}",
            may_miss=True,
            signs=[-1] * len(self._arms),
            scales=self._scales(column, until),
            speed_ups=factors,
            missed=missed,
            spent=[
                [last_cost(run.curve, column) for run in arm if run in short] for arm in self._arms
            ],
            spans=self._spans(partial(span, interpolates=False)),
            gaps=[*gaps_to_target([*seen.values()])],
        )

    def _within(self, key: str, column: str, budget: Budget) -> NumberColumn:
        seen = {run: run.observed.of_budget(budget.limits) for run in self._runs}
        spans = {run: each.span(column) for run, each in seen.items()}
        found = self._measure(key, column, lambda run: seen[run].row.get(column), spans.get)
        title, gaps = f"{found.title} within {budget}", [*gaps_in_budget([*seen.values()])]
        scales = self._scales(column, budget.limits)
        return replace(found, title=title, spans=self._spans(spans.get), gaps=gaps, scales=scales)

    def _measure(
        self, key: str, name: str, read: Value, span: SpanOf = lambda _: None
    ) -> NumberColumn:
        def value(run: OpenedRun) -> float | None:
            return None if run.is_blank(name) else read(run)

        def by_seed(arm: Seeds) -> dict[int, float | None]:
            return {run.settings["seed"]: value(run) for run in arm}

        title, units = heading(name, self._runs)
        differences = [
            widened(paired_difference(by_seed(arm), by_seed(reference)), arm, reference, span)
            if arm is not reference
            else None
            for arm, reference in self._pairs
        ]
        values = [[*map(value, arm)] for arm in self._arms]
        signs = [arm[0].direction_of(name) for arm in self._arms]
        scales = self._scales(name, None)
        return NumberColumn(
            key, title, values, units, differences=differences, signs=signs, scales=scales
        )

    def _scales(self, column: str, until: Iterable[str] | None) -> list[Units]:
        return [units_of(arm[0], column, until) for arm in self._arms]

    def _spans(self, span: SpanOf) -> list[Span | None]:
        return [mean_span(map(span, arm)) for arm in self._arms]


def make_table(
    arms: Sequence[Sequence[OpenedRun]],
    labels: Sequence[Mapping[str, Any]],
    metrics: Sequence[str] | None,
    target: float | None,
    notes: Sequence[str],
    references: Sequence[Sequence[OpenedRun]] = (),
    *,
    speedup: bool = False,
    window: int = 1,
    budget: Budget | None = None,
    renamed: Sequence[Mapping[str, str]] = (),
) -> Table:
    """Return the table of these arms. Raises ConfigError for a metric that no run has.

    metrics: None for the `usual_metrics`.
    references: the arm that each one is compared with; empty for no differences.
    speedup: compare the costs to the target by their ratio.
    window: the evaluations in a row that must reach the target.
    budget: take the columns of the curves at the last evaluation within it.
    renamed: for each arm, the cells to show in place of its labels.
    """
    rows = [{**label, "seeds": len(arm)} for label, arm in zip(labels, arms, strict=True)]
    labels, limited = as_shown(labels, renamed), [*budget.limits] if budget else []
    runs = [run for arm in arms for run in arm]
    metrics = usual_metrics(runs) if metrics is None else metrics
    finals, wanted = finals_and_costs(runs, metrics, target)
    reaching, observed = main_metric(runs), [run.observed for run in runs]

    maker = ColumnMaker(arms, references, budget)
    measures = [maker.last_value(name, column) for name, column in finals.items()]
    names, labelled = [*map(row_name, labels)], [*zip(arms, labels, strict=True)]
    notes = [*notes, *notes_on_baselines(runs), *tuning_notes(arms)]
    shown = [*finals.values(), *limited]
    for name, arm in zip(names, arms, strict=True):
        notes += budget.notes(name, arm) if budget else ()
    notes += [*notes_on_endings(labelled), *note_on_last_model(observed)]
    if any(not (budget and is_in_curves(column, runs)) for column in finals.values()):
        notes += note_on_stops(observed)
    for note_on in (note_on_work, note_on_rates, note_on_fine_tuning, notes_on_extremes):
        notes += note_on(labelled)
    notes += [*notes_on_twins(names, arms), *note_on_cohorts(names, arms, references)]
    notes += note_on_one_class(names, arms)
    named = zip(names, arms, strict=True)
    notes += meaning_notes([(name, run.meaning) for name, arm in named for run in arm], metrics)
    notes += notes_on_metrics(runs, metrics, finals, target, budget)
    held_out_target = target if reaching == "held_out" else None
    if held_out_target is not None or any(column.startswith("held_out") for column in shown):
        for name, arm in zip(names, arms, strict=True):
            notes += notes_on_scored_clients(name, arm, held_out_target, budget, window)
    if target is not None:
        missing = missing_costs(runs)
        if any(starts_at(run, target, reaching) for run in runs):
            notes.append("an untrained model already has the target, but only trained ones count")
        if window > 1:
            notes.append(
                f"costs are those of the first {window} evaluations in a row at the target"
            )
        for name, column in wanted.items():
            if column not in missing or column in ON_REQUEST:
                shown.append(column)
                key = f"{name.removesuffix('_to')}_to_target"
                measures.append(maker.cost_to(key, column, target, window, speedup=speedup))
            else:
                notes.append(missing[column])
    is_async = all(run.settings.get("loop") == "async" for run in runs)
    notes += [*dict.fromkeys(maker.notes), *notes_on_bytes(runs, shown)]
    return Table(rows, measures, notes, is_async, renamed)


# ---- What a table with `versus` shows of some arms, for figures, which must claim no more.


Comparison = SpeedUp | PairedDifference | None


def against(
    arms: Sequence[Sequence[LearningRun]], reference: int, metric: str, target: float | None
) -> list[Comparison]:
    """Return the cell of each arm, if it has a comparison. With a target, that is a speed-up.

    reference: the place of the arm that the others are compared with.
    """
    opened = [[open_run(learned.run) for learned in arm] for arm in arms]
    labels, references = [{"arm": place} for place in range(len(arms))], [opened[reference]]
    window = arms[0][0].window
    table = make_table(
        opened, labels, [metric], target, [], references * len(arms), speedup=True, window=window
    )
    cells = table._measures[-1].comparisons()
    return [cell if has_estimate(cell) else None for cell in cells]
