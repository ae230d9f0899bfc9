"""A small study that every family can draw, and files about it with many arms and long names."""

import warnings

import yaml

import flame
from flame.config.experiments import load
from flame.figures.families import FAMILIES

STUDY = """
baselines: {%s}
run_sets:
  main:
    task: flame.examples.algorithms.handwriting:Digits
    clients: 6
    buffer_size: 2
    concurrency: 4
    commit: [{type: variance, threshold: 2.0}, {type: cap, max: 3}]
    method: {max_bins: 4}
    hardware: phones
    stop: {cycles: 24}
    eval: {rows: 128, initial: true}
    baselines: [%s]
    seeds: [1, 2]
sweeps:
  zebra-2: {run_set: main, only: [zebra, b1], seeds: [1], grid: {buffer_size: [2, 3]}}
  zebra-4: {run_set: main, only: [zebra, b1, b2, b3], seeds: [1], grid: {buffer_size: [2, 3]}}
  zebra-8: {run_set: main, seeds: [1], grid: {buffer_size: [2, 3]}}
"""
KEYS = ["zebra", *(f"b{number}" for number in range(1, 8))]
SWEEP = {"family": "sweep", "x": "buffer_size", "z": "peak"}
CASES = {name: {"family": name} for name in FAMILIES if name != "row"} | {
    "learning": {"family": "learning", "marks": True},
    "below": {"family": "learning", "below": "loss"},
    "missed": {"family": "bars", "target": 1},
    "variance": {"family": "variance", "least": 1},
    "sessions": {"family": "sessions", "of": "uploads"},
    "ablation": {"family": "ablation", "parts": ["error feedback", "momentum"]},
    "sweep": SWEEP,
    "sweep-by-name": SWEEP | {"x": "baseline", "y": "buffer_size", "kind": "lines"},
    "map": SWEEP | {"kind": "map"},
}
"""A figure of each family, and those that look unlike it. A row is made of them."""
WORDS = "FedAvg with Momentum (Hsu 19) "


def run_study(folder, arms):
    """Write the experiments of so many arms and their runs."""
    fields = "extends: fluxtune, rate: constant, server_opt: {type: sgd, lr: %g}"
    keys = KEYS[:arms]
    own = (f"{key}: {{{fields % (0.1 + at / 16)}}}" for at, key in enumerate(keys))
    (folder / "experiments.yaml").write_text(STUDY % (", ".join(own), ", ".join(keys)))
    registry = load(folder / "experiments.yaml")
    swept = [each for _, each in registry.swept("zebra-8") if each.condition.buffer_size == 3]
    with warnings.catch_warnings(action="ignore"):  # of the rough times of so small a model
        for each in [*registry.resolve("main"), *swept]:
            flame.run(each.condition, runs=folder / "runs", run_set="main")


def file_of(study, case, names, panels=(), style=(), **own):
    """Return a file whose figure `one` is a case with these arms, or a row of it and `panels`.

    own: changes to the look of the first arm.
    """
    keys, sweep = KEYS[: len(names)], {"sweep": f"zebra-{len(names)}"}
    figures = {
        name: CASES[name] | (sweep if CASES[name]["family"] == "sweep" else {})
        for name in (case, *panels)
    }
    one = {"family": "row", "panels": [case, *panels]} if panels else figures[case]
    looks = {
        key: {"name": name, "colour": f"#{at}0{at}0a0", "line": "-", "marker": "osD^v<>p"[at]}
        for at, (key, name) in enumerate(zip(keys, names, strict=True))
    }
    looks["zebra"] |= own
    sections = {
        "target": 0.14,
        "arms": {key: {"run_set": "main"} for key in keys},
        "looks": looks,
        "figures": figures | {"one": one | {"style": dict(style)}},
    }
    (study / "figs.yaml").write_text(yaml.safe_dump(sections, sort_keys=False))
    return study / "figs.yaml"


def numbered(name, letters, count):
    """Return names of so many letters."""
    return [f"{name[: letters - 1]}{number}" for number in range(count)]
