"""What `flame table RUN...` says of some runs, as plain values. The page only draws them."""

from collections.abc import Sequence
from decimal import ROUND_FLOOR, Context
from functools import lru_cache
from math import inf

from flame.analysis.learning_curve import trained
from flame.analysis.results import Results
from flame.analysis.run_metrics import main_metric
from flame.analysis.run_reader import OpenedRun, with_earlier_code
from flame.analysis.statistics import OverSeeds
from flame.analysis.tables.builder import ColumnMaker
from flame.analysis.tables.metric_columns import heading, target_costs, usual_metrics
from flame.analysis.tuning.best_settings import Seeds
from flame.errors import TelemetryError
from flame.portal.derived_records import Record
from flame.portal.opened_runs import ReadRuns
from flame.store.curve_file import UNFINISHED
from flame.store.flame_code import code_of_source
from flame.store.reported_runs import report
from flame.store.run_differences import notes_on_code
from flame.system.flame_source import change_times, read_source
from flame.telemetry.metric_tree import COST_KEYS, PER_CLASS

COLUMNS = {"score": "score", "eval_loss": "loss"}
COLUMNS |= dict.fromkeys(("vt", "work_s", "job_s"), "time_s")
COLUMNS |= {key: cost.column for key, cost in COST_KEYS.items()}
"""The table's columns for the keys and axes of the page."""
WALL_TIME = {"title": "wall time", "unit": "s"}
MOST_POINTS = 256
"""Of a curve that the records of the page don't have."""

_code_at = lru_cache(1)(lambda times: code_of_source(read_source()))


def notes_on_todays_code(runs: Sequence[OpenedRun]) -> list[str]:
    """A portal stays open while its user edits flame, so it reads the source after each edit."""
    return [*notes_on_code([run.shown for run in runs], _code_at(change_times()))]


def last_values(arms: Sequence[Seeds], names: Sequence[str]) -> tuple[Record, list[Record]]:
    """Return the title and the unit of each column, and the runs and the numbers of each row."""
    maker, columns = ColumnMaker(arms, (), None), {}
    rows: list[Record] = [
        {"runs": [run.name for run in arm], "values": {}, "deviations": {}} for arm in arms
    ]
    for name in names:
        column = maker.last_value(name, name)
        columns[name] = {"title": column.title, "unit": column.units[-1][1] if column.units else ""}
        for row, seeds in zip(rows, map(OverSeeds, column.values), strict=True):
            row["values"][name], row["deviations"][name] = seeds.mean, seeds.deviation
    return columns, rows


class ComparedRuns:
    """The table of some named runs. Raises TelemetryError if none can be read."""

    def __init__(self, reading: ReadRuns) -> None:
        if not reading.runs:
            raise TelemetryError("; ".join(reading.unreadable.values()) or "the run was deleted")
        self._results = Results(with_earlier_code([*reading.runs]), reading.notes)
        self._going = [
            run.name for run, its in reading.runs.items() if its["verdict"][0] == "GOING"
        ]
        self._runs = [run for arm in self._results._arms for run in arm]
        self._metric = main_metric(self._runs)
        self._scored = [run for run in self._runs if run.curve.height]
        self._sign = min((run.sign_of(self._metric) for run in self._scored), default=1)
        self._notes = self._results.table().notes

    def table(self) -> Record:
        """Return its columns and `rows`, the leading `metric`, `notes`, and each run as `single`.

        The rows also have the other columns of the curves, for the legends of their charts.
        """
        runs, scores = self._results._runs, usual_metrics(self._runs)
        costs = [*target_costs(self._runs), "wall_s"]
        others = (name for run in runs for name in run.curve.columns)
        names = [*dict.fromkeys([*scores, *costs, *others])]
        columns, rows = last_values(self._results._arms, names)
        left_out, (_, singles) = report(runs).left_out, last_values([[run] for run in runs], names)
        for run, single in zip(runs, singles, strict=True):
            keys = COLUMNS | {PER_CLASS + name: name for name in run.curve.columns}
            single["withheld"] = [key for key, column in keys.items() if run.is_blank(column)]
            single["curve"] = _held_out_curve(run) if "held_out" in run.curve else None
        apart = {
            run.name: "forked" if run.is_fork else "unfinished" for run in runs if not run.is_whole
        }
        # A run that goes on has no fault, and the page marks it.
        notes = [
            note
            for note in dict.fromkeys([*self._notes, *notes_on_todays_code(self._runs)])
            if not (note.endswith(UNFINISHED) and any(name in note for name in self._going))
        ]
        return {
            "scores": {name: columns[name] for name in scores},
            "costs": {name: columns[name] for name in costs} | {"wall_s": WALL_TIME},
            "rows": rows,
            "single": {run.name: single for run, single in zip(runs, singles, strict=True)},
            "apart": apart | {run.name: why for run, why in left_out.items()},
            "metric": self._metric,
            "notes": notes,
        }

    def targets(self, target: float | None) -> Record | None:
        """Return the cells and the further notes of `--target`; None if there are no scores.

        target: None for the stop rule's, or else the best of two digits that all have reached.
        """
        if not any(best := self._best_scores()):
            return None
        if target is None:
            settings = self._runs[0].settings
            target = settings.get(f"stop.target.at_{'least' if self._sign > 0 else 'most'}")
            if target is None or settings.get("stop.target.metric") not in (None, "score"):
                target = self._sign * _rounded_down(min(each[-1] for each in best if each))
        table = self._results.table(target)
        columns = [column.column() for column in table._measures if column.may_miss]
        titles, *cells = zip(*columns, strict=True)
        rows = zip(self._results._arms, cells, strict=True)
        return {
            "target": target,
            "sign": self._sign,
            "score": heading(self._metric, self._runs)[0],
            "titles": [title.replace(f" to {target:g}", "") for title in titles],
            "rows": [{"runs": [run.name for run in arm], "cells": its} for arm, its in rows],
            "notes": [note for note in table.notes if note not in self._notes],
        }

    def saved_targets(self, most: int) -> Record:
        """Return the `usual` answer of `targets`, and `steps` for other ones, the easiest first.

        Costs change only at a score that beat all before it. If there are no more of these than
        `most`, the steps `are_all`, and a target has the costs of the next. Else they are a choice.
        """
        scores = sorted({score for each in self._best_scores() for score in each})
        if not (are_all := len(scores) <= most):
            scores = sorted({*map(_rounded_down, scores)})
            scores = scores[:: -(len(scores) // most + 1)][::-1]
        steps = [self.targets(self._sign * score) for score in scores + [inf] * are_all if scores]
        return {"usual": self.targets(None), "steps": steps, "are_all": are_all}

    def _best_scores(self) -> list[list[float]]:
        """Return for each run the scores that beat all before them, negated if less is better."""
        curves = (trained(run.curve) for run in self._scored if not run.is_blank(self._metric))
        scores = (self._sign * curve[self._metric].drop_nulls() for curve in curves)
        return [each.cum_max().unique(maintain_order=True).to_list() for each in scores]


def _rounded_down(score: float) -> float:
    return float(Context(2, ROUND_FLOOR).create_decimal(repr(score)))


def _held_out_curve(run: OpenedRun) -> Record:
    rows = run.curve.select(vt="time_s", version="commits", value="held_out").drop_nulls()
    thinned = rows.reverse().gather_every(rows.height // MOST_POINTS + 1).reverse()
    return thinned.to_dict(as_series=False)
