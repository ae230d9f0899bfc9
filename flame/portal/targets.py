"""The numbers of `flame table` for one run: its last ones, and its costs to reach any score."""

import polars as pl

from flame.analysis.curve import trained
from flame.analysis.opened import open_run
from flame.analysis.paper_table import TITLES, heading, main_metric, target_costs, usual_metrics
from flame.portal.records import Record
from flame.telemetry.rundir import RunDir


def costs_to_targets(run: RunDir) -> Record:
    """Return the evaluations that beat all before them, since only these can first reach a target.

    `scores` rise once they are multiplied by `sign`, and each of `costs` has a title, a unit, and a
    value for each score. A cost that the run hasn't recorded is absent. `last` has the measures of
    the last evaluation, and `notes` what a table would say of its basis.

    Raises TelemetryError.
    """
    opened = open_run(run)
    if not opened.curve.height:
        return {"scores": [], "costs": {}, "last": {}, "sign": opened.sign, "notes": []}
    score = opened.sign * pl.col("score")
    curve = trained(opened.curve).with_columns(score=main_metric([opened]))
    best = curve.drop_nulls("score").filter(score.cum_max().is_first_distinct())
    costs = {}
    for column in filter(opened.has_cost, target_costs([opened])):
        title, units = TITLES.get(column, (column, ((1.0, ""),)))
        costs[column] = {"title": title, "unit": units[0][1], "values": best[column].to_list()}
    last = {
        name: {"title": heading(name, [opened])[0], "value": opened.final(name)}
        for name in (*usual_metrics([opened]), *costs)
    }
    notes = [*opened.basis.extremes.values()] if opened.basis and opened.is_whole else []
    scores = best["score"].to_list()
    return {"scores": scores, "costs": costs, "last": last, "sign": opened.sign, "notes": notes}
