"""Writes the devices that come with flame, and says how well the Pi's times are predicted.

    pip install --no-deps timm
    python -m bench.references.hardware.shipped [AI_BENCHMARK.json]

The phones are written only if the file of their scores is given: that of the FLASH simulator
(github.com/PKU-Chengxu/FLASH).
"""

import json
import sys
from importlib.util import find_spec
from pathlib import Path
from statistics import median, quantiles
from unittest.mock import MagicMock

import yaml

from flame.config.fleet.hardware import SHIPPED, write_device
from flame.counting.published import read_published
from flame.hardware.device import Watts
from flame.hardware.fitting import fit_device, off_when_left_out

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


def stand_in_for_torchvision():
    """timm imports it for loading pictures, which isn't needed here."""
    if find_spec("torchvision") is not None:
        return
    parts = ".ops .ops.misc .transforms .transforms.functional .datasets .models"
    for part in ("", *parts.split(), ".models.feature_extraction"):
        sys.modules[f"torchvision{part}"] = MagicMock()
    sys.modules["torchvision.ops.misc"].FrozenBatchNorm2d = type("Frozen", (), {})
    transforms = sys.modules["torchvision.transforms"]
    transforms.ToTensor = transforms.Compose = object


def write_pi():
    stand_in_for_torchvision()
    source, steps = read_published(STEPS)
    sources = {"prices": f"fitted to {source}; those under `fit.assumed` are assumed", **PI_SOURCES}
    known = {"memory_gb": 7.5, "watts": PI_WATTS, "sources": sources}
    device = fit_device("raspberry_pi_5", steps).model_copy(update=known)
    write_device(device, SHIPPED / "raspberry_pi_5.yaml")
    factors = off_when_left_out(steps)
    print(f"each family left out: {median(factors):.2f} in the median, {max(factors):.2f} at worst")
    for family in dict.fromkeys(step.family for step in steps):
        own = [off for off, step in zip(factors, steps, strict=True) if step.family == family]
        print(f"  {family}: {median(own):.2f}, {max(own):.2f}")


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
    write_pi()
    if len(sys.argv) > 1:
        write_phones(Path(sys.argv[1]))
