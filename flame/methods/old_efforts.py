"""The effort as release 0.7 inferred it, from the calls of `client.loss`.

Only a resumed run of that release uses it, since its stored counts are scaled to these numbers.
"""

from collections.abc import Sequence
from typing import Any

from flame.core.effort import Effort
from flame.tasks.pytorch.nested import tensors
from flame.tasks.pytorch.objective import Batch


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

    def effort(self, steps: Sequence[tuple[int, bool]], drawn: int) -> Effort:
        """steps: the number of each one's batch, and whether `client.step` took it."""
        shown = {batch for batch, _ in self._samples}
        if shown and all(batch in shown for batch, is_step in steps if is_step):
            return Effort(len(self._samples), sum(self._samples.values()) or None, drawn)
        return Effort(max([len(steps), *(batch for batch, _ in steps)]), None, drawn)
