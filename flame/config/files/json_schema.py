"""The JSON schema of experiments.yaml, for editors.

A layer contains only a part of a condition, so nothing is required. A policy may be a bare name, or
settings alone for the policy that a lower layer names. The schema doesn't check whether the layers
give a valid condition.
"""

from collections.abc import Mapping
from typing import Any

from flame.config.baselines import EXTENDS, NOTE
from flame.config.condition import Condition
from flame.config.errors import POLICIES
from flame.config.experiments import BASELINE, RUN_SET, SHARED
from flame.config.files.tuning_grids import COST_COLUMNS
from flame.config.layers import METHOD_NAMES
from flame.old_names import NEW_NAMES
from flame.policies.setting_aliases import STORED_NAMES

Plain = dict[str, Any]

SWEEP: Plain = {
    "about": {"type": "string"},
    "run_set": {"type": "string"},
    "grid": {
        "type": "object",
        "additionalProperties": {"type": "array", "minItems": 1},
        "minProperties": 1,
    },
    "list": {"type": "array", "items": {"type": "object"}, "minItems": 1},
}


PLACE: Plain = {"type": "string", "pattern": r"^[\w./-]+:\w+$"}
OUTSIDE: tuple[Plain, ...] = (
    PLACE,
    {"type": "object", "properties": {"type": PLACE}, "required": ["type"]},
)
"""An external policy."""


def schema() -> Plain:
    """Return a schema of draft 2020-12."""
    whole = _partial(Condition.model_json_schema())
    fields: Plain = whole["properties"]
    fields["method"]["anyOf"][0]["enum"] += METHOD_NAMES
    stop = whole["$defs"]["StopRules"]["properties"]
    stop |= {old: stop[new] for old, new in NEW_NAMES["StopRules"].items()}
    baseline = {name: fields[name] for name in (*POLICIES, "buffer_size")}
    baseline |= {name: {"type": "string"} for name in (EXTENDS, NOTE)}
    shared = {name: fields[name] for name in SHARED}
    for block in (baseline, shared):
        block.update({other: block[name] for other, name in STORED_NAMES.items() if name in block})
    names: Plain = {"type": "array", "items": {"type": "string"}, "minItems": 1}
    seeds: Plain = {"type": "array", "items": {"type": "integer", "minimum": 0}, "minItems": 1}
    override = _by_name(BASELINE.pattern, _block(shared))
    grid: Plain = {"type": "object", "additionalProperties": {"type": ["array", "null"]}}
    tune: Plain = {
        "grid": SWEEP["grid"],
        "override": _by_name(BASELINE.pattern, grid),
        "seeds": seeds,
        "by": {"type": "string", "examples": ["score", *COST_COLUMNS]},
        "target": {"type": "number"},
        "window": {"type": "integer", "minimum": 1},
    }
    own: Plain = {
        "about": {"type": "string"},
        "baselines": names,
        "override": override,
        "seeds": seeds,
        "tune": _block(tune),
    }
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "experiments.yaml",
        **_block(
            {
                "defaults": _block(shared),
                "baselines": _by_name(BASELINE.pattern, _block(baseline)),
                "run_sets": _by_name(
                    RUN_SET.pattern, _block(own | shared) | {"required": ["baselines", "seeds"]}
                ),
                "sweeps": _by_name(
                    RUN_SET.pattern,
                    _block(SWEEP | {"only": names, "seeds": seeds}) | {"required": ["run_set"]},
                ),
            }
        ),
        "patternProperties": {"^x-": {}},  # free keys, which hold YAML anchors
        "$defs": whole["$defs"],
    }


def _block(properties: Mapping[str, Any]) -> Plain:
    """Return an object with only these keys. It may be left blank."""
    return {
        "type": ["object", "null"],
        "properties": dict(properties),
        "additionalProperties": False,
    }


def _by_name(pattern: str, block: Plain) -> Plain:
    return {
        "type": ["object", "null"],
        "patternProperties": {f"^{pattern}$": block},
        "additionalProperties": False,
    }


def _partial(node: Any) -> Any:
    """Return the schema without required keys, where policies may be bare names."""
    if isinstance(node, list):
        return [_partial(each) for each in node]
    if not isinstance(node, dict):
        return node
    rest = {
        key: _partial(value)
        for key, value in node.items()
        if key not in ("required", "discriminator", "oneOf")
    }
    if "discriminator" in node:
        names: Plain = {"type": "string", "enum": sorted(node["discriminator"]["mapping"])}
        rest["anyOf"] = [names, *_partial(node["oneOf"]), *OUTSIDE]
    return rest
