"""Numbers the owners of a table's rows as a run with `reading: legacy` did."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.data.owners import Owners, number_owners


def owners_as_read(values: NDArray[Any], reading: str) -> Owners:
    """Return the owners that a column names. Old runs took the names exactly as they were."""
    if reading != "legacy":
        return number_owners(values)
    names, numbers = np.unique(values, return_inverse=True)
    return Owners([*map(str, names)], numbers)
