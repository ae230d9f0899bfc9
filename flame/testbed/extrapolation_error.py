"""Says where a forecast leaves what a calibration has measured, and how far it may then be off.

Each gap gives factors by which computing or transfers could take less or more time than the testbed
says. They are judgements, not confidence intervals: where the runs showed how time changes, that
law is doubted a little, and where they didn't, the opposite of what flame assumes is allowed for.
The forecast simulates the quickest and the slowest such testbed too, which widens its range by as
much as the gaps matter to that run.

Every range is 3 % wider than its simulations unless `stop.runtime_s` ends the run, and a gap adds 3
% more. An edit of a fitted rate or time is a gap too, but not one of `work.spread`,
`work.trainers`, `work.unit` or `work.tokens`.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import prod
from statistics import fmean
from typing import Any, NamedTuple

import polars as pl
from pydantic import ValidationError

from flame.config.free_runs import INSTANT_S
from flame.config.registry import CLIENT
from flame.config.testbed import Measured, Span, Testbed, Work
from flame.errors import ConfigError
from flame.store.rundir import RunDir
from flame.testbed.job_timeline import sizes_of
from flame.testbed.parameter_fit import VARIES

NEAR = 1.1
"""A value within this factor of the measured ones counts as measured."""
NEAR_WORK = 2.0
"""The same for the work of a job, once its fixed part is known: time is linear in it."""
DOUBT = 0.1
"""Beyond the measured values, a fitted law may be off by this power of the distance."""
SMALL_BYTES = 10_000
"""Smaller messages show little of a line's rate."""
WATCHED = {
    "server": (
        "down_mbit",
        "up_mbit",
        "update_s",
        "commit_s",
        "upkeep_s",
        "eval_s",
        "message_s",
        "down_unevenness",
        "up_unevenness",
    ),
    "work": ("setup", "per_step", "growth", "parameters"),
    "slow_start": ("first_bytes", "down_idle", "up_idle"),
    "worker": (
        "down_mbit",
        "up_mbit",
        "delay_s",
        "unit_s",
        "down_weight",
        "up_weight",
        "down_stall_s",
        "up_stall_s",
    ),
}
"""The values in `Measured.fitted`. Files have them in this order, so only append."""


class Demand(NamedTuple):
    """What one run asks of a testbed. The fields are those of `Measured`."""

    batch_size: int | None
    parameters: int
    units: float
    down_bytes: int
    up_bytes: int
    busy_workers: int


@dataclass(frozen=True)
class CoverageGap:
    """computing, transfers: factors on their time that the measured runs don't rule out."""

    note: str
    computing: tuple[float, ...] = ()
    transfers: tuple[float, ...] = ()


def demand_of(run: RunDir, work: Work, workers: int) -> Demand:
    """run: a real or simulated one, with full telemetry."""
    condition, (samples, parameters) = run.runnable, sizes_of(run)
    setting = getattr(condition.method, "batch_size", None)
    batch_size = max(1, min(setting, max(samples.values()))) if isinstance(setting, int) else None
    units = fmean(work.units(condition, size, INSTANT_S) for size in samples.values())
    messages = run.telemetry.frame("comm").group_by("direction").agg(pl.max("message_bytes"))
    largest = dict(messages.iter_rows())
    # Gaps are ratios of these values, so none of them may be 0.
    return Demand(
        batch_size=batch_size,
        parameters=parameters,
        units=max(units, 1e-9),
        down_bytes=largest.get("down") or 1,
        up_bytes=largest.get("up") or 1,
        busy_workers=min(workers, condition.start.concurrency, condition.clients),
    )


def with_coverage(testbed: Testbed, runs: Sequence[RunDir]) -> Testbed:
    """Return a fitted testbed with what its runs have covered."""
    demands = [demand_of(run, testbed.work, len(testbed.workers)) for run in runs]
    spans: dict[str, Any] = {}
    for name in ("batch_size", "parameters", "units", "down_bytes", "up_bytes"):
        if values := [getattr(demand, name) for demand in demands if getattr(demand, name)]:
            spans[name] = min(values), max(values)
    busy = max(demand.busy_workers for demand in demands)
    measured = Measured(**spans, busy_workers=busy, fitted=_watched_values(testbed))
    return testbed.model_copy(update={"measured": measured})


def varies(span: Span | None) -> bool:
    return span is not None and span[1] > VARIES * span[0]


# ---- gaps


def find_gaps(testbed: Testbed, demand: Demand) -> list[CoverageGap]:
    """Return none for a testbed without `measured`, except that of an unknown growth."""
    work, measured = testbed.work, testbed.measured
    if measured is not None:
        return [
            *_computing_gaps(work, measured, demand),
            *_transfer_gaps(testbed, measured, demand),
        ]
    if work.growth is not None or work.parameters in (None, demand.parameters):
        return []
    return [
        CoverageGap(
            f"the testbed was measured with {work.parameters} parameters, not {demand.parameters}:"
            " transfers follow the size, but computing doesn't; calibrate with two sizes to fit"
            " that too"
        )
    ]


def _computing_gaps(work: Work, measured: Measured, demand: Demand) -> Iterator[CoverageGap]:
    span, size = measured.batch_size, demand.batch_size
    if span is not None and size is not None and (ratio := _beyond(span, size)):
        note = f"the batch size is {size}, but the testbed was measured with {shown(span)}"
        if work.unit == "step":
            remedy = "calibrate with this batch size"
            yield CoverageGap(f"{note}, and a step is taken to last as long; {remedy}", (ratio,))
        elif varies(span):
            yield CoverageGap(f"{note}, so the time of a step is extrapolated", _either_way(ratio))
        else:
            remedy = "calibrate with two batch sizes to fit the cost of a step"
            yield CoverageGap(
                f"{note}, so time is taken to follow the samples; {remedy}", (1 / ratio,)
            )

    if ratio := _beyond(measured.parameters, demand.parameters):
        note = (
            f"the model has {demand.parameters} parameters, but the testbed was measured with"
            f" {shown(measured.parameters)}"
        )
        if work.growth is not None:
            yield CoverageGap(f"{note}, so computing is extrapolated", _either_way(ratio))
        else:
            remedy = "calibrate with two sizes to fit that too"
            yield CoverageGap(
                f"{note}: transfers follow the size, computing doesn't; {remedy}", (ratio,)
            )

    knows_setup = varies(measured.units)
    if ratio := _beyond(measured.units, demand.units, NEAR_WORK if knows_setup else VARIES):
        note = f"a job has {ratio:.2g} times the work of the nearest measured run"
        if knows_setup:
            yield CoverageGap(f"{note}, so its time is extrapolated", _either_way(ratio))
        else:
            remedy = "calibrate with two amounts of work to fit the fixed cost of a job"
            yield CoverageGap(f"{note}; {remedy}", (ratio**-0.5,))


def _transfer_gaps(testbed: Testbed, measured: Measured, demand: Demand) -> Iterator[CoverageGap]:
    notes: list[str] = []
    factors: list[float] = []
    for direction in ("down", "up"):
        span = getattr(measured, f"{direction}_bytes")
        nbytes = getattr(demand, f"{direction}_bytes")
        if max(span[1], nbytes) > SMALL_BYTES and (ratio := _beyond(span, nbytes)):
            sizes = f"{nbytes / 1e3:.0f} kB (measured: {shown(span, 1e3)})"
            notes.append(f"{direction}loads have {sizes}")
            # Small messages mostly show a fixed time, so larger ones may take hardly longer.
            factors.extend(_either_way(ratio) if span[1] > SMALL_BYTES else (1 / ratio,))
    if notes:
        note = f"{' and '.join(notes)}, so their times are extrapolated"
        yield CoverageGap(note, transfers=(min(factors), max(factors)))

    is_unlimited = None in (testbed.server.down_mbit, testbed.server.up_mbit)
    if is_unlimited and demand.busy_workers > measured.busy_workers:
        yield CoverageGap(
            f"{demand.busy_workers} workers are busy at once, but at most {measured.busy_workers}"
            " were measured, and never filled the server's link; calibrate with this concurrency",
            transfers=(demand.busy_workers / measured.busy_workers,),
        )


def _beyond(span: Span, value: float, near: float = NEAR) -> float | None:
    """Return a value as a multiple of the nearest measured one; None if it is near that."""
    ratio = value / min(max(value, span[0]), span[1])
    return None if 1 / near <= ratio <= near else ratio


def _either_way(ratio: float) -> tuple[float, float]:
    return ratio**DOUBT, ratio**-DOUBT


def shown(span: Span, unit: float = 1.0) -> str:
    return " to ".join(dict.fromkeys(f"{value / unit:.0f}" for value in span))


def extremes(testbed: Testbed, gaps: Sequence[CoverageGap]) -> list[Testbed]:
    """Return the quickest and the slowest testbed that the gaps allow, if they differ from it."""
    found = []
    for choose in (min, max):
        computing = prod(choose([1.0, *gap.computing]) for gap in gaps)
        transfers = prod(choose([1.0, *gap.transfers]) for gap in gaps)
        if (computing, transfers) != (1.0, 1.0):
            found.append(_slowed(testbed, computing, transfers))
    return found


def _slowed(testbed: Testbed, computing: float, transfers: float) -> Testbed:
    """Return the testbed with its times multiplied, as far as the limits of its values allow."""
    values = testbed.model_dump()
    for host in (values["server"], *values["workers"].values()):
        for rate in ("down_mbit", "up_mbit"):
            if host[rate] is not None:
                host[rate] = min(max(host[rate] / transfers, 1e-6), 1e9)
    for host in values["workers"].values():
        host["unit_s"] = min(host["unit_s"] * computing, 1e9)
        host["delay_s"] = min(host["delay_s"] * transfers, 1e9)
    return Testbed.model_validate(values)


# ---- a file that was edited


def idle_values(work: Work, nodes: Sequence[str]) -> Iterator[str]:
    """Yield a note for each value that has no effect. Earlier releases accepted such files."""
    for name in work.trainers:
        numbered = CLIENT.fullmatch(name)
        is_of_larger_run = numbered is not None and int(numbered[1]) >= len(nodes)
        if name not in nodes and not is_of_larger_run:
            yield (
                f"`{name}` of `work.trainers` has no effect, since this run's clients are named"
                f" {nodes[0]} to {nodes[-1]}"
            )
            break
    if work.growth and work.parameters is None:
        yield "`work.growth` has no effect; add `work.parameters`, the size at which `unit_s` holds"


def _parts(values: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, Any], Sequence[str]]]:
    """Yield the name, the values and the watched fields of each part of a dumped testbed."""
    for name in ("server", "work", "slow_start"):
        if values[name] is not None:
            yield name, values[name], WATCHED[name]
    for name, worker in values["workers"].items():
        yield name, worker, WATCHED["worker"]


def _watched_values(testbed: Testbed) -> dict[str, tuple[float | None, ...]]:
    parts = _parts(testbed.model_dump())
    return {name: tuple(part[field] for field in fields) for name, part, fields in parts}


def edits(testbed: Testbed) -> list[str]:
    """Return the names of the values and hosts that aren't as they were fitted."""
    if testbed.measured is None:
        return []
    fitted, parts = testbed.measured.fitted, list(_parts(testbed.model_dump()))
    changed = [
        f"{name}.{field}"
        for name, part, fields in parts
        for field, value in zip(fields, fitted.get(name, ()), strict=False)
        if part[field] != value
    ]
    added_or_removed = fitted.keys() ^ {name for name, _, _ in parts}
    return changed + sorted(added_or_removed)


def unedited(testbed: Testbed) -> Testbed:
    """Return the testbed with the fitted values on the hosts that it has. Raises ConfigError."""
    values = testbed.model_dump()
    fitted = values["measured"]["fitted"]
    values["slow_start"] = {} if "slow_start" in fitted else None
    for name, part, fields in _parts(values):
        part.update(zip(fields, fitted.get(name, ()), strict=False))
    try:
        return Testbed.model_validate(values)
    except ValidationError:
        raise ConfigError(
            "`testbed.measured.fitted` has values that no calibration gives",
            "create the file again with `flame calibrate`, and edit only the hosts",
        ) from None
