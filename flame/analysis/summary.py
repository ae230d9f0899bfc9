"""Summarises one run as a JSON object, for `summary.json`."""

from dataclasses import asdict
from typing import Any

from flame.analysis import learning_curve
from flame.analysis.costs.job_table import wasted
from flame.analysis.costs.learning_efficiency import costs_to, productivity
from flame.analysis.costs.traffic import by_kind, redundancy
from flame.analysis.run_metrics import LearningRun, main_metric
from flame.analysis.sessions import sessions
from flame.analysis.variance_decay import reasons


def summary(learned: LearningRun, targets: tuple[float, ...] = ()) -> dict[str, Any]:
    """Return what was run, how it ended, and the key figures. Values that need telemetry `full` may
    be null.
    """
    run, verdict = learned.run, learned.run.verdict
    last = learned.last_row.get("score")
    scores = {"peak": learned.peak(), "sustained": learned.sustained(), "last": last}
    counts = {
        "sustained_over_commits": learning_curve.window(learned.evaluations),
        "evaluations": learned.evaluations.height,
    }
    return {
        "run": run.label,
        "run_fp": run.run_fp,
        "condition_fp": run.condition_fp,
        "world": run.world.kind,
        "baseline": run.condition.baseline,
        "seed": run.condition.seed,
        "tier": run.condition.tier,
        "verdict": asdict(verdict) if verdict else None,
        "score": (dict.fromkeys(scores) if learned.has_personal_layers else scores) | counts,
        "basis": learned.basis and asdict(learned.basis),
        "laps_ended": learned.laps.height,
        "spent": asdict(learned.whole_cost),
        "productivity": asdict(productivity(learned)),
        "first_loss": asdict(learned.first_loss),
        "to_target": [costs_to(learned, target, main_metric([learned])) for target in targets],
        "commit_reasons": reasons(learned.rounds).to_dicts(),
    } | (
        _details(learned)
        if run.world.level == "full"
        else dict.fromkeys(("utilisation", "bytes", "weights", "wasted", "sessions", "activity"))
    )


def _details(learned: LearningRun) -> dict[str, Any]:
    held = sessions(learned)
    whole = held.filter(~held["cut"])
    return {
        "utilisation": learned.activity and learned.activity.shares,
        "activity": learned.activity and asdict(learned.activity),
        "bytes": by_kind(learned.run).to_dicts(),
        "weights": redundancy(learned.run).drop("run").to_dicts()[0],
        "wasted": wasted(learned.run),
        "sessions": {
            "all": held.height,
            "uncut": whole.height,
            "median_uncut_s": whole["length_s"].median(),
        },
    }
