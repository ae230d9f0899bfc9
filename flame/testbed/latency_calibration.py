"""`flame calibrate RUN`: measures the delays of real runs beyond the modelled ones, for
simulations.

Each value is measured with a single clock, so clocks of different hosts are never compared:

    duration   from an assignment to its update, for a unit of work        clients.<node>.delay
    hold       the part of it that exceeds the modelled duration           latency.hold_s
    legs       arrival at the server after the due time, without hold  latency.legs_s
    eval       release of an evaluation after its modelled end             latency.eval_s

The file can be used as a registry of devices (`--set delays.registry=FILE`: another condition, with
the measured durations), or for its latencies (`--latency FILE`: the same condition, with the delays
of this machine). Updates that waited for an availability trace or because of a fault are left out.
A simulation draws each latency independently, whereas real ones come in bursts.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
import polars as pl
from numpy.typing import NDArray

from flame.analysis.costs.measured_phases import phase
from flame.core.time import seconds
from flame.errors import ConfigError
from flame.fleet.work_durations import device_delays
from flame.policies.plugins import is_external
from flame.store.rundir import RunDir

STEPS = 200
"""Number of quantile steps, enough to include the maximum of a few hundred updates."""
MIN_UPDATES = 30
"""Minimum number of updates."""
KINDS = (
    "accepted",
    "agg_eval",
    "agg_round",
    "dispatch",
    "fault",
    "lateness",
    "trainer_round",
    "withheld",
)

Array = NDArray[np.float64]
TOOK_S = sum(
    (phase(name).fill_null(0.0) for name in ("to_device", "to_host", "encode")),
    phase("queue") + phase("compute") + phase("hold"),
)
"""From the receipt of an assignment to its update; null if that wasn't measured."""


def make_registry(runs: Sequence[RunDir]) -> dict[str, Any]:
    """Create the registry from real runs of one condition. Raises ConfigError for unsuitable
    runs.
    """
    _check(runs)
    updates = pl.concat(map(_updates, runs))
    evaluations = np.concatenate([*map(_evaluations, runs)])
    if updates.height < MIN_UPDATES:
        raise ConfigError(
            f"{updates.height} updates were measured, but {MIN_UPDATES} are needed",
            "use longer runs, or several",
        )
    columns = {name: updates[name].to_numpy() for name in ("legs_s", "hold_s")}
    columns |= {"eval_s": evaluations} if evaluations.size else {}
    return {
        "clients": _clients(runs[0], updates),
        "latency": {name: _quantiles(values) for name, values in columns.items()},
        "measured": {
            "runs": [run.label for run in runs],
            "run_fp": runs[0].run_fp,
            "updates": updates.height,
            "evaluations": evaluations.size,
            "mean_s": {name: float(values.mean()) for name, values in columns.items()},
        },
    }


def _check(runs: Sequence[RunDir]) -> None:
    for run in runs:
        check_measurable(run)
        if run.condition.hardware:
            raise ConfigError(
                f"`{run.label}` has `hardware`, so it has no `delays` to calibrate",
                "calibrate with a free run (`--free`), or fit devices: `flame hardware measure`",
            )
        if is_external(run.condition.system_model):
            what = f"`{run.label}` has a `system_model`, so its times aren't those of its `delays`"
            raise ConfigError(what, "calibrate with a free run (`--free`)")
        if run.run_fp != runs[0].run_fp:
            raise ConfigError(
                f"`{run.label}` and `{runs[0].label}` have different conditions ({run.run_fp},"
                f" {runs[0].run_fp}), which only free runs may have",
                "calibrate with each separately, or with replicates: `flame replicate RUN`",
            )


def check_measurable(run: RunDir) -> None:
    """Raise ConfigError for a run whose records don't show how long things took."""
    if run.world.kind != "real":
        raise ConfigError(
            f"`{run.label}` is a {run.world.kind} run, but only real runs can be measured",
            "use a real run",
        )
    if not run.world.wait:
        raise ConfigError(
            f"`{run.label}` didn't wait for its modelled delays, so it can't be late",
            "use a run without `--no-wait`, or one with `--free`",
        )
    if run.world.level != "full":
        raise ConfigError(
            f"`{run.label}` has telemetry level `{run.world.level}`", "run it with `--level full`"
        )


def _updates(run: RunDir) -> pl.DataFrame:
    """Return client, unit_s, hold_s and legs_s of each update."""
    run.telemetry.load(*KINDS)
    frame = run.telemetry.frame
    sent = pl.col("stamp_ns") if run.condition.pacing == "relative" else pl.col("_t_ns")
    first = {
        kind: frame(kind).unique("id", keep="first")
        for kind in ("trainer_round", "dispatch", "accepted", "lateness")
    }
    parts = [
        first["trainer_round"].select("id", "trainer", took_s=TOOK_S),
        first["dispatch"].select("id", "due_ns", asked_s=(pl.col("due_ns") - sent) / 1e9),
        first["accepted"].select("id", stamp_ns=pl.col("interval_ns").list.last()),
        first["lateness"].select("id", "late_s", released_ns="_t_ns"),
    ]
    each = parts[0]
    for part in parts[1:]:
        each = each.join(part, on="id")
    each = _undisturbed_updates(
        each.join(frame("withheld"), on="id", how="anti"),
        frame("fault"),
        run.condition.limits.grace_s,
    )
    beyond = pl.max_horizontal("late_s", (pl.col("stamp_ns") - pl.col("due_ns")) / 1e9)
    rows = each.sort("id").with_columns(hold_s=(pl.col("took_s") - pl.col("asked_s")).clip(0))
    rows = rows.with_columns(legs_s=(beyond - pl.col("hold_s")).clip(0))
    devices = device_delays(run.runnable)
    units = {node: delay / 1e9 / devices[node] for node, delay in run.delays.items()}
    count, modelled = (
        pl.col("trainer").replace_strict(dict(each), return_dtype=pl.Float64)
        for each in (units, devices)
    )
    # A run that is behind shortens its waits to catch up, which makes no device faster.
    rows = rows.with_columns(unit_s=(pl.col("took_s") / count).clip(modelled))
    return rows.select("trainer", "unit_s", "hold_s", "legs_s").drop_nulls()


def _undisturbed_updates(
    updates: pl.DataFrame, faults: pl.DataFrame, grace_s: float
) -> pl.DataFrame:
    """Return the updates that weren't delayed by a restart or a lost connection."""
    mended = faults.filter(pl.col("what").is_in(["respawn", "reconnected"]))["_t_ns"].to_numpy()
    begin, end = updates["due_ns"].to_numpy() - seconds(grace_s), updates["released_ns"].to_numpy()
    waited = (mended[None, :] >= begin[:, None]) & (mended[None, :] <= end[:, None])
    return updates.filter(pl.Series(waited.any(axis=1)).not_())


def _evaluations(run: RunDir) -> Array:
    """Return the seconds by which each evaluation was released late."""
    closes = run.telemetry.frame("agg_round").filter("committed")
    commits = closes.select(version=pl.col("model_version") + 1, closed_ns="_t_ns")
    both = (
        run.telemetry.frame("agg_eval")
        .sort("_seq")
        .join(commits, on="version", how="inner", maintain_order="left")
    )
    late = (both["_t_ns"] - both["closed_ns"]).to_numpy() / 1e9 - run.condition.eval.seconds
    return np.asarray(np.clip(late, 0.0, None))


def _clients(run: RunDir, updates: pl.DataFrame) -> dict[str, Any]:
    """Return the measured delay of each client; the modelled one if it sent no updates."""
    medians = updates.group_by("trainer").agg(pl.col("unit_s").median(), n=pl.len())
    took, clients = medians.rows_by_key("trainer", unique=True), {}
    factor = run.condition.delays.factor
    for node, delay in device_delays(run.runnable).items():
        measured, count = took.get(node, (delay, 0))
        clients[node] = {"delay": measured * factor, "modelled": delay * factor, "n": count}
    return clients


def _quantiles(values: Array) -> list[float]:
    return [round(float(value), 9) for value in np.quantile(values, np.linspace(0, 1, STEPS + 1))]
