"""The 1 797 handwritten digits that come with scikit-learn, and so need no download."""

from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from flame.data.folder_search import check_split

TRAINED = 1500


def load_digits(split: Literal["train", "test"]) -> tuple[NDArray[Any], NDArray[Any]]:
    """Return 1 500 or 297 grey images of 16 x 16 pixels, and their ten classes.

    split: which part of the data set to load.
    """
    from sklearn import datasets

    check_split(split)
    x, y = datasets.load_digits(return_X_y=True)
    # They have 8 x 8 pixels from 0 to 16, which is too small for a CNN.
    x = np.kron(x.reshape(-1, 1, 8, 8) * 255 / 16, np.ones((2, 2))).astype("uint8")
    part = slice(TRAINED) if split == "train" else slice(TRAINED, None)
    return x[part], y[part]
