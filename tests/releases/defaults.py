"""Lists all defaults. `python -m tests.releases.defaults` writes the list, `defaults.txt`.

default Limits {...}     what a new condition gets
lacking Wan {...}        what stored runs without these settings did; such a value never changes
given fedprox {...}      where a baseline, a method or other settings change a default
device phones {...}      the file of a device
"""

import json
import warnings
from inspect import isclass
from pathlib import Path
from typing import get_args

import yaml
from pydantic import BaseModel

import flame
from flame.config import Condition, World
from flame.config.baselines import shipped_baselines
from flame.config.checks.differences import flatten
from flame.errors import ConfigError
from flame.methods import BUILT_IN
from flame.migrations.added_settings import (
    added_settings,
    changed_defaults,
    without_unused_settings,
)

LIST = Path(__file__).with_suffix(".txt")
FOLLOWS = "<follows other settings>"
BESIDE_FEDAVG = {
    "many-clients": {"clients": 40},
    "all-clients": {"clients": 40, "select": "all"},
    "buffer": {"buffer_size": 3},
    "deadline": {"deadline_s": 9},
    "devices": {"hardware": "phones"},
    "drawn-by-size": {"select": {"type": "with_replacement", "by": "samples"}},
    "trace": {"availability": {"trace": "syn_20"}, "clients_per_round": 3},
}
"""Settings that the defaults of others may follow."""


def todays():
    lines = {}
    for key, values in (*_of_classes(), *_of_conditions(), *_of_devices()):
        if values:  # a selector and a rate may have one name
            lines[key] = dict(sorted((lines.get(key, {}) | values).items()))
    return json.loads(json.dumps(lines, default=_plain))


def listed():
    lines = (line.split(" ", 2) for line in LIST.read_text("utf-8").splitlines())
    return {f"{kind} {name}": json.loads(values) for kind, name, values in lines}


def _of_classes():
    of_condition = _classes(Condition, set())
    for kind in _classes(World, {*of_condition}):
        defaults = {
            name: FOLLOWS if field.default_factory else field.default
            for name, field in kind.model_fields.items()
            if not (field.is_required() or name == "type" or _is_inherited(kind, name))
        }
        yield f"default {kind.__name__}", defaults
        if kind in of_condition:
            first, added = defaults | changed_defaults(kind), added_settings(kind)
            yield f"lacking {kind.__name__}", {n: first[n] for n in defaults if n in added}


def _classes(annotation, found):
    if isclass(annotation) and issubclass(annotation, BaseModel) and annotation not in found:
        found.add(annotation)
        fields = (field.annotation for field in annotation.model_fields.values())
        for part in (*fields, *annotation.__bases__):
            _classes(part, found)
    for part in get_args(annotation):
        _classes(part, found)
    return found


def _is_inherited(kind, name):
    return name not in vars(kind).get("__annotations__", kind.__annotations__)


def _of_conditions():
    plain = _settings({})
    cases = {name: {"baseline": name} for name in shipped_baselines()}
    cases |= {f"method:{name}": {"method": name} for name in BUILT_IN}
    yield "given nothing", plain
    for name, fields in cases.items():
        yield f"given {name}", _changes(_settings(fields), plain)
    fedavg = _settings({"baseline": "fedavg"})
    for name, fields in BESIDE_FEDAVG.items():
        yield f"given fedavg+{name}", _changes(_settings({"baseline": "fedavg"} | fields), fedavg)


def _changes(settings, usual):
    return {path: value for path, value in settings.items() if usual.get(path, ...) != value}


def _settings(fields):
    with warnings.catch_warnings(action="ignore"):
        try:
            condition = Condition(**{"stop": {"rounds": 1}} | fields)
        except ConfigError:  # it needs more settings, so its own fields stand for it
            return dict(flatten(shipped_baselines().get(fields.get("baseline"), {})))
    counted = without_unused_settings(condition, condition.model_dump(mode="json"))
    return dict(flatten(counted | {"baseline": None}))


def _of_devices():
    for file in Path(flame.__file__).parent.glob("hardware/devices/*.yaml"):
        device = yaml.safe_load(file.read_text("utf-8"))
        yield f"device {file.stem}", {name: device[name] for name in device if name != "sources"}


def _plain(value):
    if isinstance(value, BaseModel):
        return {"": type(value).__name__} | value.model_dump(mode="json", exclude_defaults=True)
    return str(value)


if __name__ == "__main__":
    lines = todays()
    for key, values in listed().items():
        if key.startswith("lacking ") and key in lines:
            lines[key] |= {name: values[name] for name in values.keys() & lines[key].keys()}
    LIST.write_text("".join(f"{key} {json.dumps(lines[key])}\n" for key in sorted(lines)), "utf-8")
