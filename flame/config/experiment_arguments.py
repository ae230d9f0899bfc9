"""Combines the arguments of `flame.experiment` into conditions, as an experiment combines its
layers.

    shared settings < its baseline's `buffer_size` < those of the algorithm < a point of the grid

Unlike the values of a file, these may be objects, such as `flame.FedProx(mu=0.1)`.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import numpy as np

from flame.config.baselines import baseline_fields, under, with_own_tuning
from flame.config.condition import Condition
from flame.config.files.sweeps import Point, limit_runs
from flame.config.layers import (
    Layer,
    Patch,
    changed,
    given_to,
    handed_on,
    is_object,
    merge,
    patched,
    spelled_out,
    stack,
    stored_patches,
)
from flame.core.input_limits import MAX_RUNS
from flame.errors import ConfigError, plain_values
from flame.policies.setting_aliases import as_stored

Arguments = Mapping[str, Any]


def arguments_of(algorithm: Any, shared: Arguments) -> dict[str, Any]:
    """Return the arguments of an algorithm's conditions. Raises ConfigError.

    algorithm: the name of a baseline, a method or its class, some settings, or a condition.
    """
    if isinstance(algorithm, Condition):
        own = {name: value for name, value in given_to(algorithm).items() if name != "seed"}
    elif isinstance(algorithm, Mapping):
        own = plain_values(algorithm)
    else:
        own = {"baseline" if isinstance(algorithm, str) else "method": algorithm}
    if "seed" in {*own, *shared}:
        raise ConfigError("an experiment has its own `seed`s", "give `seeds=[1, 2, 3]`")
    below, above = spelled_out(as_stored(plain_values(shared))), spelled_out(as_stored(own))
    with suppress(ConfigError):  # a whole condition needs no experiments.yaml
        baseline = under(baseline_fields(str(above.get("baseline"))), [below, above])
        below = with_own_tuning(below, baseline)
        if "buffer_size" in baseline:
            below.pop("buffer_size", None)
    arguments = merge(below, above)
    for name in below.keys() & above.keys():
        lower, upper = below[name], above[name]
        if is_object(upper) and isinstance(lower, Mapping):
            if kept := handed_on(name, lower, upper) if "type" in lower else lower:
                arguments[name] = changed(upper, {**kept, **given_to(upper)})
        elif is_object(lower):
            arguments[name] = _over(upper, lower)
    return arguments


def condition_at(arguments: Arguments, point: Point, seed: int) -> Condition:
    """Return the condition at a point of a grid. Raises ConfigError."""
    patches = [
        Patch(tuple(key.split(".")), value, f"{key} of tune") for key, value in point.items()
    ]
    for patch in stored_patches(patches):
        name = patch.path[0]
        if name in ("commit", "changes", "hardware") and len(patch.path) > 1:
            # An entry of a list can be changed only in the whole list, which a baseline may give.
            whole = Condition(**arguments).model_dump(mode="json", include={name})
            arguments = {**arguments, **stack([Layer("the condition", whole)], [patch])}
        else:
            over = Patch(patch.path, partial(_over, patch.value), patch.flag)
            arguments = patched(spelled_out(arguments), patch.path, over)
    return Condition(**arguments, seed=seed)


def as_lists(value: Any) -> Any:
    """Return a section with lists and Python's numbers in place of ranges and NumPy's."""
    if isinstance(value, Mapping):
        return {key: as_lists(inner) for key, inner in value.items()}
    if isinstance(value, range):
        limit_runs("tune", len(value[: MAX_RUNS + 1]))
    if isinstance(value, list | range):
        return [*map(as_lists, value)]
    return value.tolist() if isinstance(value, np.ndarray | np.generic) else value


def _over(upper: Any, lower: Any) -> Any:
    """Let mere settings change an object below them, as `merge` lets them change a mapping."""
    has_only_settings = isinstance(upper, Mapping) and "type" not in upper
    return changed(lower, upper) if is_object(lower) and has_only_settings else upper
