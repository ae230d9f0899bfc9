"""Reads and writes the files of devices (docs/devices.md#files-of-devices).

A file has one device, or under `devices` a population, whose members take what they lack from the
rest of the file. `like` takes what is lacking from a device that comes with flame.
Each member of a population has a `name` and a `share`.

`flame hardware fit` makes such a file from step times that others have measured. `model` names a
function that returns the module, and `arguments` are its keywords. `trains: []` is a forward pass,
and `tokens: true` makes the input token ids.

    source: Table 2 of the paper
    defaults: {model: "my_models:build", input: [16, 3, 224, 224]}
    steps:
      - {arguments: {depth: 18}, seconds: 5.8, family: resnet}    # SGD on all weights
      - {arguments: {depth: 18}, seconds: 2.1, family: resnet, trains: ["fc.*"]}
"""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from pydantic import ValidationError

from flame import hardware
from flame.config.files.yaml_files import read_file
from flame.data.text_files import read_once
from flame.errors import ConfigError, check_mapping, nearest
from flame.hardware.device import DeviceGroup, DeviceModel, Link, OperationPrice, PriceFit, Watts
from flame.hardware.device_assignment import HardwareEntry
from flame.policies.validation_errors import cause_and_remedy

SHIPPED = Path(hardware.__file__).with_name("devices")
KEYS = [
    *("like", "devices"),
    *(
        key
        for model in (DeviceModel, Link, OperationPrice, PriceFit, Watts)
        for key in model.model_fields
    ),
]


def shipped_names() -> list[str]:
    return sorted(path.stem for path in SHIPPED.glob("*.yaml"))


def file_of(device: str) -> Path:
    """Return the file of a name, or of a path."""
    return SHIPPED / f"{device}.yaml" if device in shipped_names() else Path(device).expanduser()


def read_hardware(entries: Sequence[HardwareEntry]) -> tuple[DeviceGroup, ...]:
    """Return the devices of each entry. Raises ConfigError."""
    groups = []
    for entry in entries:
        changes = {} if entry.memory_gb is None else {"memory_gb": entry.memory_gb}
        groups.append(tuple(each.model_copy(update=changes) for each in read_group(entry.device)))
    return tuple(groups)


def read_group(device: str) -> DeviceGroup:
    """Return the devices that a name or a path stands for. Raises ConfigError."""
    path = file_of(device)
    if not path.is_file():
        raise ConfigError(
            f"`hardware` names `{device}`, which is neither a file nor one of flame's devices",
            f"{nearest(device, shipped_names())}flame has {', '.join(shipped_names())};"
            " `flame hardware measure FILE` makes a file",
        )
    return _read_group(path)


@read_once
def _read_group(path: Path) -> DeviceGroup:
    common = {"name": path.stem, **check_mapping(read_file(path), path.name)}
    members = common.pop("devices", [{}])
    if not isinstance(members, list) or not members:
        raise ConfigError(f"`devices` in `{path}` is no list of devices", "give one, or remove it")
    owns = [check_mapping(member, f"{path.name}.devices") for member in members]
    if len(owns) > 1:
        owns = [{"name": f"{common['name']}_{n}", **own} for n, own in enumerate(owns, 1)]
    return tuple(_device(_over(common, own), path) for own in owns)


def _over(base: Mapping[str, Any], own: Mapping[str, Any]) -> dict[str, Any]:
    merged = {**base, **own}
    for key in base.keys() & own.keys():
        if isinstance(base[key], Mapping) and isinstance(own[key], Mapping):
            merged[key] = _over(base[key], own[key])
    return merged


def _device(fields: dict[str, Any], path: Path) -> DeviceModel:
    if (like := fields.pop("like", None)) is not None:
        fields = _over(_inherited(str(like), fields, path), fields)
    try:
        return DeviceModel.model_validate_json(json.dumps(fields))
    except ValidationError as error:
        fault = min(error.errors(), key=lambda each: each["type"] != "extra_forbidden")
        place = ".".join(str(part) for part in fault["loc"] if not str(part).startswith("["))
        what, remedy = cause_and_remedy(fault)
        if fault["type"] == "extra_forbidden":
            what, remedy = "unknown key", f"{nearest(str(fault['loc'][-1]), KEYS)}Remove it if not"
        raise ConfigError(
            f"`{path}` is no device: {f'`{place}`: ' if place else ''}{what}",
            remedy or "see docs/devices.md#files-of-devices",
        ) from None


def _inherited(like: str, own: Mapping[str, Any], path: Path) -> dict[str, Any]:
    group = read_group(like) if like in shipped_names() else ()
    if len(group) != 1:
        singles = [name for name in shipped_names() if len(read_group(name)) == 1]
        raise ConfigError(f"`{path}` has `like: {like}`", f"give one of {', '.join(singles)}")
    fields = group[0].model_dump(mode="json", exclude_none=True)
    sets_all = isinstance(own.get("prices"), Mapping) and "all" in own["prices"]
    if sets_all and "all" not in fields["prices"]:
        raise ConfigError(
            f"`prices.all` in `{path}` has no effect, as `{like}` has a price for every kind",
            "give `speed`, or prices of single kinds, or remove `like`",
        )
    return fields | {"sources": _sources_left(fields["sources"], own)}


def _sources_left(sources: Mapping[str, str], own: Mapping[str, Any]) -> dict[str, str]:
    """Return the sources of the numbers that a file inherits, and doesn't give itself."""
    watts = own["watts"] if isinstance(own.get("watts"), Mapping) else ()
    given, left = {*own, *(f"watts.{state}" for state in watts)}, {}
    for keys, source in sources.items():
        if kept := [key for key in keys.split(", ") if key not in given]:
            left[", ".join(kept)] = source
        elif keys == "prices":
            left[keys] = f"the file's own, and where it has none: {source}"
    return left


def write_device(device: DeviceModel, path: Path) -> None:
    plain = device.model_dump(mode="json", exclude_defaults=True)
    sources = {"sources": plain.pop("sources", {})}
    text = yaml.safe_dump(plain, sort_keys=False, default_flow_style=None, width=100)
    path.write_text(text + yaml.safe_dump(sources, sort_keys=False, width=100), encoding="utf-8")
