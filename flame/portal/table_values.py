"""What the portal takes from the code of `flame table`: scores and withheld cells.

The page knows no score by its name. It shows the columns that are given here.
"""

from flame.analysis.measures import COLUMN_TITLES
from flame.analysis.run_metrics import main_metric
from flame.analysis.run_reader import OpenedRun
from flame.analysis.tables.metric_columns import heading, usual_metrics
from flame.policies.plugins import is_external
from flame.portal.derived_records import Record
from flame.store.files.cost_audit import wrong_costs
from flame.store.rundir import RunDir
from flame.telemetry.metric_tree import COST_KEYS, PER_CLASS

OF_TUNINGS = {"validation_score", "validation_loss"}
COLUMNS = {"eval_loss": "loss", "vt": "time_s", "work_s": "time_s", "job_s": "time_s"}
"""The table's columns for the keys and axes of the page that have other names."""


def needs_all_records(run: RunDir, last: Record) -> bool:
    """Whether a table may show something else than the last evaluation, which is quick to read."""
    condition = run.condition
    return bool(
        is_external(condition.method)
        or condition.method.has_personal_models
        or condition.hardware
        or condition.system_model
        or condition.eval.held_out_after == "assignment"
        or (COLUMN_TITLES.keys() - OF_TUNINGS) & last.get("metrics", {}).keys()
        or wrong_costs(run)
    )


def last_values(run: OpenedRun) -> Record:
    """Return title and value of each score that a table may show, and whether it `is_usual`.

    One that isn't is shown beside a run for which it is.
    """
    usual = usual_metrics([run])
    others = (name for name in COLUMN_TITLES if name in (*run.curve.columns, *run.final_row))
    return {
        name: {
            "title": heading(name, [run])[0],
            "value": None if run.is_blank(name) else run.final(name),
            "is_usual": name in usual,
        }
        for name in (*usual, *others)
    }


def listed_values(run: OpenedRun) -> Record:
    """Return a run's cells in the list, the `columns` that it adds, and the `withheld` keys."""
    last = last_values(run)
    costs = {"time": "time_s", "energy": "joules"}
    columns = COLUMNS | {key: cost.column for key, cost in COST_KEYS.items()}
    columns |= {"score": "score"} | {PER_CLASS + name: name for name in run.curve.columns}
    added = (name for name in last if name in COLUMN_TITLES and last[name]["is_usual"])
    return {
        **{name: each["value"] for name, each in last.items()},
        **{name: run.final(cost) if run.has_cost(cost) else None for name, cost in costs.items()},
        "columns": {name: last[name]["title"] for name in added},
        "main_metric": main_metric([run]),
        "score_name": run.score_name,
        "withheld": [key for key, column in columns.items() if run.is_blank(column)],
    }
