"""Draws a partition: the samples of each client, by class."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
from matplotlib.ticker import MaxNLocator
from numpy.typing import NDArray

from flame.figures.canvas import COLUMN, Sheet, save
from flame.figures.styles import styled

NAMED = 40
"""Classes that the axis has room for."""


@styled()
def plot_partition(
    counts: NDArray[np.int64], classes: Sequence[str], out: Path, name: str
) -> list[Path]:
    """Draw counts (clients, classes) as a map, and return the files."""
    figure = Sheet().figure(COLUMN, 0.9 + 0.16 * np.clip(len(classes), 6, NAMED))
    axes = figure.subplots()
    image = axes.imshow(counts.T, cmap="Blues", vmin=0, aspect="auto")
    figure.colorbar(image, ax=axes, label="samples (count)")
    every = -(-len(classes) // NAMED)
    labels = [each if len(each) <= 24 else f"{each[:23]}…" for each in classes[::every]]
    axes.set_yticks(range(0, len(classes), every), labels, parse_math=False)
    axes.xaxis.set_major_locator(MaxNLocator(6, integer=True))
    axes.set_xlabel("client (number)")
    axes.grid(visible=False)
    return save(figure, out, name)
