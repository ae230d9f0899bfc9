"""The evaluation of a run's last model, `final.json`, where its records lack that.

It is no record, since a run that is extended takes all records over.
"""

from pathlib import Path
from typing import Any

import orjson
import polars as pl

from flame.core.compute import Evaluated
from flame.errors import TelemetryError
from flame.store.rundir import RunDir
from flame.system.durable import write_durably
from flame.telemetry.checksums import intact
from flame.telemetry.reader import quick_frame

NAME = "final.json"


def write_final(run: Path, evaluated: Evaluated, version: int, stamp_ns: int) -> None:
    row = vars(evaluated) | {"metrics": orjson.dumps(evaluated.metrics).decode()}
    write_durably(run / NAME, orjson.dumps(row | {"version": version, "stamp_ns": stamp_ns}))


def with_final(run: RunDir, evaluations: pl.DataFrame) -> pl.DataFrame:
    """Return the records `agg_eval` with that as the last, if it exists. Raises TelemetryError."""
    for file in intact(run.path, NAME) if run.ended else ():
        try:
            final = pl.from_dicts([orjson.loads(file.read_bytes())], evaluations.schema)
        except OSError, ValueError:
            raise TelemetryError(f"`{file}` can't be read; use a good copy of the run") from None
        return pl.concat([evaluations.filter(pl.col("version") < final["version"][0]), final])
    return evaluations


def last_evaluation(run: RunDir) -> dict[str, Any]:
    """Return the evaluation that tables show, quickly; empty if none came after a round.

    Raises TelemetryError.
    """
    evaluations = with_final(run, quick_frame(run.path, "agg_eval").sort("_seq"))
    if not evaluations["version"].last():
        return {}
    last = evaluations.row(-1, named=True)
    return last | {"metrics": orjson.loads(last["metrics"] or "{}")}
