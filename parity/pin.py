"""A pin: the result of a run as a small text file, which users commit beside their tests.

The file is YAML, with one line for each cycle and one for the end, so that a changed result is a
readable diff. It has no digest, because another processor changes the last bits. A value that the
run hasn't recorded is left out. `parity.explainer.pin_difference` holds a run against these lines.
"""

import sys
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import orjson
import polars as pl
import yaml

from flame.config.files.yaml_files import read_file
from flame.core.time import SECOND
from flame.errors import ConfigError
from flame.store.rundir import MOVED
from flame.system.durable_files import write_durably
from flame.telemetry.checksums import intact
from parity.run_pair import Run

PinLine = dict[str, Any]

RENEW = "`pytest --parity-pin`"
HEAD = f"# A pinned result of flame, with a line for each cycle. {RENEW} renews it.\n"
OF_JOBS = {"due": "due_ns", "scores": "score"}
OF_CLIENTS = {
    "staleness": "staleness",
    "losses": "loss",
    "utilities": "utility",
    "norms": "delta_norm",
    "held_out": "held_out",
    "weights": "rate",
}
"""Columns with a value for each client in `sent` or in `clients`, and their fields in records."""
OF_THE_CLOSE = (
    "variance",
    "reason",
    "grad_norm",
    "step_norm",
    "model_norm",
    "epsilon",
    "flops",
    "joules",
)
TIMES = ("due", "time")
COLUMNS = (
    *("cycle", "sent", "scores", "due", "down_bytes", "rejected", "clients", *OF_CLIENTS),
    *("passes", "up_bytes", "time", *OF_THE_CLOSE, "loss", "score", "end", "moved"),
)
"""In causal order: of several that differ, the first is reported."""
DIGITS = 6


def lines_of(run: Run) -> list[PinLine]:
    """Return the lines of a run, with all digits."""
    jobs = _jobs(run)
    sent = defaultdict[int, list[PinLine]](list)
    for job in jobs.values():
        sent[job["cycle"]].append(job)
    refused = run.frame("accepted", "cycle", "trainer", "accepted").filter(~pl.col("accepted"))
    rejected = dict(refused.group_by("cycle").agg("trainer").iter_rows())
    evaluations = run.frame("agg_eval", "version", "loss", "score").rows_by_key(
        "version", named=True, unique=True
    )
    lines = []
    for close in run.rounds.iter_rows(named=True):
        cycle, version = close["cycle"], close["model_version"] + 1
        cohort = [jobs.get(member["id"], {}) | member for member in close["cohort"]]
        line = {
            "cycle": cycle,
            "sent": [job["trainer"] for job in sent[cycle]],
            "scores": [job.get("score") for job in sent[cycle]],
            "due": [job["due_ns"] / SECOND for job in sent[cycle]],
            "down_bytes": _total(sent[cycle], "down_bytes"),
            "rejected": rejected.get(cycle),
            "clients": [job["trainer"] for job in cohort],
            **{name: [job.get(field) for job in cohort] for name, field in OF_CLIENTS.items()},
            "passes": _total(cohort, "passes"),
            "up_bytes": _total(cohort, "up_bytes"),
            "time": close["stamp_ns"] / SECOND,
            **{name: close[name] for name in OF_THE_CLOSE},
            **(evaluations.get(version, {}) if close["committed"] else {}),
        }
        lines.append({name: value for name, value in line.items() if _is_recorded(value)})
    return [*lines, _last_line(run)]


def _jobs(run: Run) -> dict[int, PinLine]:
    """Return what server and client have recorded of each job, by its id."""
    sizes = run.frame("comm", "id", "direction", "payload", "message_bytes")
    sizes = sizes.filter(pl.col("payload") != "resend")
    parts = [
        run.frame("accepted", "id", "loss", "utility"),
        run.frame("trainer_round", "id", "passes", "delta_norm", "held_out"),
        sizes.filter(direction="down").select("id", down_bytes="message_bytes"),
        sizes.filter(direction="up").select("id", up_bytes="message_bytes"),
    ]
    jobs = run.frame("dispatch", "id", "cycle", "trainer", "due_ns").unique("id", keep="first")
    for part in parts:
        jobs = jobs.join(part.unique("id", keep="first"), on="id", how="left")
    chosen = run.frame("selection", "cycle", "scores").drop_nulls().iter_rows()
    scores = {(cycle, one["trainer"]): one["score"] for cycle, some in chosen for one in some}
    return {
        job["id"]: job | {"score": scores.get((job["cycle"], job["trainer"]))}
        for job in jobs.sort("id").iter_rows(named=True)
    }


def _total(jobs: Sequence[PinLine], field: str) -> int | None:
    values = [job[field] for job in jobs if job.get(field) is not None]
    return sum(values) if values else None


def _is_recorded(value: Any) -> bool:
    values = value if isinstance(value, list) else [value]
    return any(each is not None for each in values)


def _last_line(run: Run) -> PinLine:
    """`moved` is the distance of the last model from the first one."""
    line: PinLine = {"end": run.verdict.verdict if run.verdict else "no verdict"}
    for file in intact(run.dir.path, MOVED):
        line["moved"] = orjson.loads(file.read_bytes())["moved"]
    return line


def write_pin(path: Path, lines: Sequence[PinLine]) -> None:
    """Write the lines, with as many digits as a comparison needs."""
    short = ({name: shortened(name, value) for name, value in line.items()} for line in lines)
    texts = (
        yaml.safe_dump(line, default_flow_style=True, sort_keys=False, width=sys.maxsize >> 32)
        for line in short
    )
    write_durably(path, (HEAD + "".join(f"- {text}" for text in texts)).encode())


def shortened(name: str, value: Any) -> Any:
    """Return the value or the list of a column with the digits that a pin keeps."""
    if isinstance(value, list):
        return [shortened(name, each) for each in value]
    if not isinstance(value, float):
        return value
    short = round(value, DIGITS) if name in TIMES else float(f"{value:.{DIGITS}g}")
    return int(short) if short.is_integer() and abs(short) < 10**DIGITS else short


def read_pin(path: Path) -> list[PinLine]:
    """Read the lines of a pin. Raises ConfigError if the file is none."""
    remedy = f"restore it from your version control, or write it again with {RENEW}"
    try:
        lines = read_file(path)
    except ConfigError as error:
        raise ConfigError(error.what, remedy) from None
    if not (isinstance(lines, list) and lines and all(isinstance(each, dict) for each in lines)):
        raise ConfigError(f"`{path}` is neither a run nor a pin", remedy)
    if [line.get("cycle") for line in lines] != [*range(len(lines) - 1), None]:
        raise ConfigError(f"`{path}` lacks a line, or has one twice", remedy)
    if unknown := sorted({name for line in lines for name in line}.difference(COLUMNS)):
        raise ConfigError(f"`{path}` has the unknown column `{unknown[0]}`", remedy)
    return lines
