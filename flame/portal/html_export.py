"""`flame portal save`: runs as one HTML file, which needs no server and no network.

Its size is bounded. In a long run one point stands for several cycles. The clients' rows are
thinned until they fit.

The aim is 2 MB, but no client or run is left out for that.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import orjson

from flame.errors import TelemetryError
from flame.portal.derived_records import ROOT, SUMMED, Record
from flame.portal.downsampling import SERIES, thinned
from flame.portal.node_records import MOST_POINTS, History
from flame.portal.opened_runs import OpenedRuns, ReadRuns
from flame.portal.page import Theme, render
from flame.portal.run_list import listing
from flame.portal.tables import ComparedRuns
from flame.store.redaction import for_others
from flame.store.rundir import RunDir
from flame.system.warning import warn_user
from flame.telemetry.metric_tree import Metrics

MOST_BYTES = 1_600_000
"""Of data; the page itself has about 0.15 MB."""
MOST_LAPS, MOST_EVENTS = 200, 300
MOST_COSTS, FEWEST_TARGETS = 500, 3
"""Targets times runs over all tables, unless that leaves a table fewer targets than the second."""
GROUP_POINTS = 128
"""The rows of a group of clients are thinned no further."""
SHOWN_BEFORE = 5
"""Cycles before the parting of two runs that the timeline shows."""
PLACES = ("cycle", "version", "round", "vt", "wall", "merged", *SUMMED)
"""What is stored of a row besides its metrics."""


@for_others()
def save(
    file: Path,
    runs: Sequence[RunDir],
    parity: Mapping[str, Any] | None,
    verdict_of: Callable[[Path], str],
    theme: Theme = "auto",
) -> None:
    """Write runs as one file. Missing folders are made.

    parity: the comparisons, as `parity.reports.ladder_card` returns them; None if there are none.
    verdict_of: that of `flame status`.

    Raises TelemetryError if no run can be read, and OSError if the file can't be written.
    """
    reading = OpenedRuns(verdict_of, are_named=False).read(run.path for run in runs)
    if not reading.runs:
        raise TelemetryError("; ".join(reading.unreadable.values()))
    for note in reading.notes:
        warn_user(note)
    histories = [History(run).load() for run in runs if run.path not in reading.unreadable]
    rest = len(orjson.dumps(parity))
    share = max(100_000, (MOST_BYTES - rest) // max(1, len(histories)))
    partings = {
        run: pair["story"]["cycle"]
        for pair in (parity or {"pairs": []})["pairs"]
        if pair["story"]
        for run in pair["runs"]
    }
    packed = [
        pack(history, share, partings.get(history.run.label), verdict_of(history.run.path))
        for history in histories
    ]
    listed = listing(reading)
    tables = _tables(OpenedRuns(verdict_of, are_named=True), reading, listed)
    data = {"runs": packed, "parity": parity, "list": listed} | tables
    title = ", ".join(dict.fromkeys(history.condition.name for history in histories))
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(render(f"{title} · flame", {"archive": data}, theme), encoding="utf-8")


def _tables(opened: OpenedRuns, reading: ReadRuns, listed: Record) -> Record:
    """Return the `tables` that a reader is likely to open, the smallest first, and each `single`.

    These are of a run, a pair, a seed, an arm, an experiment's results, all its runs, and all runs.
    """
    groups, singles = defaultdict[object, list[Path]](list), dict[str, Any]()
    reported = {
        name for each in listed["experiments"] for arm in each["arms"] for name in arm["runs"]
    }
    for run in reading.runs:
        parts = run.name, run.run_fp, run.seed, (run.arm, is_reported := run.name in reported)
        for key in enumerate((*parts, is_reported, None)):
            groups[run.run_set, key].append(run.path)
        groups[None].append(run.path)
    sets, tables = sorted(dict.fromkeys(map(tuple, groups.values())), key=len), []
    most = max(FEWEST_TARGETS, MOST_COSTS // sum(map(len, sets)))
    for paths in sets:
        comparison = ComparedRuns(opened.read(paths))
        table = comparison.table()
        singles |= (own := table.pop("single"))
        tables.append(table | {"runs": [*own], "targets": comparison.saved_targets(most)})
    return {"tables": tables, "single": singles}


def pack(
    history: History, most_bytes: int, parting: int | None = None, state: str = "GOING"
) -> Record:
    """Return a run with all its nodes as plain values of about `most_bytes` at most.

    parting: the cycle that the timeline must show, if it can't show all.
    state: as for `History.meta`.
    """
    inner = [ROOT, *history.children(ROOT)]
    clients = [child for path in inner[1:] for child in history.children(path)]
    first = None
    if parting is not None:
        before = (row for row in history.rows(ROOT) if row["cycle"] <= parting - SHOWN_BEFORE)
        first = max((row["vt"] for row in before), default=0.0)
    packed: Record = {
        "meta": history.meta(state),
        "nodes": {path: history.node(path) for path in inner},
        "events": _events(history.since(ROOT)),
        "lanes": history.lanes(ROOT, first, len(clients)),
        "rows": {ROOT: _node(history, ROOT, MOST_POINTS)},
    }
    room, points = most_bytes - len(orjson.dumps(packed)), MOST_POINTS
    while True:
        made = {path: _node(history, path, max(points, GROUP_POINTS)) for path in inner[1:]}
        made |= {path: _node(history, path, points) for path in clients}
        size = len(orjson.dumps(made))
        if size <= room or points == 1:
            packed["rows"] |= made
            return packed
        points = max(1, int(points * min(0.5, room / size)))


def _events(records: Sequence[Record]) -> list[Record]:
    """Return the last events and the last alerts."""
    events = [record for record in records if record["kind"] == "event"]
    alerts = [event for event in events if event["severity"] != "info"]
    chosen = {event["seq"]: event for event in alerts[-MOST_EVENTS:] + events[-MOST_EVENTS:]}
    return [chosen[seq] for seq in sorted(chosen)]


def _node(history: History, path: str, points: int) -> Record:
    """Return each series of one node by column, thinned to so many rows."""
    digits = 4 if path.count("/") > 1 else 6
    return {
        name: _table(thinned(rows, min(points, MOST_LAPS) if name == "laps" else points), digits)
        for name in SERIES
        if (rows := history.rows(path, name))
    }


def _table(rows: Sequence[Record], digits: int) -> Record:
    """Return columns. One with equal values is stored as a single value."""
    metrics: list[Metrics] = [row["metrics"] for row in rows]
    keys = dict.fromkeys(key for row in metrics for key in row)
    places = [name for name in PLACES if any(name in row for row in rows)]
    return {
        "n": len(rows),
        **{name: _short([row.get(name) for row in rows], 6) for name in places},
        "m": {
            key: _short([row[key][0] if key in row else None for row in metrics], digits)
            for key in keys
        },
    }


def _short(values: list[Any], digits: int) -> Any:
    if not any(value != values[0] for value in values):
        return values[0] if values else None
    form = f".{digits}g"
    return [float(format(value, form)) if type(value) is float else value for value in values]
