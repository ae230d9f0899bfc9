"""How late updates arrive, and how long they wait at the server.

The time is read from the wall clock of a real run, and from the virtual clock of a simulation. The
wait begins when the update is delivered. In a real run, that is its due plus its measured lateness.
In a simulation, it is its due plus the modelled latency, if there is any.
"""

import numpy as np
import polars as pl
from numpy.typing import NDArray

from parity.measures.statistics import judge_tail, ks, mean, quantile_share
from parity.run_pair import Pair, Run, Window
from parity.rung import (
    DIST,
    INV,
    PHYSICAL,
    Finding,
    failed,
    in_a_forecast,
    measured,
    passed,
    rung,
    skipped,
)
from parity.single_run_checks import CheckResult, check_each_run

JITTER_S = 0.05
"""Smaller differences count as equal, because a real process can't be more precise."""
LONGEST_S = 30.0
TOL_S = 2.0
DELIVERY = ("accepted.due_ns", "real:lateness.late_s")
RELEASES = ("real:agg_eval.stamp_ns", "real:accepted.interval_ns")


def delivery_times(run: Run) -> pl.DataFrame:
    """Return id and delivered_ns of each released update whose arrival is known."""
    released = run.frame("accepted", "id", "due_ns").unique("id", keep="first", maintain_order=True)
    if run.condition.tier == "exact":  # a round that closes early has waited for its declared dues
        released = released.with_columns(pl.col("due_ns").cum_max())
    if run.dir.world.kind == "sim" and not run.frame("lateness", "id").height:
        return released.select("id", delivered_ns="due_ns")
    late = run.frame("lateness", "id", "late_s").drop_nulls("late_s").unique("id", keep="first")
    arrival = pl.col("due_ns") + (pl.col("late_s") * 1e9).round().cast(pl.Int64)
    return released.join(late, on="id", maintain_order="left").select("id", delivered_ns=arrival)


def _since_delivery(run: Run, then: pl.DataFrame) -> pl.DataFrame:
    """Return id, cycle and lag_s of the updates in `then`.

    lag_s: seconds from the delivery of the update to `_t_ns` of its row.
    """
    both = then.join(run.derived(delivery_times), on="id", maintain_order="left")
    return both.select("id", "cycle", lag_s=(pl.col("_t_ns") - pl.col("delivered_ns")) / 1e9)


@rung(
    "U6",
    "commit_lag",
    stage=6,
    tier=DIST,
    domain=PHYSICAL,
    needs=["agg_round.cohort", *DELIVERY],
    upstream="K3",
    over="cycles",
)
def commit_lag(pair: Pair, window: Window) -> Finding:
    """In both runs, the same time passes from the delivery of an update to the close of its cycle.

    The simulation doesn't know of time that an update spends at the real server.

    Tolerance: KS 0.2 beyond a jitter of 0.05 s, and a mean difference of 2 s.
    """
    real, sim = (
        window.in_cycles(_since_delivery(run, run.members.select("cycle", "_t_ns", "id")))
        for run in pair.runs
    )
    if pair.exact:  # both runs hand out the same ids
        both = real.join(sim.select("id", other="lag_s"), on="id", maintain_order="left")
        one, two = both["lag_s"], both["other"]
    else:
        one, two = real["lag_s"], sim["lag_s"]
    if not one.len() or not two.len():
        return skipped("no update of a closed cycle has a known arrival in both runs")
    distribution = ks(one, two, 0.2, aligned=pair.exact, slack=JITTER_S)
    return measured(distribution, mean(one, two, TOL_S, name="mean lag", aligned=pair.exact))


@rung(
    "K11",
    "withheld_release",
    stage=6,
    tier=INV,
    domain=PHYSICAL,
    needs=DELIVERY,
    reads="withheld",
    upstream="C2w",
)
def withheld_release(pair: Pair, window: Window) -> Finding:
    """A withheld update is released within 30 s of its delivery.

    An update that comes late must not wait once more. The release isn't the close of the cycle,
    which `commit_lag` compares.
    """
    return check_each_run(pair.runs, _slow, "released withheld updates")


def _slow(run: Run) -> CheckResult:
    releases = _since_delivery(
        run, run.frame("accepted", "_seq", "_t_ns", "id", "cycle").sort("_seq")
    )
    lags = releases.drop_nulls().join(
        run.frame("withheld").select("id"), on="id", how="semi", maintain_order="left"
    )
    faults = [
        f"id {key} (cycle {cycle}) was released {lag:.3f} s after its arrival"
        for key, cycle, lag in lags.iter_rows()
        if not -JITTER_S <= lag <= LONGEST_S
    ]
    largest = lags["lag_s"].max()
    return CheckResult(
        lags.height, faults, f"largest {largest:.3f} s" if isinstance(largest, float) else ""
    )


@rung(
    "U6e",
    "evaluation_lag",
    stage=6,
    tier=DIST,
    domain=PHYSICAL,
    needs=RELEASES,
    upstream="U6",
    alone=True,
)
def evaluation_lag(pair: Pair, window: Window) -> Finding:
    """In the real run, an evaluation is released as soon after its stamp as an update is after its
    own.

    An evaluation that takes longer than `eval.seconds` delays everything behind it, and the
    simulation doesn't know.

    Tolerance: 2 s.
    """
    evals = _lags(pair.real, "agg_eval", pl.col("stamp_ns"))
    updates = _lags(pair.real, "accepted", pl.col("interval_ns").list.last())
    usual, largest = float(updates.mean()), float(evals.max())
    if largest - usual <= TOL_S:
        apart = max(float(evals.mean()) - usual, 0.0)
        return passed(
            f"evaluations wait at most {largest:.3f} s, updates {usual:.3f} s on average",
            effect=apart,
            tol=TOL_S,
            n=evals.size,
        )
    smallest, latest = float(evals.min()), float(updates.max())
    if smallest - latest > TOL_S:
        apart = float(evals.mean()) - usual
        return failed(
            f"evaluations wait at least {smallest:.3f} s, updates at most {latest:.3f} s",
            effect=apart,
            tol=TOL_S,
            n=evals.size,
        )
    return measured(mean(evals, updates, TOL_S, name="evaluation lag beyond update lag"))


def _lags(run: Run, kind: str, stamp: pl.Expr) -> NDArray[np.float64]:
    """Return the seconds from stamp to release for each record of `kind`."""
    records = run.frame(kind, "_seq", "_t_ns", *stamp.meta.root_names()).sort("_seq")
    return records.select(lag=(pl.col("_t_ns") - stamp) / 1e9)["lag"].drop_nulls().to_numpy()


# ---- How late updates arrive in the real run.


LATENESS_TOL_S = 0.25
SHARE = 0.01


@rung(
    "Lt",
    "lateness",
    stage=1,
    tier=DIST,
    domain=PHYSICAL,
    needs="real:lateness.late_s",
    reads="fault",
    alone=True,
    unless=in_a_forecast,
)
def lateness(pair: Pair, window: Window) -> Finding:
    """In the real run, 99 % of the updates arrive within 0.25 s of their due, and all within the
    grace of the condition.

    Large lateness means that the machine can't keep up with the modelled durations. The tolerance
    is meant for a broker on the same machine. Updates that waited for a restarted worker or a lost
    connection are left out.
    """
    grace = pair.real.condition.limits.grace_s
    late, excused = _late(pair.real, grace)
    n, fault_counts = late.size, _faults(pair.real)
    if n == 0:
        return skipped(
            f"all {excused} updates waited for the recovery from a fault{fault_counts}", n=0
        )
    p99 = float(np.quantile(late, 1 - SHARE, method="inverted_cdf"))
    left_out = f", without {excused} that waited for the recovery from a fault" if excused else ""
    text = (
        f"99 % are at most {p99:.3f} s late, mean {late.mean():.3f} s, largest {late.max():.3f} s"
        f"{left_out}{fault_counts}"
    )
    beyond = int((late > grace).sum())
    if beyond:
        return failed(
            f"{beyond} of {n} updates are later than the grace of {grace:g} s; {text}",
            effect=p99,
            tol=LATENESS_TOL_S,
            n=n,
        )
    over, chance = quantile_share(late, LATENESS_TOL_S, SHARE)
    too_late = f"{over} of {n} updates over {LATENESS_TOL_S} s"
    return judge_tail(text, p99, LATENESS_TOL_S, n, over=too_late, chance=chance)


def _late(run: Run, grace: float) -> tuple[NDArray[np.float64], int]:
    """Return the lateness of undisturbed updates in seconds, and the number of the others.

    An update counts as disturbed if a fault was repaired (a worker restarted, a connection
    restored) before its release. Faults up to one grace before its due count, because silence is
    noticed that late.
    """
    frame = run.frame("lateness", "late_s", "held_s", "_t_ns").drop_nulls("late_s")
    late, released = frame["late_s"].to_numpy(), frame["_t_ns"].to_numpy() / 1e9
    held = np.nan_to_num(frame["held_s"].cast(pl.Float64).fill_null(0.0).to_numpy())
    due = released - held - late
    faults = (
        run.frame("fault")
        .filter(pl.col("what").is_in(["respawn", "reconnected"]))["_t_ns"]
        .to_numpy()
        / 1e9
    )
    between = (faults[None, :] >= due[:, None] - grace) & (faults[None, :] <= released[:, None])
    waited = between.any(axis=1) & (late > LATENESS_TOL_S)
    return late[~waited], int(waited.sum())


def _faults(run: Run) -> str:
    """Return the faults of the run that were repaired, as text."""
    counts = run.frame("fault")["what"].value_counts().sort("what")
    fault_counts = ", ".join(f"{what} {count}" for what, count in counts.iter_rows())
    return f"; faults: {fault_counts}" if fault_counts else ""
