"""The screens of `flame hardware`."""

import os
import platform
import sys
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, Any

from rich.text import Text

from flame.cli import consoles
from flame.config.experiments import load
from flame.config.fleet.device_files import read_group, shipped_names, write_device
from flame.config.layers import Patch
from flame.cumulative_costs import BYTES, FLOPS, JOULES, SECONDS, Scale
from flame.errors import ConfigError
from flame.hardware.counts import OPERATION_KINDS, WITH_FLOPS
from flame.hardware.device import GIGA, DeviceModel
from flame.launch.preflight.run_flags import names
from flame.system.cores_and_memory import available_memory, usable_cores

if TYPE_CHECKING:
    from flame.hardware.price_fit import TimedStep

PRICE_TITLES = (
    "device",
    "computing",
    "transfer",
    "memory",
    "energy",
    "down",
    "up",
    "work",
)


def show_prices(
    run_set: str, hardware: str | None, only: str | None, sets: list[str], experiments: Path | None
) -> None:
    from flame.launch.job_prices import price_work

    patches = [*map(Patch.parse, sets)]
    if hardware is not None:
        patches.append(Patch(("hardware",), names(hardware), f"--hardware {hardware}"))
    resolved = load(experiments).resolve(
        run_set, only=names(only), seeds=[1], patches=patches, tuned={}
    )
    blocks: dict[tuple[tuple[str, ...], ...], list[str]] = {}
    notes, samples = dict[str, list[str]](), set[int]()
    for condition in (each.condition for each in resolved):
        with consoles.err().status(f"counting the work of {condition.baseline}", spinner="dots"):
            rows, its_notes = price_work(condition)
        block = tuple(map(_price_cells, rows.to_dicts()))
        blocks.setdefault(block, []).append(condition.baseline)
        samples |= {*rows["samples"]}
        for note in its_notes:
            notes.setdefault(note, []).append(condition.baseline)
    out, titles = consoles.out(), PRICE_TITLES
    for block, baselines in blocks.items():
        out.print(", ".join(baselines), style="cyan")
        out.print(consoles.table(out, titles, block, ("work", "down", "up"), titles[1:]))
    held = " or ".join(map(str, sorted(samples)))
    out.print(f"One update of the median client, which has {held} samples.")
    for note, baselines in notes.items():
        whose = "" if len(baselines) == len(resolved) else f"{', '.join(baselines)}: "
        out.print(Text(f"note: {whose}{note}", "yellow"))


def _price_cells(row: Mapping[str, Any]) -> tuple[str, ...]:
    memory = in_units(row["peak_bytes"], BYTES)
    return (
        row["device"],
        in_units(row["seconds"], ((1e-3, "ms"), *SECONDS)),
        in_units(row["transfer_s"], SECONDS),
        memory if row["fits"] else f"too large: {memory}",
        in_units(row["joules"], JOULES),
        in_units(row["down_bytes"], BYTES),
        in_units(row["up_bytes"], BYTES),
        in_units(row["flops"], FLOPS),
    )


def in_units(value: float | None, scales: Sequence[Scale]) -> str:
    if value is None:
        return "-"
    size, unit = next((scale for scale in reversed(scales) if value >= scale[0]), scales[0])
    amount = value / size
    return f"{amount:,.0f} {unit}" if amount >= 100 else f"{amount:.3g} {unit}"


def list_devices() -> None:
    rows = []
    for name in shipped_names():
        group = read_group(name)
        memory = _range([device.memory_gb or 0.0 for device in group])
        speeds = [round(1 / each.seconds_for_one["product.flops"] / GIGA) for each in group]
        rows.append([name, str(len(group)), f"{memory} GB", _range(speeds)])
    out, titles = consoles.out(), ("name", "devices", "memory for training", "GFLOP/s")
    out.print(consoles.table(out, titles, rows, (), titles[1:]))
    out.print("`flame hardware show NAME` says what was measured, and what is assumed.")


def _range(values: Sequence[float]) -> str:
    low, high = min(values), max(values)
    return f"{low:g}" if low == high else f"{low:g} to {high:g}"


def show_device(name: str) -> None:
    group, out = read_group(name), consoles.out()
    titles = ("device", "share", "speed", "memory", "watts: computing, sending, receiving, waiting")
    total = sum(device.share for device in group)
    rows: list[list[str | Text]] = [
        [
            Text(device.name),
            f"{device.share / total:.0%}",
            f"{device.speed:g}",
            "no limit" if device.memory_gb is None else f"{device.memory_gb:g} GB",
            ", ".join(f"{watts:g}" for _, watts in device.watts) if device.watts else "unknown",
        ]
        for device in group
    ]
    out.print(consoles.table(out, titles, rows, (), titles[1:4]), "")
    for link in dict.fromkeys(device.link for device in group if device.link):
        rates = f"{link.down_mbit:g} Mbit/s down, {link.up_mbit:g} Mbit/s up"
        out.print(f"Without `network`: {rates}, and {link.seconds:g} s each way.\n")
    _show_rates(group[0])
    for key, source in group[0].sources.items():
        out.print(Text.assemble((f"{key}: ", "bold"), source))


def _show_rates(device: DeviceModel) -> None:
    assumed = device.fit.assumed if device.fit else ()

    def cell(kind: str, unit: str, key: str) -> str:
        if unit == "flops" and kind not in WITH_FLOPS:
            return ""
        return f"{device.rate(f'{kind}.{unit}') or 0:g}{'*' if f'{kind}.{key}' in assumed else ' '}"

    columns = (("flops", "gflop_s"), ("bytes", "gb_s"), ("calls", "call_us"))
    rows = [[kind, *(cell(kind, *column) for column in columns)] for kind in OPERATION_KINDS]
    out, titles = consoles.out(), ("operation", "GFLOP/s", "GB/s", "microseconds a call")
    out.print(consoles.table(out, titles, rows, (), titles[1:]))
    out.print("* is assumed: no measured step depended on it.\n" if assumed else "")


def measure_this_machine(
    file: Path, threads: int | None, memory_gb: float | None, *, force: bool
) -> None:
    _check_writable(file, force=force)
    from flame.counting.benchmark import time_benchmark
    from flame.runtime.compute.host import processor

    threads, free_gb = threads or usable_cores(), round(available_memory() / GIGA, 1)
    steps = time_benchmark(threads)
    sources = {
        "prices": f"measured with torch {version('torch')} and {threads} of {usable_cores()}"
        f" threads on {processor('cpu')} ({platform.machine()})",
        "memory_gb": "given" if memory_gb else "what was free when the prices were measured",
    }
    _fit_and_write(steps, file, memory_gb or free_gb, sources)


def fit_to_published(steps: Path, file: Path, memory_gb: float | None, *, force: bool) -> None:
    _check_writable(file, force=force)
    from flame.counting.published_times import read_published

    sys.path.append(os.getcwd())  # models may be in a module of this folder
    source, timed = read_published(steps)
    _fit_and_write(timed, file, memory_gb, {"prices": f"fitted to {source}"})


def _check_writable(file: Path, *, force: bool) -> None:
    """Fail before minutes of work, and not after them."""
    if file.exists() and not force:
        raise ConfigError(f"`{file}` exists", "give another name, or `--force` to replace it")
    if file.is_dir() or not os.access(file.parent, os.W_OK):
        raise ConfigError(f"`{file}` can't be written", "name a file in a folder that is yours")


def _fit_and_write(
    steps: Sequence["TimedStep"], file: Path, memory_gb: float | None, sources: dict[str, str]
) -> None:
    from flame.hardware.price_fit import factor_off, fit_device, off_when_left_out

    device = fit_device(file.stem, steps)
    write_device(device.model_copy(update={"memory_gb": memory_gb, "sources": sources}), file)
    _show_rates(device)
    out, own = consoles.out(), [factor_off(device, step) for step in steps]
    out.print(f"The {len(steps)} steps are off by {_factors(own)}.")
    if left_out := off_when_left_out(steps):
        out.print(f"With each family left out of the fit in turn, by {_factors(left_out)}.")
    out.print(f"Wrote {file}. Add its `watts` and `link`, and use it as `hardware: [{file}]`.")


def _factors(factors: Sequence[float]) -> str:
    return f"a factor of {median(factors):.2f} in the median, and {max(factors):.2f} at worst"
