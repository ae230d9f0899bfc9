"""Writes the devices that come with flame, and says how far off each is for a family left out.

    pip install --no-deps timm torchvision
    python -m bench.references.hardware.shipped [AI_BENCHMARK.json]

The phones are written only if the file of their scores is given: that of the FLASH simulator
(github.com/PKU-Chengxu/FLASH).
"""

import csv
import json
import sys
from functools import cache
from importlib import import_module
from pathlib import Path
from statistics import median, quantiles
from types import ModuleType

import numpy as np
import yaml
from scipy.optimize import least_squares

from flame.config.fleet.device_files import SHIPPED, read_group, write_device
from flame.counting.published_times import PublishedStep, count_step, read_published
from flame.hardware.device import RATES, DeviceModel, OperationPrice, Watts, to_rate
from flame.hardware.price_fit import NOISE, TimedStep, coverage, fit_device, off_when_left_out

GPUS = ("a100", "titan_rtx", "rtx_3090", "jetson_xavier", "jetson_nano")
PEAK_GFLOP_S = {"a100": 19500.0, "titan_rtx": 16300.0}
"""In float32, from NVIDIA's data sheets. The other GPUs have a caveat on their precision."""
MEDIAN_OFF, WORST_OFF = 1.2, 1.6
STEPS = Path(__file__).with_name("raspberry_pi_5_steps.yaml")
PI_WATTS = Watts(computing=7.9, sending=3.75, receiving=3.75, waiting=3.25)
PI_SOURCES = {
    "memory_gb": "assumed: the 8 GB of the benchmark's board, less 0.5 GB for system and torch",
    "watts.computing": "measured by Jeff Geerling under Geekbench, as quoted in"
    " github.com/geerlingguy/sbc-reviews, issue 21, where the meter is said to read low",
    "watts.sending, watts.receiving": "measured by tim-moody while serving pages: 0.7 to 0.8 A at"
    " 5 V (github.com/iiab/iiab, issue 4050). That receiving takes the same is assumed",
    "watts.waiting": "measured there when idle: 0.65 A at 5 V",
}
ANCHOR = "Snapdragon 855"
SMALLEST_RAM_GB = (0.5, 1, 2, 3, 4, 6, 8)
"""Of each class of phones."""
TWO_SPEEDS_FROM = 40
"""A class of so many phones has a slow and a fast half."""


def fit_and_report(name, steps, fits):
    """Return the device of the first fit that predicts unseen families well, or of the last."""
    factors = [off_when_left_out(steps, fit) for fit in fits]
    is_good = [median(each) <= MEDIAN_OFF and max(each) <= WORST_OFF for each in factors]
    chosen = fits[is_good.index(True) if any(is_good) else -1]
    print(f"{name}: {len(steps)} steps of {len({step.family for step in steps})} families")
    for fit, each in zip(fits, factors, strict=True):
        off = f"{median(each):.2f} in the median, {max(each):.2f} at worst"
        print(f"  {fit.__name__}: {off}{' (shipped)' * (fit is chosen)}")
    return chosen(name, steps)


def write_pi():
    source, steps = read_published(STEPS)
    sources = {"prices": f"fitted to {source}; those under `fit.assumed` are assumed", **PI_SOURCES}
    known = {"memory_gb": 7.5, "watts": PI_WATTS, "sources": sources}
    device = fit_and_report("raspberry_pi_5", steps, [fit_device]).model_copy(update=known)
    write_device(device, SHIPPED / "raspberry_pi_5.yaml")


def fit_three_prices(name, steps):
    """Fit one price each for FLOPs, bytes and calls."""
    times = np.array([step.seconds for step in steps])
    totals = np.array([[total(step.counts, unit) for unit in RATES] for step in steps])
    # No part takes longer than its step. A price that the steps hardly depend on stays near this.
    guess = np.quantile(times[:, None] / totals, 0.1, axis=0) * (0.5, 0.5, 1)

    def errors(factors):
        return [*np.log(totals @ (guess * np.exp(factors)) / times) / NOISE, *factors]

    prices = guess * np.exp(least_squares(errors, np.zeros(3), loss="soft_l1").x)
    rates = {
        key: float(f"{to_rate(unit, price):.3g}")
        for (unit, key), price in zip(RATES.items(), prices, strict=True)
    }
    device = DeviceModel(name=name, prices={"all": rates})
    return device.model_copy(update={"fit": coverage(device, steps)})


def total(counts, unit):
    return sum(count for amount, count in counts.amounts.items() if amount.endswith(unit))


@cache
def counts_of(model, batch, size, is_timm, trains):
    step = PublishedStep(
        model="timm:create_model" if is_timm else f"torchvision.models:{model}",
        arguments={"model_name": model} if is_timm else {},
        input=(int(batch), 3, int(size), int(size)),
        trains=("*",) if trains else (),
        seconds=1,
    )
    return count_step(step, model)


def within_peak(prices, peak):
    """The steps were convolutions, which exceed the peak through TF32 or Winograd's method."""
    capped = dict(prices)
    for kind in ("product", "attention", "recurrent") if peak else ():
        capped[kind] = prices.get(kind, OperationPrice()).model_copy(update={"gflop_s": peak})
    return capped


def write_gpu(name):
    """Replace the prices in a device's file. Its memory, watts and sources are written by hand."""
    steps = []
    for row in csv.DictReader(STEPS.with_name("gpu_steps.csv").read_text().splitlines()):
        if row["device"] == name:
            shape = row["model"], row["batch"], row["size"]
            counts = counts_of(*shape, is_timm=name == "rtx_3090", trains="jetson" not in name)
            steps.append(TimedStep(row["model"], row["family"], counts, float(row["seconds"])))
    fitted, (old,) = fit_and_report(name, steps, (fit_three_prices, fit_device)), read_group(name)
    fit = fitted.fit.model_copy(update={"caveat": old.fit.caveat})
    prices = within_peak(fitted.prices, PEAK_GFLOP_S.get(name))
    device = old.model_copy(update={"prices": prices, "fit": fit})
    write_device(device, SHIPPED / f"{name}.yaml")


def phone_classes(phones):
    """Yield name, RAM, number and score of each class."""
    for ram, larger in zip(SMALLEST_RAM_GB, (*SMALLEST_RAM_GB[1:], 1000), strict=True):
        scores = [score for own, score in phones if ram <= own < larger]
        if len(scores) < TWO_SPEEDS_FROM:
            yield f"phone_{ram:g}gb", ram, len(scores), median(scores)
            continue
        slow, _, fast = quantiles(scores)
        yield f"phone_{ram:g}gb_slow", ram, len(scores) / 2, slow
        yield f"phone_{ram:g}gb_fast", ram, len(scores) / 2, fast


def write_phones(path):
    rows = json.loads(path.read_text())
    phones = [(float(row["RAM"].removesuffix("GB")), float(row["CPU_F_AI_Score"])) for row in rows]
    anchor = median(float(row["CPU_F_AI_Score"]) for row in rows if row["CPU"].strip() == ANCHOR)
    sources = {
        "prices": "assumed: those of `raspberry_pi_5`, so all kinds of operations scale alike",
        "share": f"the {len(rows)} phones of AI-Benchmark (ai-benchmark.com), of 2009 to 2019, as"
        " the FLASH simulator lists them, by their RAM. This is no market share",
        "speed": "the class's median float CPU score of AI-Benchmark, or its quartiles, over"
        f" {anchor:g}. That is the median of the {ANCHOR}, which is assumed to be as fast as the"
        " Raspberry Pi 5, since both have four large Cortex-A76 cores",
        "memory_gb": "assumed: half of the RAM",
        "watts.computing": "assumed",
        "watts.sending, watts.receiving": "assumed",
        "watts.waiting": "assumed",
    }
    watts = {"computing": 4.0, "sending": 1.5, "receiving": 1.0, "waiting": 0.3}
    for name, most_ram in (("phones", 1000), ("small_phones", 2)):
        devices = [
            {"name": own, "share": count, "speed": round(score / anchor, 3), "memory_gb": ram / 2}
            for own, ram, count, score in phone_classes(phones)
            if ram <= most_ram
        ]
        head = {"like": "raspberry_pi_5", "watts": watts, "devices": devices}
        text = yaml.safe_dump(head, sort_keys=False, default_flow_style=None, width=100)
        text += yaml.safe_dump({"sources": sources}, sort_keys=False, width=100)
        (SHIPPED / f"{name}.yaml").write_text(text)


if __name__ == "__main__":
    # Only torchvision's models are needed. Its kernels may be for another build of torch.
    sys.modules["torchvision._meta_registrations"] = ModuleType("unused")
    write_pi()
    import_module("timm.layers").set_fused_attn(False)  # torch 1.12 had no fused attention
    for gpu in GPUS:
        write_gpu(gpu)
    if len(sys.argv) > 1:
        write_phones(Path(sys.argv[1]))
