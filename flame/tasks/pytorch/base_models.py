"""Tells whether the base model that an adapter names is another than the task's."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import torch

from flame.errors import ConfigError
from flame.tasks.pytorch.saved import load_saved

WEIGHTS = ("model*.safetensors", "pytorch_model*.bin")
"""The files of a model, as transformers saves it and prefers them."""
ON_HUB = re.compile(r"(?:\w[\w.-]*/)?(\w[\w.-]*)")
IN_HUB_CACHE = re.compile(r".*/models--(?:.+--)?(.+)/snapshots/\w+")


def are_other_models(one: str, other: str) -> bool:
    """Whether they are folders with other weights, or hub names with other last parts.

    Of a folder and a name nothing is known, since a copy may be called anything.
    """
    try:
        if Path(one).is_dir() and Path(other).is_dir():
            return not Path(one).samefile(other) and _have_other_weights(Path(one), Path(other))
        names = {_name_on_hub(one), _name_on_hub(other)}
    except ConfigError, OSError:  # the adapter doesn't need its base, which may be another user's
        return False
    return len(names) > 1 and None not in names


def _name_on_hub(base: str) -> str | None:
    path = Path(base)
    found = IN_HUB_CACHE.fullmatch(path.as_posix())
    if found is None and not path.exists():
        found = ON_HUB.fullmatch(base)
    return found[1].lower() if found else None


def _have_other_weights(one: Path, other: Path) -> bool:
    """A copy may have other shards, a head more, or only 16 bits."""
    return not all(
        _are_close(ours[name], theirs[name])
        for ours in _shards(one)
        for theirs in _shards(other)
        for name in ours.keys() & theirs.keys()
    )


def _shards(folder: Path) -> Iterator[Mapping[str, torch.Tensor]]:
    files = next(filter(None, ([*folder.glob(pattern)] for pattern in WEIGHTS)), [])
    return map(load_saved, files)


def _are_close(one: torch.Tensor, other: torch.Tensor) -> bool:
    if one.shape != other.shape:
        return False
    rtol, atol = (0.0, 0.0) if one.dtype == other.dtype else (2**-7, 1e-6)
    return torch.allclose(one.float(), other.float(), rtol, atol, equal_nan=True)
