"""How long each phase of a job took, as measured by the clients."""

import polars as pl

from parity.evidence import Run

MEASURED = ("fetch", "decode", "queue", "to_device", "compute", "to_host", "hold", "encode", "send")
"""Phases of a job, in order. Not every job has all of them."""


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
