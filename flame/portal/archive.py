"""`flame portal save`: runs as one HTML file, which needs no server and no network.

Its size is bounded. In a long run one point stands for several cycles. If the trainers' rows don't
fit, only the newest ones are kept. The page says so.

The aim is 2 MB and 800 points, but no client, run or new best score is left out for that.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import orjson

from flame.portal.choices import choices_of
from flame.portal.code_notes import CodeNotes
from flame.portal.history import History, ranking
from flame.portal.page import Theme, render
from flame.portal.records import ROOT, Record
from flame.portal.targets import costs_to_targets
from flame.telemetry.metrics import Metrics, Total
from flame.telemetry.rundir import RunDir

MOST_BYTES = 1_600_000
"""Of data; the page itself has about 0.15 MB."""
ROW_BYTES = 25
"""The least size of a trainer's row."""
MOST_POINTS = 800
"""Rows of a node. In a longer run, one row stands for several cycles."""
MOST_LAPS, MOST_EVENTS = 200, 300
SHOWN_BEFORE = 5
"""Cycles before the parting of two runs that the timeline shows."""
TIMES = ("cycle", "version", "vt", "wall")
"""Of trainers only the cycle is stored: the rest is that of the root."""


def save(
    file: Path, runs: Sequence[RunDir], parity: Mapping[str, Any] | None, theme: Theme = "auto"
) -> None:
    """Write runs as one file. Missing folders are made.

    parity: the comparisons, as `parity.reports.ladder_card` returns them; None if there are none.

    Raises TelemetryError if a run can't be read, and OSError if the file can't be written.
    """
    histories = [History(run).load() for run in runs]
    rest = len(orjson.dumps(parity))
    share = max(100_000, (MOST_BYTES - rest) // max(1, len(histories)))
    partings = {
        run: pair["story"]["cycle"]
        for pair in (parity or {"pairs": []})["pairs"]
        if pair["story"]
        for run in pair["runs"]
    }
    packed = [pack(history, share, partings.get(history.run.label)) for history in histories]
    notes = CodeNotes().of_run_sets({run.label: run.path for run in runs})
    for run, each in zip(runs, packed, strict=True):
        each["meta"]["code_notes"] = notes.get(run.label, [])
    metas = {run.path: each["meta"] for run, each in zip(runs, packed, strict=True)}
    for meta, choice in zip(metas.values(), choices_of(metas), strict=True):
        meta.update(choice)
    data = {"runs": packed, "parity": parity}
    title = ", ".join(dict.fromkeys(history.condition.name for history in histories))
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(render(f"{title} · flame", {"archive": data}, theme), encoding="utf-8")


def pack(history: History, most_bytes: int, parting: int | None = None) -> Record:
    """Return a run with all its nodes as plain values of about `most_bytes` at most.

    parting: the cycle that the timeline must show, if it can't show all.
    """
    inner = [ROOT, *history.children(ROOT)]
    trainers = [child for path in inner[1:] for child in history.children(path)]
    closes = {row["cycle"]: row for row in history.rows(ROOT) if "cycle" in row}
    shown = closes.get(max(0, parting - SHOWN_BEFORE)) if parting is not None else None
    first = shown["vt"] if shown else None
    cycles = max(closes, default=0) + 1
    span = -(-cycles // MOST_POINTS)
    packed: Record = {
        "meta": history.meta() | ranking(history.run),
        "nodes": {path: history.node(path) for path in inner},
        "targets": costs_to_targets(history.run),
        "events": _events(history.since(ROOT)),
        "lanes": history.lanes(ROOT, first, len(trainers)),
        "rows": {path: _node(history, path, span) for path in inner},
    }
    room = most_bytes - len(orjson.dumps(packed))
    rows = sum(len(history.rows(path)) for path in trainers)
    kept = min(cycles, int(cycles * room * span / (rows * ROW_BYTES + 1)))
    while True:
        begin = cycles - max(1, kept)
        since = closes[begin]["seq"] if begin and begin in closes else 0
        made = {path: _node(history, path, span, since) for path in trainers}
        note = {"note": _note(span, begin)}
        size = len(orjson.dumps(made | note))
        if size <= room or kept <= 1:
            packed["rows"] |= made
            return packed | note
        kept = int(kept * min(0.9, room / size))


def _note(span: int, begin: int) -> str:
    """Say what was left out."""
    merged = f"a point stands for {span} cycles" if span > 1 else ""
    cut = f"trainers are shown from cycle {begin} on" if begin > 1 else ""
    said = ", and ".join(filter(None, (merged, cut)))
    return said and f"To keep this file small, {said}."


def _events(records: Sequence[Record]) -> list[Record]:
    """Return the last events and the last alerts."""
    events = [record for record in records if record["kind"] == "event"]
    alerts = [event for event in events if event["severity"] != "info"]
    chosen = {event["seq"]: event for event in alerts[-MOST_EVENTS:] + events[-MOST_EVENTS:]}
    return [chosen[seq] for seq in sorted(chosen)]


def _node(history: History, path: str, span: int, since: int = 0) -> Record:
    """Return the rows of one node by column, from record `since` on.

    span: how many cycles are one row, which is named by the last of them.
    """
    cycles: dict[int, Total] = defaultdict(Total)
    last: dict[int, Record] = {}
    laps: list[Record] = []
    for row in history.rows(path):
        if row["seq"] < since:
            continue
        if "cycle" in row:
            name = (row["cycle"] // span + 1) * span - 1
            cycles[name].add(row["metrics"])
            if row["cycle"] > last.get(name, {"cycle": -1})["cycle"]:  # an evaluation comes later
                last[name] = row
        else:
            laps.append(row)
    merged = [last[name] | {"cycle": name, "metrics": cycles[name].value()} for name in cycles]
    all_times = (*TIMES, *history.derivation.spent)
    times, digits = (("cycle",), 4) if path.count("/") > 1 else (all_times, 6)
    return {
        "cycles": _table(merged, times, digits),
        "laps": _table(laps[-MOST_LAPS:], ("round", "vt", "wall"), digits),
    }


def _table(rows: Sequence[Record], times: Sequence[str], digits: int) -> Record:
    """Return columns. One with equal values is stored as a single value."""
    metrics: list[Metrics] = [row["metrics"] for row in rows]
    keys = dict.fromkeys(key for row in metrics for key in row)
    return {
        "n": len(rows),
        **{name: _short([row.get(name) for row in rows], digits) for name in times},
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
