"""Reads the experiments.yaml of the original FluxTune system (examples/fwdllm).

There an experiment has a block `condition`, and names no model or data. What it leaves open is
taken from the shipped experiment `original`.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from flame.config.baselines import extended, without_keys
from flame.config.layers import Layer, Patch, merge, stack
from flame.errors import ConfigError, check_mapping, unknown
from flame.policies.setting_aliases import as_stored

FIELDS = {
    "N": "clients",
    "K": "buffer_size",
    "C": "concurrency",
    "partition_method": "partition",
    "avail_trace": "availability.trace",
    "delays": "delays",
    "delay_factor": "delays.factor",
    "delay_floor": "delays.floor",
    "target_accuracy": "stop.target.at_least",
    "converge_window": "stop.target.window",
    "max_runtime_s": "stop.runtime_s",
    "max_data_id_progress": "stop.rounds",
    "stall_on": "stop.stall.on",
    "stall_min_delta": "stop.stall.min_delta",
    "loss_min_rel_delta": "stop.stall.loss_min_rel_delta",
    "stall_window_s": "stop.stall.window_s",
}
"""Keys of `condition` and `defaults`, applied in this order."""
UNUSED = ("version", "analyses", "outputs")
"""Sections that say nothing about what is run."""
PARTITION = re.compile(r"(uniform|niid_label)(?:_clients=\d+)?(?:_alpha=(\d+(?:\.\d+)?))?")


def partition_of(name: object) -> dict[str, Any]:
    """Return the partition for a name of FedNLP. Raises ConfigError."""
    found = PARTITION.fullmatch(str(name))
    if found is None:
        raise ConfigError(
            f"unknown partition method `{name}`",
            "use `uniform`, or one like `niid_label_clients=100_alpha=1`",
        )
    return {"type": found[1]} | ({"alpha": float(found[2])} if found[2] else {})


def for_loop(layers: Sequence[Layer], patches: Sequence[Patch]) -> list[Patch]:
    """Return the patches for one baseline: `async.FIELD` counts only if its loop is that."""
    loops = [layer.values.get("loop") for layer in layers]
    loops += [patch.value for patch in patches if patch.path == ("loop",)]
    found = []
    for patch in patches:
        if patch.path[0] != "async" or len(patch.path) == 1:
            found.append(patch)
        elif next(filter(None, reversed(loops)), None) == "async":
            found.append(replace(patch, path=patch.path[1:]))
    return found


def translated(
    sections: Mapping[str, Any],
    base: Mapping[str, Any],
    override: Mapping[str, Mapping[str, Any]],
    baselines: Mapping[str, Layer],
) -> Mapping[str, Any]:
    """Return the sections of a file in flame's form. Raises ConfigError.

    base, override: the fields of the experiment `original`, and those of its single baselines.
    baselines: the shipped ones.
    """
    sets = check_mapping(sections.get("run_sets") or {}, "run_sets")
    theirs = [name for name, each in sets.items() if isinstance(each, dict) and "condition" in each]
    if not theirs:
        return sections
    defaults = as_stored(check_mapping(sections.get("defaults") or {}, "defaults"), " in defaults")
    if isinstance(defaults.get("stop"), str):  # the original's launcher doesn't read it either
        del defaults["stop"]
    given = {
        key: defaults.pop(key)
        for key in FIELDS
        if key in defaults and not (key == "delays" and isinstance(defaults[key], dict))
    }
    known = {name: layer.values for name, layer in baselines.items()}
    blocks = {
        name: check_mapping(block or {}, f"baselines.{name}")
        for name, block in check_mapping(sections.get("baselines") or {}, "baselines").items()
    }
    known |= extended(blocks, known)
    asynchronous = [name for name, block in known.items() if block.get("loop") == "async"]
    rules = {
        name: without_keys(fields, ["concurrency", *defaults])
        for name, fields in override.items()
        if name not in (sections.get("baselines") or {})
    }
    made = without_keys(sets, theirs) | {
        name.replace("_", "-"): _run_set(
            f"run_sets.{name}", sets[name], given, merge(base, defaults), asynchronous, rules
        )
        for name in theirs
    }
    return without_keys(sections, UNUSED) | {"defaults": defaults, "run_sets": made}


def _run_set(
    where: str,
    block: Mapping[str, Any],
    defaults: Mapping[str, Any],
    base: Mapping[str, Any],
    asynchronous: Sequence[str],
    rules: Mapping[str, Mapping[str, Any]],
) -> dict[str, Any]:
    """rules: what the original's baselines have of their own, unless the block sets it."""
    given = {**defaults, **check_mapping(block["condition"] or {}, f"{where}.condition")}
    slots = given.pop("C", {})
    slots = slots if isinstance(slots, dict) else {"sync": slots, "async": slots}
    for keys, known, place in ((given, [*FIELDS], ""), (slots, ["sync", "async"], ".C")):
        for key in keys:
            if key not in known:
                raise unknown("key", key, known, f" in {where}.condition{place}")
    fields = stack(
        [Layer(where, base)], [_patch(key, given[key]) for key in FIELDS if key in given]
    )
    names = block.get("baselines")
    wide = {"concurrency": slots.get("async", base["concurrency"])}
    own = {
        "about" if key == "description" else key: value
        for key, value in as_stored(block, f" in {where}").items()
        if key != "condition" and not key.startswith(("scale_", "_"))  # plans for later
    }
    fields |= {"concurrency": slots.get("sync", fields["buffer_size"]), "seeds": [1]}
    if isinstance(names, list):
        overrides = merge(rules, dict.fromkeys(asynchronous, wide))
        fields["override"] = {
            name: without_keys(overrides[name], own) for name in overrides if name in names
        }
    if written := check_mapping(own.get("override") or {}, f"{where}.override"):
        own["override"] = {
            name: as_stored(check_mapping(each, f"{where}.override.{name}")) if each else each
            for name, each in written.items()
        }
    return merge(fields, own)


def _patch(key: str, value: Any) -> Patch:
    path, said = FIELDS[key], f"{key}: {value}"
    match key, value:
        case "partition_method", _:
            value = partition_of(value)
        case "avail_trace", str():
            value = value.replace("mobiperf_", "phone_")
        case "delays", "on" | True:
            value = {}
        case "delays", _:
            raise ConfigError(
                f"`{said}` can't be a part of a condition",
                "write `delays: on`; `flame run --delays off` runs without them",
            )
        case "stall_on", "acc":
            value = "score"
        case "stall_window_s", 0:
            path, value = "stop.stall", None
    return Patch(tuple(path.split(".")), value, said)
