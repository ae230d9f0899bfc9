"""Nested state, such as a `state_dict`, as the flat arrays that a client remembers.

It isn't pickled, since a run's files are data and never code.
"""

import json
from collections.abc import Mapping
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from flame.tasks.device import Device
from flame.tasks.pytorch.nested_tensors import bytes_of

OUTLINE = "outline"
"""The array with the structure, as JSON. The others are the bytes of tensors, by number."""


def pack_state(state: Mapping[Any, Any]) -> dict[str, NDArray[Any]]:
    """Raises TypeError for a value that can't be stored."""
    arrays: dict[str, NDArray[Any]] = {}

    def outline(value: Any) -> Any:
        if isinstance(value, np.ndarray | np.generic):
            return ["array", outline(torch.from_numpy(np.array(value)))]
        if isinstance(value, torch.Tensor):
            arrays[name := str(len(arrays))] = np.array(bytes_of(value))
            return ["tensor", name, str(value.dtype), value.shape, value.device.type == "cpu"]
        if isinstance(value, Mapping):
            return ["dict", *map(outline, value.items())]
        if isinstance(value, list | tuple):
            return ["list" if isinstance(value, list) else "tuple", *map(outline, value)]
        if isinstance(value, int | float | str | None):
            return value
        raise TypeError(f"it has a `{type(value).__name__}`")

    text = json.dumps(outline(state))
    return arrays | {OUTLINE: np.frombuffer(text.encode(), np.uint8)}


def unpack_state(arrays: Mapping[str, NDArray[Any]], device: Device) -> Any:
    """Return the state, with each tensor on the host or the device, where it was."""

    def build(outline: Any) -> Any:
        match outline:
            case ["array", inner]:
                return build(inner).numpy()[()]
            case ["tensor", name, dtype, shape, on_host]:
                value = torch.empty(shape, dtype=getattr(torch, dtype.removeprefix("torch.")))
                np.asarray(bytes_of(value))[:] = arrays[name]
                return value if on_host else device.move(value)
            case [kind, *parts]:
                return {"dict": dict, "list": list, "tuple": tuple}[kind](map(build, parts))
        return outline

    return build(json.loads(arrays[OUTLINE].tobytes())) if OUTLINE in arrays else {}
