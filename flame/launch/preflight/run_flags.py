"""Converts flags of `flame run` to patches of the condition, and to worlds."""

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from flame.config.errors import explaining
from flame.config.files.yaml_files import read_file
from flame.config.fleet.faults import Faults
from flame.config.layers import Patch, inherited_type
from flame.config.world import World
from flame.errors import ConfigError, unknown

FIELDS = {
    "clients": "clients",
    "clients_per_round": "clients_per_round",
    "buffer_size": "buffer_size",
    "concurrency": "concurrency",
    "delays": "delays.values",
    "delay_factor": "delays.factor",
    "max_runtime": "stop.runtime_s",
    "max_data_id": "stop.rounds",
    "var_stopping_policy": "commit",
    "var_threshold": "commit.variance.threshold",
    "max_iter_per_data_id": "commit.cap.max",
    "partition": "partition.type",
    "avail_trace": "availability.trace",
    "trace_time_scale": "availability.time_scale",
    "agg_rate_type": "rate.type",
    "target_acc": "stop.target.at_least",
    "converge_window": "stop.target.window",
    "stall_window_s": "stop.stall.window_s",
    "stall_window_h": "stop.stall.window_s",
    "stall_on": "stop.stall.on",
    "stall_min_delta": "stop.stall.min_delta",
    "loss_min_rel_delta": "stop.stall.loss_min_rel_delta",
}
"""Flags that set a field of the condition, applied in this order."""
ALIKE = [1.0]
"""Delays for `--delays off`. With delays of 0, updates would have no order."""
ONLY_SIM = ("pool", "executor", "allow_rounding", "gpus", "wire", "latency", "draw")
ONLY_REAL = ("broker", "broker_user", "broker_ca", "workers", "remote", "pin", "faults", "wait")
STORING = ("level", "blobs", "checkpoint", "client_models_gb")
CARRYING = (*ONLY_REAL, *ONLY_SIM, "device", "prefix_cache", *STORING)
"""Flags that say how a run is carried out."""


def patches(fields: Mapping[str, Any], sets: Sequence[str]) -> list[Patch]:
    """Return the patches of the given flags, then those of `--set`, which take precedence."""
    given = {name: fields[name] for name in FIELDS if fields.get(name) is not None}
    if "stall_window_s" in given and "stall_window_h" in given:
        raise ConfigError(
            "`--stall-window-s` and `--stall-window-h` set the same field", "use one of them"
        )
    for on, name in (("score", "loss_min_rel_delta"), ("loss", "stall_min_delta")):
        if given.get("stall_on") == on and name in given:
            raise ConfigError(
                f"`{_flag(name)}` has no effect with `--stall-on {on}`",
                "remove it, or use `--stall-on either`",
            )
    named = [
        _patch(name, value) for name, value in given.items() if (name, value) != ("delays", "on")
    ]
    return [*named, *(Patch.parse(text) for text in sets)]


def _patch(name: str, value: Any) -> Patch:
    """Return the patch for one flag. `--delays on` changes nothing: it keeps the experiment's
    delays.
    """
    flag = f"{_flag(name)} {value}"
    match name:
        case "delays":
            value = ALIKE
        case "target_acc" if value > 1:
            raise ConfigError(
                f"`{flag}`: an accuracy can't be over 1", f"use `--target-acc {value / 100:g}`"
            )
        case "stall_window_h":
            value = value * 3600
        case "var_stopping_policy":
            value = stopping(value, flag)
    return Patch(tuple(FIELDS[name].split(".")), value, flag)


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def worlds(mode: str, carrying: Mapping[str, Any], typed: Collection[str] = ()) -> list[World]:
    """Return the worlds for a mode. The simulation comes first, as it finds mistakes faster.

    typed: the flags that were given explicitly.

    Raises ConfigError for an invalid flag, and for one without effect.
    """
    kinds = {"sim": ["sim"], "real": ["real"], "both": ["sim", "real"]}[mode]
    for name in (*ONLY_REAL, *ONLY_SIM):
        kind = "real" if name in ONLY_REAL else "sim"
        if name in typed and kind not in kinds:
            raise ConfigError(
                f"`{_flag(name)} {carrying[name]}` has no effect with `--mode {mode}`: it is for"
                f" {kind} runs",
                f"remove it, or use `--mode {kind}` or `--mode both`",
            )
    if carrying.get("device") == "cpu" and "device" not in typed:  # a resumed run keeps its own
        carrying = {name: value for name, value in carrying.items() if name != "device"}
    return [_world(kind, carrying) for kind in kinds]


def _world(kind: str, carrying: Mapping[str, Any]) -> World:
    foreign = ONLY_REAL if kind == "sim" else ONLY_SIM
    plain = {"kind": kind} | {
        name: value for name, value in carrying.items() if name not in foreign
    }
    if plain.get("faults") is not None:
        plain["faults"] = _faults(plain["faults"])
    with explaining(World, plain, lambda place: f" (`{_flag(place[0])}`)" if place else ""):
        return World.model_validate_json(json.dumps(plain), strict=True)


def _faults(text: str) -> Any:
    """Return the seconds of `--faults`, or the plan in its file. Raises ConfigError."""
    with suppress(ValueError):
        return float(text)
    if not Path(text).is_file():
        raise ConfigError(
            f"`--faults`: `{text}` isn't a number of seconds or a file",
            "use `--faults 5`, or a YAML file with a plan, such as `lost: 0.05`",
        )
    plain = read_file(Path(text)) or {}
    with explaining(Faults, plain, lambda place: f" (`{text}`)"):
        plan = Faults.model_validate_json(json.dumps(plain), strict=True)
    if not plan:
        raise ConfigError(f"`{text}` has no faults", "add one, such as `lost: 0.05`")
    return plain


def names(text: str | None) -> list[str] | None:
    """Parse `a,b`; None if nothing was given."""
    if text is None:
        return None
    parts = [part.strip() for part in text.split(",")]
    if not all(parts):
        raise ConfigError(
            f"`--only {text}` has an empty name", "write it like `--only fwdllm,backprop`"
        )
    return parts


def one_name(first: str | None, second: str | None, kind: str = "experiment") -> str:
    """Return the name, which may be given as an argument, as an option, or as both."""
    if first and second and first != second:
        raise ConfigError(f"there are two {kind}s, `{first}` and `{second}`", "use one of them")
    return first or second or ""


# ---- `--var-stopping-policy`: the commit rules besides the variance gate.
#
#     uncapped     only the gate: a bin whose updates never agree goes on until the run ends
#     off          the gate, and the baseline's cap if it has one
#     fixed_cap    the gate, then a cap on cycles
#     plateau      the gate, then a plateau of V, then the cap
#
# Settings of the baseline are kept; the others are those of the published study. `--var-threshold`
# and `--max-iter-per-data-id` are applied afterwards.


RULES = {
    "uncapped": ("variance",),
    "off": ("variance",),
    "fixed_cap": ("variance", "cap"),
    "plateau": ("variance", "plateau", "cap"),
}
PUBLISHED = {
    "plateau": {"type": "plateau", "patience": 3, "eps": 0.15},
    "cap": {"type": "cap", "max": 20},
}


def stopping(policy: str, flag: str) -> Callable[[Any], list[Any]]:
    """Return a function that converts the commit rules of a baseline.

    Both raise ConfigError: this one for an unknown policy, the function for a baseline without a
        variance gate.
    """
    if policy not in RULES:
        raise unknown("policy", policy, list(RULES), " (`--var-stopping-policy`)")

    def rules(written: Any) -> list[Any]:
        entries = written if isinstance(written, list) else []
        known = {inherited_type(entry, "commit"): entry for entry in entries}
        if "variance" not in known:
            raise ConfigError(
                f"`{flag}`: `commit` has no `variance` rule, only"
                f" {', '.join(known) or 'an empty list'}",
                "exclude this baseline with `--only`",
            )
        names = RULES["fixed_cap" if policy == "off" and "cap" in known else policy]
        return [known.get(name) or PUBLISHED[name] for name in names]

    return rules
