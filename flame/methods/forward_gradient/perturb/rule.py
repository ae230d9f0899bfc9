"""The interface of a perturbation: from probes and slopes to an upload, and back.

A perturbation draws probes v_i. Once their slopes d_i are measured, it combines them into one
upload:

    ghat = (1/k) sum d_i v_i   over the k probes that are used

Client and server compute this sum with the same function (`upload`), in the order of the
probes and in float64. Slopes are rounded to the precision of theta, so that both sides use the same
numbers. The choice says which probes were used, if the seed alone doesn't determine it.
"""

from abc import abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.policies.policy import Policy
from flame.vectors import BLOCK, Layout, Vector, blocks

Wide = NDArray[np.float64]
Choice = tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Combined:
    """An upload.

    delta: its vector (p,).
    index: the probe it was made of; None for all.
    scalars: the slopes that were used, in order.
    """

    delta: Wide
    index: int | None
    scalars: Wide


class PerturbRule(Policy):
    """Base class of a perturbation.

    By default all probes are used, and none depend on u, the direction of the last commit.
    """

    @abstractmethod
    def draw(self, seed: int, layout: Layout, towards: Vector | None) -> Wide:
        """Return the probes (P, p). They may depend on nothing but the arguments.

        towards: u (p,), if `wants_direction`.
        """

    @abstractmethod
    def upload_shape(self, layout: Layout) -> tuple[int, int]:
        """Return the number of scalars and the length of the choice; their maxima, if they vary."""

    @property
    def effective_probes(self) -> float:
        """p E[cos^2] between upload and gradient: the number of random directions whose mean is as
        accurate.
        """
        return 1.0

    @property
    def measured_probes(self) -> int | None:
        """P, the number of probes that `draw` returns; None if it is unknown."""
        return None

    def combine(self, seed: int, slopes: Wide, probes: Wide) -> Combined:
        """Return the upload, given the slopes (P,) along the probes (P, p)."""
        return Combined(upload(slopes, probes), None, slopes)

    def choice(
        self, seed: int, layout: Layout, towards: Vector | None, index: int | None
    ) -> Choice:
        """Return what must be sent besides the scalars to rebuild the probes.

        towards: as for `draw`.
        index: of the `Combined` upload.
        """
        return ()

    def rebuild_probes(self, seed: int, layout: Layout, choice: Choice) -> Wide:
        """Return the probes (k, p) of an upload with this choice, with the same bits as `draw`."""
        return self.draw(seed, layout, None)

    def random_count(self, layout: Layout) -> int:
        """Return the number of random numbers needed to rebuild an upload; the maximum, if it
        varies.
        """
        return self.upload_shape(layout)[0] * layout.size

    def is_valid(self, seed: int, layout: Layout, scalars: int, choice: Choice) -> bool:
        """Whether an upload with this seed can have so many scalars and this choice."""
        return (scalars, len(choice)) == self.upload_shape(layout)

    def assign_seed(self, seed: int, turn: int) -> int:
        """Return the seed for the assignment number `turn`, if assignments take turns."""
        return seed

    def wants_direction(self, version: int, bin: int) -> bool:
        """Whether u is used for this bin."""
        return False


def upload(scalars: Vector, probes: Wide) -> Wide:
    """Return (1/k) sum d_i v_i, (p,), given k scalars and probes (k, p)."""
    slopes = scalars.astype(np.float64)
    if probes.shape[1] <= BLOCK:
        total: Wide = np.add.reduce(slopes[:, None] * probes, axis=0)
        return total / len(probes)
    # The same sum, with intermediate results that stay in the processor's cache.
    total, scratch = np.zeros(probes.shape[1]), np.empty(BLOCK)
    for part in blocks(len(total)):
        block = total[part]
        term = scratch[: len(block)]
        for slope, probe in zip(slopes, probes, strict=True):
            term[...] = probe[part]
            term *= slope
            block += term
        block /= len(probes)
    return total


def rebuilt(
    rule: PerturbRule, seed: int, layout: Layout, scalars: Vector, choice: Choice
) -> Vector:
    """Recompute an upload (p,) from its scalars and choice, in theta's dtype."""
    return upload(scalars, rule.rebuild_probes(seed, layout, choice)).astype(layout.dtype)


def choice_of(sent: Mapping[str, NDArray[Any]]) -> Choice:
    """Return the choice in an upload; () if it has none."""
    return tuple(sent["choice"].tolist()) if "choice" in sent else ()


def one_of(slopes: Wide, probes: Wide, index: int) -> Combined:
    """Return d v of a single probe."""
    own = slice(index, index + 1)
    return Combined(upload(slopes[own], probes[own]), index, slopes[own])
