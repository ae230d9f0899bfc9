"""The numbers of `flame table` for one run: its last ones, and its costs to reach any score."""

import polars as pl

from flame.analysis.curve import trained
from flame.analysis.opened import OpenedRun, open_run
from flame.analysis.seeds import last_cost
from flame.analysis.table_metrics import TITLES, heading, target_costs, usual_metrics
from flame.portal.records import Record
from flame.store.rundir import RunDir


def costs_to_targets(run: RunDir) -> Record:
    """Return the evaluations that beat all before them, since only these can first reach a target.

    `scores` rise once they are multiplied by `sign`, and each of `costs` has a title, a unit, a
    value for each score, and what was `spent` in all. A cost that the run hasn't recorded is
    absent. `last` has the measures of the last evaluation, and `notes` what a table would say of
    its basis. `held_out` has scores and costs of the clients' own models, which count beside any
    run that `is_personal`. `missed` is the table's word for a target that the run hasn't reached.

    Raises TelemetryError.
    """
    opened = open_run(run)
    words = {"missed": opened.observed.word_for_missed}
    if not opened.curve.height:
        return {"scores": [], "costs": {}, "last": {}, "sign": opened.sign, "notes": [], **words}
    found, metrics = _costs_by_score(opened, "score"), usual_metrics([opened])
    if "held_out" in opened.curve.columns:
        metrics.append("held_out")
        found |= {
            "held_out": _costs_by_score(opened, "held_out"),
            "is_personal": opened.is_personal,
        }
    last = {
        name: {"title": heading(name, [opened])[0], "value": opened.final(name)}
        for name in (*metrics, *found["costs"])
    }
    notes = [*opened.basis.extremes.values()] if opened.basis and opened.is_whole else []
    return found | {"last": last, "notes": notes, **words}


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
