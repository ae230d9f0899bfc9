"""How long each cycle took, next to the modelled duration of its slowest client, and each phase of
a job.

Durations are read from the run's own clock: the wall clock of a real run, the virtual clock of a
simulation. Stamps would hide every difference, because they are equal by design in the exact tier.
"""

import polars as pl

from parity.run_pair import Run, Window


def advances(run: Run, window: Window) -> pl.DataFrame:
    """Return the durations of the cycles in `window`, in order: cycle, advance_s, slowest_s.

    advance_s: seconds since the previous cycle closed.
    slowest_s: longest modelled duration in the cohort, transfers included.

    Cycles without one of these values are left out.
    """
    return window.in_cycles(run.derived(_advances))


def clock(run: Run) -> pl.Expr:
    """Return an expression for `run.rounds`: the run's own clock at the close, in seconds."""
    return pl.col(run.clock) / (1 if run.clock == "wall_s" else 1e9)


def _advances(run: Run) -> pl.DataFrame:
    at, delays = clock(run), run.frame("dispatch", "id", "delay_ns").unique("id")
    jobs = run.members.select("cycle", "id").join(delays, on="id")
    slowest = jobs.group_by("cycle").agg(slowest_s=pl.col("delay_ns").max() / 1e9)
    rounds = run.rounds.select("cycle", advance_s=at - at.shift(1, fill_value=0.0))
    return rounds.join(slowest, on="cycle", maintain_order="left").drop_nulls()


# ---- How long each phase of a job took, as measured by the clients.


MEASURED = ("fetch", "decode", "queue", "to_device", "compute", "to_host", "hold", "encode", "send")
"""Phases of a job, in order. Not every job has all of them."""
LIFE = ["id", "trainer", "_incarnation"]
"""Key of one job. A restarted worker answers again with the same id and another incarnation."""


def phases_of(run: Run) -> pl.DataFrame:
    """Return a column of seconds for each phase, null if not measured. Cached.

    The rows are in the order of the trainer_round records.
    """
    records = run.frame("trainer_round", "phases")
    decoded = pl.col("phases").str.json_decode(pl.Struct(dict.fromkeys(MEASURED, pl.Float64())))
    parts = [*records.iter_slices(50_000)] or [records]  # decoding takes much memory
    return pl.concat([part.select(decoded).unnest("phases") for part in parts])


def with_phases(run: Run, *names: str) -> pl.DataFrame:
    """Return the columns `names` of the trainer_round records, and the phases of each."""
    return run.frame("trainer_round", *names).hstack(run.derived(phases_of))


def answered_jobs(run: Run) -> pl.DataFrame:
    """Return the measured jobs that one incarnation of a client both received and answered.

    Columns: those of `LIFE`, the phases, due_ns, and `recv` and `sent` in ns on the worker's clock.
    """
    measured = with_phases(run, *LIFE, "phases").drop_nulls("phases").drop("phases")
    received = run.frame("task_recv", *LIFE, "due_ns", "_t_ns").rename({"_t_ns": "recv"})
    sent = run.frame("task_send", *LIFE, "_t_ns").rename({"_t_ns": "sent"})
    jobs = measured.unique(LIFE, keep="first", maintain_order=True)
    for times in (received, sent):
        jobs = jobs.join(times.unique(LIFE, keep="first"), on=LIFE, maintain_order="left")
    return jobs
