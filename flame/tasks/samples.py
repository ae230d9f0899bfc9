"""Inputs and labels of a user's data, as tensors."""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.utils.data import default_collate

Inputs = Tensor | dict[str, Tensor]
LABELS = ("label", "labels", "y", "target")
"""Names of the column with labels, if samples are mappings."""


def inputs_and_labels(data: Any) -> tuple[Inputs, Tensor]:
    """Return inputs and labels of all samples."""
    if isinstance(data, tuple | list) and len(data) == 2:
        return _tensor(data[0]), _tensor(data[1])
    samples = data.with_format("torch") if hasattr(data, "with_format") else data
    rows = default_collate([samples[number] for number in range(len(samples))])
    if not isinstance(rows, Mapping):
        x, y = rows
        return x, y
    label = next((name for name in LABELS if name in rows), None)
    if label is None:
        raise ValueError(f"its samples have {', '.join(rows)}, but none of {', '.join(LABELS)}")
    x = {name: _tensor(values) for name, values in rows.items() if name != label}
    return (next(iter(x.values())) if len(x) == 1 else x), _tensor(rows[label])


def _tensor(values: Any) -> Tensor:
    return (
        values.detach().clone() if isinstance(values, Tensor) else torch.tensor(np.asarray(values))
    )


def arguments(x: Inputs) -> tuple[tuple[Tensor, ...], dict[str, Tensor]]:
    """Return the arguments for calling the module."""
    if isinstance(x, dict):
        return (), {name: _as_images(each) for name, each in x.items()}
    return (_as_images(x),), {}


def _as_images(x: Tensor) -> Tensor:
    """Put the channels of images (b, c, h, w) last in memory, which makes a small CNN a fifth
    faster, and convert bytes to floats. Other inputs stay as they are.
    """
    if x.dim() != 4:
        return x
    rows = x.movedim(1, -1).clone(memory_format=torch.contiguous_format).movedim(-1, 1)
    return rows.float() / 255 if x.dtype == torch.uint8 else rows


def take(x: Inputs, rows: Any) -> Inputs:
    if isinstance(x, dict):
        return {name: take_rows(each, rows) for name, each in x.items()}
    return take_rows(x, rows)


def take_rows(values: Tensor, rows: Any) -> Tensor:
    """Return `values[rows]`. For a few rows torch's own indexing takes three times as long."""
    if isinstance(rows, np.ndarray) and rows.ndim == 1 and rows.dtype == np.int64:
        return values.index_select(0, torch.from_numpy(rows))
    return values[rows]


def arrays(x: Inputs) -> Iterator[Tensor]:
    yield from x.values() if isinstance(x, dict) else (x,)
