"""Tells how earlier releases read and timed devices and links, if their files are at hand."""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Any

import polars as pl

from flame.config.files.fluxtune_devices import has_section
from flame.config.fleet.faults import Direction
from flame.config.fleet.link_trace_format import (
    LATEST_START_S,
    TraceFormat,
    bandwidth_places,
    columns_of,
    has_no_bandwidth,
    names_rate,
)
from flame.config.fleet.link_traces import points_of
from flame.config.registry import CLIENT, DELAYS, TRACES, entries_of, numbers_first, read
from flame.core.link_trace import even_parts
from flame.core.time import seconds
from flame.data.name_order import by_numbers
from flame.data.text_files import read_once
from flame.errors import ConfigError
from flame.fleet.work_durations import traces_of_links
from flame.migrations.conditions import UpgradedCondition, release_of

FORMER_SKIP_S = 300.0
"""What was left out of any file of phones but the original's, unless `skip_s` was given."""


def may_be_cut(stored: Mapping[str, Any]) -> bool:
    """Whether a run's file of availability was read with the former default of `skip_s`."""
    with suppress(KeyError, TypeError, ValueError):  # whoever reads the condition reports that
        given = stored["condition"]["availability"]
        return bool(given["path"]) and given["skip_s"] is None and release_of(stored) < (0, 14)
    return False


def with_former_skip(upgraded: UpgradedCondition, stored: Mapping[str, Any]) -> UpgradedCondition:
    if may_be_cut(stored) and _has_phones(upgraded.plain["availability"]["path"]):
        upgraded.plain["availability"]["skip_s"] = FORMER_SKIP_S
    return upgraded


@read_once
def _has_phones(path: str) -> bool:
    """Without the file, a needless cut only keeps rows apart, and a lacking one would mix them."""
    with suppress(ConfigError):
        if Path(path).is_file():
            held = read(path, TRACES)
            entries = [] if has_section(held, "traces") else entries_of(held, path, TRACES).values()
            return any(isinstance(each, Mapping) and "active" not in each for each in entries)
    return not {".yaml", ".yml"} & {*Path(path.lower()).suffixes}


@read_once
def had_other_order(path: str) -> bool:
    """Keys went by their first number alone, and a list by place unless it had names like `t2`."""
    with suppress(ConfigError):
        if Path(path).is_file():
            held = read(path, DELAYS)
            keys = [*entries_of(held, path, DELAYS)]  # the original's files are refused here
            listed = held.get("clients", held) if isinstance(held, Mapping) else held
            if isinstance(listed, Mapping):
                keys.sort(key=numbers_first)
            elif CLIENT.fullmatch(keys[0]) and keys[0] in listed[0].values():
                return False
            return keys != by_numbers(sorted(keys, key=numbers_first))
    return False


@read_once
def names_owners_otherwise(path: str) -> bool:
    """Whether the keys are names such as `client_10`, which as owners came before `client_2`."""
    with suppress(ConfigError):
        if Path(path).is_file():
            keys = sorted(entries_of(read(path, DELAYS), path, DELAYS))
            are_names = not any(key.isdecimal() or CLIENT.fullmatch(key) for key in keys)
            return are_names and keys != by_numbers(keys)
    return False


@read_once
def had_other_rates(file: Path) -> bool:
    """The first two columns were seconds and Mbit/s, and each comma in a number was a point."""
    with suppress(ConfigError, ValueError):
        if file.is_file() and (table := points_of(file)).width > 1:
            if columns_of(table, TraceFormat(), "") != ((0, 1), 1, 1):
                return True
            then = [[float(cell.replace(",", ".")) for cell in row[:2]] for _, row in table.rows()]
            return then != [*map(list, zip(*table.read(0, 1)[1], strict=True))]
    return False


@read_once
def had_other_columns(file: Path, went_by_titles: bool) -> bool:
    """The rate was the only title with `rate` or `speed`, and a clock without a unit was in
    seconds. Only these two columns decided on the decimal sign.

    went_by_titles: False for releases up to 0.13, which took the second column.
    """
    with suppress(ConfigError):
        if file.is_file() and (table := points_of(file)).width > 1:
            rate = table.place(names_rate) if went_by_titles else None
            rate = (table.width - 1 if went_by_titles else 1) if rate is None else rate
            meant = bandwidth_places(table) or [rate]
            if has_no_bandwidth(table, rate) or rate not in meant:
                return True
            places, unit_s, _ = columns_of(table, TraceFormat(rate=rate + 1), "")
            then = table.read(*places)[1]
            if (then[0][0] or 0) * unit_s > LATEST_START_S:
                return True
            return table.read(*places, decimal=table.decimal_sign(places))[1] != then
    return False


def had_crowded_parts(run: Any, way: Direction) -> bool:
    """Whether a transfer is now booked in parts, and the clients' links were ever fast enough to
    fill that of the server. Raises ConfigError.
    """
    condition, network = run.condition, run.condition.network
    traces = traces_of_links(network)[way]
    if all(trace.is_even for trace in traces):
        return False
    if not (transfers := _transfers(run, way)):
        return True  # it can't be told
    numbers = {node: number for number, node in enumerate(condition.nodes)}
    share = network.server_mbits[way] / min(condition.concurrency, condition.clients)
    is_cut = is_crowded = False
    for node, start, size in transfers:
        trace = traces[numbers[node] % len(traces)]
        duration = partial(trace.duration, start + numbers[node] * seconds(network.trace_offset_s))
        ends = [0, *accumulate(even_parts(duration, size, trace.least_part))]
        is_cut |= len(ends) > 2
        is_crowded |= any(
            8_000 * (late - early) > share * (duration(late) - duration(early))
            for early, late in pairwise(ends)
        )
        if is_cut and is_crowded:
            return True
    return False


def _transfers(run: Any, way: Direction) -> list[tuple[str, int, int]]:
    """Return the client, start and bytes of each. Only the level `full` has these records."""
    frame, phase = run.telemetry.frame, "receiving" if way == "down" else "sending"
    jobs = pl.concat(frame(kind, "id", "trainer", "spans") for kind in ("dispatch", "settled"))
    sent = frame("comm", "id", "direction", "timed_bytes").filter(direction=way).drop_nulls()
    sizes = dict(sent.select("id", "timed_bytes").rows())
    usual = max(sizes.values(), default=0)  # an upload that has never arrived has no record
    return [
        (node, span["begin_ns"], sizes.get(job, usual))
        for job, node, spans in jobs.drop_nulls().rows()
        for span in spans
        if usual and span["phase"] == phase
    ]
