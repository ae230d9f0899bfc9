"""The effort as release 0.7 inferred it, from the calls of `client.loss`.

Only a resumed run of that release uses it, since its stored counts are scaled to these numbers.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from flame.core.effort import Effort
from flame.tasks.pytorch.nested import tensors
from flame.tasks.pytorch.objective import Batch

if TYPE_CHECKING:
    from flame.methods.torch_client import BatchLoss


class LossCalls:
    """All losses between two batches or steps are one pass."""

    def __init__(self) -> None:
        self._samples: dict[tuple[int, int], int] = {}

    def note(self, outputs: Any, y: Any, batch: Batch | None, moment: tuple[int, int]) -> None:
        """moment: the numbers of batches and of steps so far."""
        size = whole = batch.samples.size if batch else 1
        made_by = getattr(outputs, "grad_fn", None)
        are_picked = made_by is not None and made_by.name().startswith(("Index", "Slice"))
        if (batch is None or y is not batch.y) and not are_picked:
            size = next((len(each) for each in tensors(y) if each.dim()), whole)
        so_far = self._samples.get(moment, 0)
        self._samples[moment] = max(so_far, size, min(so_far + size, whole))

    def effort(self, steps: "Sequence[BatchLoss]", drawn: int) -> Effort:
        shown = {batch for batch, _ in self._samples}
        if shown and all(step.batch in shown for step in steps if step.is_step):
            return Effort(len(self._samples), sum(self._samples.values()) or None, drawn)
        return Effort(max([len(steps), *(step.batch for step in steps)]), None, drawn)
