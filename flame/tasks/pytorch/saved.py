"""Reads weights as torch users save them: with `torch.save`, or as safetensors of any dtype."""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import load_file

from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.vectors import tensor

WRAPPERS = ("module.", "_orig_mod.")
"""What `DataParallel` and `torch.compile` put before the names."""


def read_state(
    path: Path, wanted: Collection[str], also: Collection[str] = ()
) -> dict[str, Tensor]:
    """Return those of the wanted tensors that a file has. Raises ConfigError.

    In a checkpoint of several parts, such as `{"model": ..., "epoch": 3}`, they are taken from the
    one part that has them. also: more names to take from there.
    """
    saved = load_saved(path)
    parts = {"": saved, **saved} if isinstance(saved, Mapping) else {}
    found = {key: part for key, part in parts.items() if _among(part, wanted)}
    found = found or dict(inner for part in parts.values() for inner in _submodules(part, wanted))
    if not parts:
        raise ConfigError(
            f"`{path}` holds a {type(saved).__name__}, not tensors by name",
            "save `model.state_dict()`, with `torch.save` or as safetensors",
        )
    if len(found) > 1:
        raise ConfigError(
            f"`{path}` has weights for the model in several parts: {', '.join(map(str, found))}",
            "save one of them as a file of its own",
        )
    state = _among(next(iter(found.values()), {}), {*wanted, *also})
    return {name: converted(each) for name, each in state.items()}


def load_saved(path: Path) -> Any:
    with path.open("rb") as file:
        is_safetensors = file.read(9)[8:] == b"{"
    try:
        if is_safetensors:
            return load_file(path)
        return torch.load(path, map_location="cpu", weights_only=True)  # this runs no code
    except Exception as error:  # damaged files give errors of many kinds
        raise ConfigError(
            f"`{path}` is neither whole safetensors, nor a file of `torch.save` with only tensors",
            "save `model.state_dict()` in one of these ways; a pickled module isn't loaded, since"
            " that could run any code",
        ) from error


def _among(part: Any, wanted: Collection[str]) -> dict[str, torch.Tensor]:
    state = {}
    for key, each in part.items() if isinstance(part, Mapping) else ():
        name = str(key)
        while name not in wanted and name.startswith(WRAPPERS):
            name = name.partition(".")[2]
        if name in wanted and isinstance(each, torch.Tensor):
            state[name] = each
    return state


def _submodules(part: Any, wanted: Collection[str]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each that has all wanted tensors, such as the `model` of a `LightningModule`."""
    named = {str(key): each for key, each in part.items()} if isinstance(part, Mapping) else {}
    ending = f".{min(wanted)}"
    for module in (name.removesuffix(ending) for name in named if name.endswith(ending)):
        own = (name for name in named if name.startswith(f"{module}."))
        state = {name.removeprefix(f"{module}."): named[name] for name in own}
        if state.keys() >= {*wanted}:
            yield module, state


def converted(values: torch.Tensor) -> Tensor:
    """NumPy lacks some of the narrow floats."""
    is_narrow = values.is_floating_point() and values.element_size() < 4
    return tensor((values.float() if is_narrow else values).detach().numpy())
