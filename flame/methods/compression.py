"""How the pseudo-gradient of an upload is compressed: not at all, to 8 bits, or to its largest
entries.

With error feedback: the client adds what it didn't send to its next upload (Seide et al.,
Interspeech 2014; Stich et al., NeurIPS 2018). Other arrays of an upload aren't compressed.

`feddyn`, `fedasync`, `fedrep`, `fedbn` and `up: seeds` can't be compressed. `wire_dtype` doesn't
round slopes, the updates of `fedasync` and `feddyn`, or SCAFFOLD's change of a control variate.
"""

from abc import abstractmethod
from typing import Annotated, ClassVar, Literal

import numpy as np
from pydantic import Field

from flame.methods.method import Bag, Spec
from flame.policies.policy import Policy
from flame.vectors import Layout, Vector


class UpRule(Policy):
    """Base class of a compression rule."""

    remembers: ClassVar[bool] = True
    """Whether the client keeps what it didn't send."""

    @abstractmethod
    def specs(self, delta: Spec, layout: Layout) -> dict[str, Spec]:
        """Return the arrays that are sent instead of `delta`."""

    @abstractmethod
    def encode(self, delta: Vector, layout: Layout) -> Bag:
        """Compress `delta` into these arrays."""

    @abstractmethod
    def decode(self, sent: Bag, layout: Layout) -> Vector:
        """Return the vector (p,) that the arrays stand for."""

    def fault(self, sent: Bag, layout: Layout) -> str | None:
        """Say what is wrong with arrays whose shapes match `specs`; None if nothing is."""
        return None


class Full(UpRule):
    """No compression. Values are rounded to `wire_dtype`."""

    remembers: ClassVar[bool] = False
    type: Literal["full"] = "full"

    def specs(self, delta: Spec, layout: Layout) -> dict[str, Spec]:
        return {"delta": delta}

    def encode(self, delta: Vector, layout: Layout) -> Bag:
        return {"delta": delta}

    def decode(self, sent: Bag, layout: Layout) -> Vector:
        return sent["delta"]


WHOLE = Full()


class Int8(UpRule):
    """One byte per entry and one scale per tensor, so that the largest entry becomes 127."""

    type: Literal["int8"] = "int8"

    def specs(self, delta: Spec, layout: Layout) -> dict[str, Spec]:
        scales = Spec(delta.dtype, (len(layout.names),), exact=True)
        return {"delta": Spec("int8", delta.shape, exact=True), "scales": scales}

    def encode(self, delta: Vector, layout: Layout) -> Bag:
        """Round to the nearest level.

        A non-finite entry makes its scale non-finite, so the server still detects it.
        """
        levels, scales = np.zeros(len(delta), np.int8), np.zeros(len(layout.names), delta.dtype)
        for at, (_, part, _) in enumerate(layout.slices()):
            scale = scales[at] = np.max(np.abs(delta[part]), initial=0) / 127
            if scale and np.isfinite(scale):
                levels[part] = np.clip(np.rint(delta[part] / scale), -127, 127)
        return {"delta": levels, "scales": scales}

    def decode(self, sent: Bag, layout: Layout) -> Vector:
        sizes = [part.stop - part.start for _, part, _ in layout.slices()]
        with np.errstate(invalid="ignore"):
            delta: Vector = np.repeat(sent["scales"], sizes) * sent["delta"].astype(layout.dtype)
        return delta


class TopK(UpRule):
    """The entries with the largest magnitude, and their positions.

    share: fraction of the entries to send; at least one is sent.
    """

    type: Literal["top_k"] = "top_k"
    share: Annotated[float, Field(gt=0, le=1)] = 0.01

    def specs(self, delta: Spec, layout: Layout) -> dict[str, Spec]:
        """Return k values, and k positions of four bytes each."""
        count = self._count(layout)
        return {
            "delta": Spec(delta.dtype, (count,)),
            "places": Spec("int32", (count,), exact=True),
        }

    def encode(self, delta: Vector, layout: Layout) -> Bag:
        """Order the entries by position. Among equal entries the first ones are sent."""
        count, sizes = self._count(layout), np.nan_to_num(np.abs(delta), nan=np.inf, posinf=np.inf)
        edge = np.partition(sizes, len(sizes) - count)[len(sizes) - count]
        above = np.flatnonzero(sizes > edge)
        level = np.flatnonzero(sizes == edge)[: count - len(above)]
        places = np.sort(np.concatenate([above, level]))
        return {"delta": delta[places], "places": places.astype(np.int32)}

    def decode(self, sent: Bag, layout: Layout) -> Vector:
        """Return the vector with zeros at all other positions."""
        delta = np.zeros(layout.size, layout.dtype)
        delta[sent["places"]] = sent["delta"]
        return delta

    def fault(self, sent: Bag, layout: Layout) -> str | None:
        """Check that positions ascend and are inside the vector."""
        places = sent["places"].astype(np.int64)
        if places[0] >= 0 and places[-1] < layout.size and (np.diff(places) > 0).all():
            return None
        return f"has `places` that aren't {len(places)} ascending positions below {layout.size}"

    def _count(self, layout: Layout) -> int:
        return max(1, round(self.share * layout.size))
