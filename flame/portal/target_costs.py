"""The numbers of `flame table` for one run: its last ones, and its costs to reach any score."""

import polars as pl

from flame.analysis.learning_curve import trained
from flame.analysis.run_reader import OpenedRun, open_run
from flame.analysis.statistics import last_cost
from flame.analysis.tables.metric_columns import TITLES, heading, target_costs
from flame.portal.derived_records import Record
from flame.portal.table_values import last_values
from flame.store.rundir import RunDir

MOST_POINTS = 256
"""Of a curve that the records of the page don't have."""


def costs_to_targets(run: RunDir) -> Record:
    """Return the evaluations that beat all before them, since only these can first reach a target.

    `scores` rise once they are multiplied by `sign`, and each of `costs` has a title, a unit, a
    value for each score, and what was `spent` in all. A cost that the run hasn't recorded is
    absent. `last` has the measures of the last evaluation. `held_out` has scores, costs and the
    `curve` of the clients' own models, which lead beside any run whose `main_metric` they are.
    `missed` is the table's word for a target that the run hasn't reached.

    Raises TelemetryError.
    """
    opened = open_run(run)
    words = {"missed": opened.observed.word_for_missed}
    if not opened.curve.height:
        return {"scores": [], "costs": {}, "last": {}, "sign": opened.sign, **words}
    found, last = _costs_by_score(opened, "score"), last_values(opened)
    if "held_out" in opened.curve.columns:
        found["held_out"] = _costs_by_score(opened, "held_out") | _curve(opened, "held_out")
    for name in found["costs"]:
        title = heading(name, [opened])[0]
        last[name] = {"title": title, "value": opened.final(name), "is_usual": True}
    return found | {"last": last, **words}


def _curve(opened: OpenedRun, metric: str) -> Record:
    rows = opened.curve.select(vt="time_s", version="commits", value=metric).drop_nulls()
    thinned = rows.reverse().gather_every(rows.height // MOST_POINTS + 1).reverse()
    return {"curve": thinned.to_dict(as_series=False)}


def _costs_by_score(opened: OpenedRun, metric: str) -> Record:
    sign = opened.sign_of(metric)
    is_best = (sign * pl.col(metric)).cum_max().is_first_distinct()
    best = trained(opened.curve).drop_nulls(metric).filter(is_best)
    costs: Record = {}
    for column in filter(opened.has_cost, target_costs([opened])):
        if opened.withholds(column):
            continue
        title, units = TITLES.get(column, (column, ((1.0, ""),)))
        costs[column] = {"title": title, "unit": units[0][1], "values": best[column].to_list()}
        costs[column]["spent"] = last_cost(opened.curve, column)
    return {"scores": best[metric].to_list(), "costs": costs, "sign": sign}
