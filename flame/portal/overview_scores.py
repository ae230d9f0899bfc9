"""The scores of a run for the overview. Only its evaluations are read, which are few."""

import orjson

from flame.portal.derived_records import ROOT, Record
from flame.portal.downsampling import thinned
from flame.portal.node_records import MOST_POINTS, History
from flame.store.rundir import RunDir
from flame.telemetry.reader import quick_frame


def read_scores(run: RunDir, state: str = "GOING") -> Record:
    """Return the run's `meta`, the thinned rows of its evaluations, and that of `eval.final`.

    The rows have their time, but no costs. state: as for `History.meta`. Raises TelemetryError.
    """
    history, rows = History(run), []
    derivation = history.derivation
    if any(run.path.glob("telemetry/*")):  # else it is just starting, or has failed to
        metas, evaluations = (
            quick_frame(run.path, kind) if run.ended else run.telemetry.frame(kind)
            for kind in ("run_meta", "agg_eval")
        )
        score = str(metas["score"].drop_nulls().last() or derivation.score)
        for record in evaluations.sort("_seq").iter_rows(named=True):
            metrics = orjson.loads(record["metrics"] or "{}")
            score = "score" if score in metrics else score  # an algorithm's own took its place
            rows.append(derivation.evaluation(record | {"metrics": metrics}) | {"path": ROOT})
        derivation.score = score
    records = thinned(rows, MOST_POINTS)
    return {"meta": history.meta(state), "records": records, "final": history.final()}
