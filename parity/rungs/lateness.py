"""How late updates arrive in the real run."""

import numpy as np
import polars as pl
from numpy.typing import NDArray

from parity.evidence import Pair, Run, Window
from parity.measures.statistics import ALPHA, quantile_share
from parity.rung import DIST, PHYSICAL, Finding, failed, in_a_forecast, passed, rung, skipped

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
    if p99 <= LATENESS_TOL_S:
        return passed(text, effect=p99, tol=LATENESS_TOL_S, n=n)
    if chance > ALPHA:
        return skipped(
            f"{over} of {n} updates over {LATENESS_TOL_S} s can be chance (p {chance:.2f}); {text}",
            n=n,
        )
    return failed(
        f"{over} of {n} updates over {LATENESS_TOL_S} s; {text}",
        effect=p99,
        tol=LATENESS_TOL_S,
        n=n,
    )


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
