"""The jobs of the clients: measured and modelled durations."""

import numpy as np
from numpy.typing import NDArray

from parity.derived.phases import MEASURED, phases_of, with_phases
from parity.evidence import Pair, Run, Window
from parity.exhibits import SampleExhibit
from parity.measures.statistics import ALPHA, quantile_share
from parity.rung import (
    DIAG,
    DIST,
    INV,
    PHYSICAL,
    Finding,
    failed,
    in_a_forecast,
    passed,
    rung,
    skipped,
)

SHARE = 0.01
"""Share of the jobs that may be over the limit."""
BUDGET = ("trainer_round.phases", "trainer_round.delay_ns")


@rung("T2", "job_duration", stage=4, tier=DIST, domain=PHYSICAL, needs=BUDGET, unless=in_a_forecast)
def job_duration(pair: Pair, window: Window) -> Finding:
    """The jobs of the simulation take no longer than those of the real run.

    A job takes its modelled duration D, or its measured compute where that is longer. A simulation
    that computes for longer than the modelled devices measures its own machine.

    Tolerance: the 99th percentile is at most 1.15 times that of the real run.
    """
    real, sim = (_compute_times(run).max(axis=1, initial=0.0) for run in pair.runs)
    if not real.size or not sim.size:
        return skipped("one run has no job with a measured compute time")
    usual, most = (
        float(np.quantile(side, 1 - SHARE, method="inverted_cdf")) for side in (real, sim)
    )
    limit, text = 1.15 * usual, f"99 % take up to {usual:.3f} s in real and {most:.3f} s in sim"
    over, chance = quantile_share(sim, limit, SHARE)
    effect, n = most / usual, int(sim.size)
    if effect <= 1.15:
        return passed(text, effect=effect, tol=1.15, n=n)
    if chance > ALPHA:
        return skipped(
            f"{over} of {n} jobs over {limit:.3f} s can be chance (p {chance:.2f}); {text}",
            n=n,
        )
    return failed(f"{over} of {n} jobs over {limit:.3f} s; {text}", effect=effect, tol=1.15, n=n)


def _compute_times(run: Run) -> NDArray[np.float64]:
    """Return the measured computing time and the modelled duration D of each job.

    Shape (jobs, 2), in seconds.
    """
    times = with_phases(run, "delay_ns").select("compute", "delay_ns").drop_nulls().to_numpy()
    return np.asarray(times * [1.0, 1e-9])


@rung(
    "T3",
    "compute_budget",
    stage=4,
    tier=INV,
    domain=PHYSICAL,
    needs=BUDGET,
    upstream="T2",
    unless=in_a_forecast,
)
def compute_budget(pair: Pair, window: Window) -> Finding:
    """At most a quarter of the jobs compute for longer than their modelled duration D, in either
    run.

    Otherwise the machine is slower than the devices that it stands for.
    """
    shares, texts = [], []
    for run in pair.runs:
        jobs = _compute_times(run)
        if not jobs.size:
            return skipped(f"{run.side}: no job with a measured compute time")
        over, chance = quantile_share(jobs[:, 0] - jobs[:, 1], 0.0, 0.25)
        shares.append((over / len(jobs), chance, len(jobs)))
        texts.append(
            f"{run.side}: {over} of {len(jobs)} jobs compute for longer than their D, at most"
            f" {float(np.max(jobs[:, 0])):.3f} s"
        )
    effect, chance, n = max(shares)
    text = "; ".join(texts)
    if effect <= 0.25:
        return passed(text, effect=effect, tol=0.25, n=n)
    if chance > ALPHA:
        return skipped(f"this can be chance (p {chance:.2f}); {text}", n=n)
    return failed(text, effect=effect, tol=0.25, n=n)


@rung(
    "Tph",
    "phases",
    stage=4,
    tier=DIAG,
    domain=PHYSICAL,
    needs="trainer_round.phases",
    upstream="T2",
)
def phases(pair: Pair, window: Window) -> Finding:
    """The median time of each phase of a job, in both runs.

    These are measured seconds. They depend on the machine and on what else it does, so they are
    never judged.
    """
    frames = [run.derived(phases_of) for run in pair.runs]
    medians = [frame.median().row(0, named=True) for frame in frames]
    seen = [name for name in MEASURED if any(side[name] is not None for side in medians)]
    real, sim = (frame["compute"].drop_nulls().to_numpy() for frame in frames)
    text = "median ms in real / sim: " + ", ".join(
        f"{name} {' / '.join(_ms(side[name]) for side in medians)}" for name in seen
    )
    if not real.size or not sim.size:
        return skipped(f"one run has no job with a measured compute time; {text}")
    apart = abs(medians[0]["compute"] - medians[1]["compute"])
    return Finding(
        None,
        text,
        effect=apart,
        n=min(real.size, sim.size),
        exhibit=SampleExhibit(real, sim, aligned=False),
    )


def _ms(seconds: float | None) -> str:
    return "-" if seconds is None else f"{1e3 * seconds:.1f}"


@rung(
    "Ovr",
    "overruns",
    stage=4,
    tier=DIAG,
    domain=PHYSICAL,
    needs="real:trainer_round.overran",
    upstream="T3",
    unless=in_a_forecast,
)
def overruns(pair: Pair, window: Window) -> Finding:
    """The share of jobs in the real run that took longer than their modelled duration D; the first
    one is named.

    An overrun makes an update late. In the exact tier the server waits for it. In the fidelity
    tier it changes the order.

    Tolerance with `--strict`: 0.05.
    """
    rounds = pair.real.frame("trainer_round", "id", "trainer", "delay_ns", "overran").drop_nulls(
        "overran"
    )
    over = rounds.filter("overran").sort("id")
    share = over.height / rounds.height
    label = (
        "the modelled order can be kept"
        if not over.height
        else "few enough"
        if share < 0.05
        else "too many"
    )
    first = (
        ", first id {id} of `{trainer}` (D {d:.3f} s)".format(
            **over.row(0, named=True), d=over["delay_ns"][0] / 1e9
        )
        if over.height
        else ""
    )
    return Finding(
        share < 0.05,
        f"{over.height} of {rounds.height} jobs compute for longer than their D{first}: {label}",
        effect=share,
        n=rounds.height,
    )
