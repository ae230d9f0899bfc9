"""The masks of graphs, as PyTorch Geometric has them: `train_mask`, `val_mask` and `test_mask`.

Each dataset uses the labels of its own mask; the others become -100. A task with its own loss or
metrics may read the labels in any way, so it keeps them all, and must not depend on the others.
"""

from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import Tensor

from flame.system.warning import Doubt, Refusal
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import IGNORED

MASKS = {"train": "train_mask", "validation": "val_mask", "test": "test_mask"}


def masked_labels(samples: Samples, split: str) -> Tensor | None:
    """Return the labels that count in a split; None unless its mask has a value for each label."""
    mask, y = _mask(samples.x, MASKS[split]), samples.y
    if not (isinstance(mask, Tensor) and isinstance(y, Tensor) and y.dtype == torch.int64):
        return None
    if mask.dtype not in (torch.bool, torch.uint8) or mask.numel() != y.numel():
        return None
    return y.where(mask.bool().view(y.shape), IGNORED)


def masks_of(samples: Samples) -> list[str]:
    """Return the names of the masks that the inputs have."""
    return [each for each in MASKS.values() if _mask(samples.x, each) is not None]


def unused_mask(
    samples: Samples, name: str, measure: Callable[[Tensor], Any]
) -> str | Doubt | None:
    """Say if the labels of another split count, or if flame can't tell.

    samples: with the labels that the task gets. name: of the function that has returned them.
    measure: returns the loss, or for test samples the score, with other labels.
    """
    if not masks_of(samples) or not isinstance(y := samples.y, Tensor):
        return None
    own, other = (MASKS["train"], MASKS["test"])[:: 1 if "train" in name else -1]
    remedy = f"use only the labels of `{own}`, or set the others to -100"
    mask, forbidden = _mask(samples.x, own), _mask(samples.x, other)
    if not all(_fits(each, y) for each in (mask, forbidden) if each is not None):
        return f"flame can't apply the masks of `{name}`, and passes on all their labels; {remedy}"
    if mask is None or forbidden is None:
        return None
    rows = y.reshape(mask.numel(), -1)
    is_foreign = forbidden.bool().flatten() & ~mask.bool().flatten() & (rows != IGNORED).all(1)
    changed = rows.clone()
    changed[is_foreign] = rows[is_foreign].roll(1, 0)
    try:
        if torch.equal(changed, rows) or repr(measure(changed.view(y.shape))) == repr(measure(y)):
            return None
    except Exception:  # user code may raise anything for so few samples, or for these labels
        return None
    return Refusal(
        f"the labels of `{other}` would count for `{name}`, since flame applies masks only to"
        " classes, with the default loss and metrics",
        remedy,
    )


def _fits(mask: Any, y: Tensor) -> bool:
    is_mask = isinstance(mask, Tensor) and mask.dtype in (torch.bool, torch.uint8)
    return is_mask and mask.shape == y.shape[: mask.dim()]


def masked_twice(given: Any, passed_on: Any, name: str) -> str | None:
    """Warn if a mask leaves out more of labels that may have been split by hand already."""
    if passed_on is given or not (given == IGNORED).any() or torch.equal(given, passed_on):
        return None
    return (
        f"some labels of `{name}` are -100, and its graph's mask leaves out more. If your labels"
        " are the split, delete the masks"
    )


def _mask(x: Any, name: str) -> Any:
    if isinstance(x, tuple):  # several arguments of the model
        return next((found for each in x if (found := _mask(each, name)) is not None), None)
    x = getattr(x, "ndata", x)  # where DGL keeps them
    return x.get(name) if isinstance(x, Mapping) else getattr(x, name, None)
