"""The data that a rung compared, kept to draw it in the portal.

Exhibits don't affect any verdict, and a rung needs none.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

MOST = 20_000
"""How many values of a sample are kept for drawing."""


@dataclass(frozen=True, slots=True, eq=False)
class Samples:
    """Both samples of one statistic. One is empty if only one run was checked.

    aligned: value i of one run belongs to value i of the other.
    """

    real: NDArray[np.float64]
    sim: NDArray[np.float64]
    aligned: bool

    @classmethod
    def thinned(
        cls, real: NDArray[np.float64], sim: NDArray[np.float64], aligned: bool
    ) -> "Samples":
        """Keep evenly spaced values of aligned samples, and evenly spaced quantiles of others."""
        one, two = (
            _spread(side if aligned or side.size <= MOST else np.sort(side)) for side in (real, sim)
        )
        return cls(one, two, aligned)


def _spread(values: NDArray[np.float64]) -> NDArray[np.float64]:
    return (
        values
        if values.size <= MOST
        else values[np.linspace(0, values.size - 1, MOST).astype(np.int64)]
    )


@dataclass(frozen=True, slots=True, eq=False)
class Sequences:
    """Where two sequences differ.

    what: what an element is, in the plural.
    parted: whether they do, for each element.
    """

    what: str
    parted: Sequence[bool]


Exhibit = Samples | Sequences
