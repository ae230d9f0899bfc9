"""Draws what one update of MiniLM costs on a Raspberry Pi 5, for four ways to tune it."""

import sys

import matplotlib.pyplot as plt
import polars as pl

import flame

SGD = {"type": "fedavg", "optimizer": "AdamW", "steps": 10, "batch_size": 16}
PROBES = {
    "type": "forward_gradient",
    "estimator": "central_difference",
    "perturb": {"type": "mean_of", "probes": 10},
    "batch_size": 16,
}
WAYS = {
    "all weights": ("all", SGD),
    "LoRA": ("lora", SGD),
    "only the head": ("head", SGD),
    "LoRA, no backpropagation": ("lora", PROBES),
}
BLUE, GREY = "#0072B2", "#B8C2CC"


def price(trainable: str, method: dict[str, object]) -> pl.DataFrame:
    condition = flame.Condition(
        task={"type": "text", "data": "r8", "tokens": 128, "trainable": trainable},
        method=method,
        hardware=["raspberry_pi_5"],
        network={"down_mbit": 50, "up_mbit": 10},
        stop={"rounds": 1},
    )
    return flame.price(condition)


def draw(prices: pl.DataFrame, file: str) -> None:
    figure, panels = plt.subplots(1, 3, sharey=True, figsize=(9, 2.2), layout="constrained")
    time, memory, energy = panels
    ways, computing, transfer = list(WAYS), prices["seconds"], prices["transfer_s"]
    time.barh(ways, computing, color=BLUE, label="computing")
    bars = time.barh(ways, transfer, left=computing, color=GREY, label="transfer")
    time.bar_label(bars, [f"{total:.0f} s" for total in computing + transfer], padding=3)
    time.legend(frameon=False, loc="center right", bbox_to_anchor=(1, 0.45))
    memory.bar_label(memory.barh(ways, prices["peak_bytes"] / 1e6, color=BLUE), fmt=" %.0f MB")
    energy.bar_label(energy.barh(ways, prices["joules"], color=BLUE), fmt=" %.0f J")
    for panel, title in zip(panels, ("time", "memory", "energy"), strict=True):
        panel.set_title(title, loc="left", fontweight="bold")
        panel.set_xticks([])
        panel.set_xlim(0, 1.2 * panel.get_xlim()[1])
        panel.tick_params(left=False)
        panel.spines[["top", "right", "bottom"]].set_visible(False)
    time.invert_yaxis()
    figure.savefig(file, dpi=150)


if __name__ == "__main__":
    prices = pl.concat(price(*way) for way in WAYS.values())
    print(
        prices.select(
            pl.Series("tuning", list(WAYS)), "seconds", "transfer_s", "peak_bytes", "joules"
        )
    )
    draw(prices, sys.argv[1] if sys.argv[1:] else "prices.png")
