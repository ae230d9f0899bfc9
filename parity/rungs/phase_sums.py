"""The sums of measured phases."""

from collections.abc import Iterator

import polars as pl

from parity.derived.phases import with_phases
from parity.evidence import Pair, Run, Window
from parity.measures.statistics import ALPHA, quantile_share
from parity.rung import INV, PHYSICAL, Finding, rung, skipped
from parity.single import CheckResult, check_each_run

RELATIVE, ABSOLUTE_S = 0.02, 0.005
SHARE = 0.01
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
    """Return the jobs that one incarnation of a client both received and answered."""
    keys = ["id", "trainer", "_incarnation"]
    received, sent = (
        run.frame(kind, *keys, "_t_ns").rename({"_t_ns": "at"}).unique(keys, keep="first")
        for kind in ("task_recv", "task_send")
    )
    walls = received.join(sent, on=keys, suffix="_sent").select(
        *keys, wall=(pl.col("at_sent") - pl.col("at")) / 1e9
    )
    records = (
        with_phases(run, *keys, "phases")
        .select(*keys, *CLIENT, measured=pl.col("phases").is_not_null())
        .filter(pl.struct(keys).is_first_distinct(), "measured")
    )
    return _phase_totals(
        records.join(walls, on=keys, maintain_order="left").rename({"id": "number"}), CLIENT
    )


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
