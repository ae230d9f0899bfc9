"""Converts the YAML files of the original FluxTune's devices to those of `flame.config.registry`.

    trainer_registry.yaml   trainers: {trainer_001: {training_delay_s: '4.0'}}
    mobiperf_traces.yaml    traces: {device_001: {states_2st: [[0, UN_AVL], [753, AVL_TRAIN]]}}
    synthetic_traces.yaml   traces: {syn_50: {pattern: EVENTS, per_trainer: {n300: {NAME: EVENTS}}}}

As in the original, client n has device n, and a client without synthetic events has the pattern.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from math import inf
from typing import Any

from flame.errors import ConfigError, check_mapping, shown

STATE_NUMBERS = {"UN_AVL": 0, "AVL_EVAL": 1, "AVL_TRAIN": 2}
NUMBERED = re.compile(r"(?:trainer|device)_([0-9]{1,9})")


def has_section(held: Any, name: str) -> bool:
    """Whether the content of a file is the original's `trainers` or `traces`."""
    return (
        isinstance(held, Mapping)
        and isinstance(held.get(name), Mapping | list)
        and "clients" not in held
    )


def original_clients(held: Mapping[str, Any], path: str) -> Mapping[str, Any]:
    """Return the entries of a registry. Raises ConfigError."""
    entries = _without_gaps(held["trainers"], f"{path}: trainers")
    for name, entry in entries.items():
        if "training_delay_s" not in entry:
            raise ConfigError(f"`{name}` of `{path}` has no `training_delay_s`", "add it")
    return {name: entry["training_delay_s"] for name, entry in entries.items()}


def original_traces(
    held: Mapping[str, Any], path: str, key: str, clients: int
) -> dict[str, dict[str, Any]]:
    """Return the phones of a file, or its synthetic trace `key`. Raises ConfigError."""
    traces = check_mapping(held["traces"], f"{path}: traces")
    if any(map(NUMBERED.fullmatch, traces)):
        return {
            name: {
                kind.removeprefix("states_"): _events(events, f"{path}: {name}.{kind}")
                for kind, events in device.items()
                if kind.startswith("states_")
            }
            for name, device in _without_gaps(traces, f"{path}: traces").items()
        }
    if key not in traces:
        what = f"`availability.key` names none of the traces in `{path}`"
        raise ConfigError(what, f"give one as `availability.key`: {', '.join(traces)}")
    where = f"{path}: {key}"
    trace = check_mapping(traces[key], where)
    groups = check_mapping(trace.get("per_trainer") or {"n300": {}}, f"{where}.per_trainer")
    group = check_mapping(groups.get("n300"), f"{where}.per_trainer.n300")
    own = {
        _number(name, where): _events(events, f"{where}.{name}")
        for name, events in group.items()
        if events
    }
    if others := set(range(1, clients + 1)) - own.keys():
        place = f"{where}.pattern (for trainer_{min(others):03})"
        own |= dict.fromkeys(others, _events(trace.get("pattern"), place))
    return {f"trainer_{number:03}": {key: events} for number, events in own.items()}


def _without_gaps(section: Any, where: str) -> dict[str, Mapping[str, Any]]:
    """Entries are dealt in order, so a missing one would shift all later ones."""
    entries = check_mapping(section, where)
    for wanted, (number, name) in enumerate(sorted((_number(n, where), n) for n in entries), 1):
        if number != wanted:
            what = f"`{where}` has `{name}` in place of number {wanted}"
            raise ConfigError(what, "number the entries from 1 on, without a gap")
    return {name: check_mapping(entry, f"{where}.{name}") for name, entry in entries.items()}


def _number(name: str, where: str) -> int:
    if (found := NUMBERED.fullmatch(name)) is None or not int(found[1]):
        raise ConfigError(f"`{where}` has `{name}`", "name it like `trainer_001` or `device_001`")
    return int(found[1])


def _events(listed: Any, where: str) -> list[list[float]]:
    return [_event(each, where) for each in (listed if isinstance(listed, list) else [listed])]


def _event(entry: Any, where: str) -> list[float]:
    with suppress(KeyError, TypeError, ValueError):
        at, state = entry
        if 0 <= float(at) < inf:
            return [float(at), STATE_NUMBERS[state]]
    raise ConfigError(
        f"`{where}` holds {shown(entry)}",
        f"give pairs of seconds from 0 on, and one of {', '.join(STATE_NUMBERS)}",
    )
