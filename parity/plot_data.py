"""The data that a rung compared, kept to draw it in the portal.

Exhibits don't affect any verdict, and a rung needs none.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray


@dataclass(frozen=True, slots=True, eq=False)
class SampleExhibit:
    """Both samples of one statistic. One is empty if only one run was checked.

    aligned: value i of one run belongs to value i of the other.
    """

    real: NDArray[np.float64]
    sim: NDArray[np.float64]
    aligned: bool


@dataclass(frozen=True, slots=True, eq=False)
class SequenceExhibit:
    """Where two sequences differ.

    what: what an element is, in the plural.
    parted: whether they do, for each element.
    """

    what: str
    parted: Sequence[bool]


Exhibit = SampleExhibit | SequenceExhibit
