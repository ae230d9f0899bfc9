"""The jobs of the clients: measured and modelled durations, and the sums of their phases."""

from collections.abc import Iterator

import numpy as np
import polars as pl
from numpy.typing import NDArray

from parity.derived.durations import MEASURED, answered_jobs, phases_of, with_phases
from parity.measures.statistics import ALPHA, judge_tail, quantile_share
from parity.plot_data import SampleExhibit
from parity.run_pair import Pair, Run, Window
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
from parity.single_run_checks import CheckResult, check_each_run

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
    too_long = f"{over} of {sim.size} jobs over {limit:.3f} s"
    return judge_tail(text, most / usual, 1.15, int(sim.size), over=too_long, chance=chance)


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


# ---- The sums of measured phases.


RELATIVE, ABSOLUTE_S = 0.02, 0.005
CLIENT = ("queue", "to_device", "compute", "to_host", "hold", "encode")
SERVER = ("wait", "work")
OPTIONAL = ("to_device", "to_host", "encode")
"""Phases that a job may lack: only torch copies values to a device."""


@rung(
    "Tcl",
    "phase_sums",
    stage=4,
    tier=INV,
    domain=PHYSICAL,
    needs=(
        "real:trainer_round.phases real:agg_round.phases real:agg_round.wall_s real:task_recv.id"
        " real:task_send.id"
    ),
)
def phase_sums(pair: Pair, window: Window) -> Finding:
    """In the real run, the measured phases add up to the time that passed.

    The phases of a job must fill the time from its receipt to its answer, and those of a cycle the
    time since the last close.

    Tolerance: 2 % or 5 ms, and 1 % of the sums may differ by more, because a process can lose its
    core between two readings.
    """
    if pair.is_held_up:  # late results aren't held, and 2 % of so short a job can't be measured
        return skipped("faults have held up the real run")
    return check_each_run([pair.real], check_phase_sums, "sums of phases")


def check_phase_sums(run: Run) -> CheckResult:
    """Check that the phases of each job and cycle add up to the time that passed."""
    sums = [("job", CLIENT, _jobs(run)), ("cycle", SERVER, _cycles(run))]
    faults = [fault for what, names, frame in sums for fault in _faults(what, names, frame)]
    return CheckResult(sum(frame.height for _, _, frame in sums), faults)


def _jobs(run: Run) -> pl.DataFrame:
    wall = (pl.col("sent") - pl.col("recv")) / 1e9
    return _phase_totals(answered_jobs(run).with_columns(number="id", wall=wall), CLIENT)


def _cycles(run: Run) -> pl.DataFrame:
    wall = pl.col("wall_s") - pl.col("wall_s").shift(1)
    records = {
        name: pl.col("phases").str.json_path_match(f"$.{name}").cast(pl.Float64) for name in SERVER
    }
    return _phase_totals(
        run.rounds.with_columns(number="cycle", wall=wall, **records).drop_nulls(
            ["wall", "phases"]
        ),
        SERVER,
    )


def _phase_totals(frame: pl.DataFrame, names: tuple[str, ...]) -> pl.DataFrame:
    """Return the measured time, the phases, their total, its error and the allowed error."""
    phases = [pl.col(name).fill_null(0.0) if name in OPTIONAL else pl.col(name) for name in names]
    sums = frame.select("number", "wall", *phases).with_columns(total=pl.sum_horizontal(names))
    allowed = pl.max_horizontal(pl.col("wall").abs() * RELATIVE, pl.lit(ABSOLUTE_S))
    return sums.with_columns(off=(pl.col("total") - pl.col("wall")).abs(), allowed=allowed)


def _faults(what: str, names: tuple[str, ...], frame: pl.DataFrame) -> Iterator[str]:
    impossible = pl.any_horizontal(pl.col(names).is_null() | (pl.col(names) < 0))
    yield from (
        _describe(what, names, row) for row in frame.filter(impossible).iter_rows(named=True)
    )
    total, wall = (float(frame[column].sum()) for column in ("total", "wall"))
    if abs(total - wall) > max(RELATIVE * wall, ABSOLUTE_S):
        yield f"all {what}s: phases of {total:.3f} s in {wall:.3f} s of wall"
    beyond = frame.filter(pl.col("off") > pl.col("allowed"))
    if beyond.height and quantile_share(frame["off"] - frame["allowed"], 0.0, SHARE)[1] <= ALPHA:
        yield from (_describe(what, names, row) for row in beyond.iter_rows(named=True))


def _describe(what: str, names: tuple[str, ...], row: dict[str, float | None]) -> str:
    parts = " + ".join(
        f"{name} {'-' if row[name] is None else f'{row[name]:.3f}'}" for name in names
    )
    return f"{what} {row['number']}: {parts} = {row['total']:.3f} s in {row['wall']:.3f} s of wall"
