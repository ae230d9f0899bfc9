"""The masks of graphs, as PyTorch Geometric has them: `train_mask`, `val_mask` and `test_mask`.

Each dataset uses the labels of its own mask; the others become -100. A task with its own loss or
metrics may read the labels in any way, so it keeps them all, and gets a warning.
"""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor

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


def unused_mask(samples: Samples, split: str, name: str) -> str | None:
    """Warn if labels that are given to the task have masks, and aren't masked by them.

    name: of the function that has returned the samples.
    """
    found = [each for each in MASKS.values() if _mask(samples.x, each) is not None]
    if not found or samples.y is None:
        return None
    masked = masked_labels(samples, split)
    if masked is not None and torch.equal(masked, samples.y):
        return None
    return (
        f"the samples of `{name}` have `{'` and `'.join(found)}`, but flame passes on all their"
        f" labels: it applies `{MASKS[split]}` only to classes, and only with the default loss and"
        " metrics. Unless your code applies it, set the labels that mustn't count to -100"
    )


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
