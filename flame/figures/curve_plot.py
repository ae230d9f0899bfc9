"""Learning curves for scripts and notebooks, which keep their own settings of matplotlib."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from io import BytesIO
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from flame.analysis.saved_curves import read_learning
from flame.analysis.tables.row_names import by_arm
from flame.config.errors import explaining
from flame.cumulative_costs import FULL_AXES
from flame.errors import ConfigError, unknown
from flame.figures.axis_units import QUANTITIES
from flame.figures.canvas import Sheet, write
from flame.figures.families.family import USUAL
from flame.figures.families.learning_curves import Learning
from flame.figures.figure_input import Picture, Scene, as_notes
from flame.figures.layout import label_line
from flame.figures.script_plots import with_looks
from flame.figures.styles import styled
from flame.figures.text_escapes import keep_dollars
from flame.store.curve_file import run_at
from flame.store.digest_aliases import SameCode
from flame.system.attribute_hints import ListsMembers

SCREEN_PIXELS = 560
"""Width in a notebook."""


@dataclass(frozen=True)
class Drawing(ListsMembers):
    """A figure as wide as a paper's column, with its caption. It displays in Jupyter.

    figure: matplotlib's figure, which you may change.
    caption: what the figure shows, in words.
    """

    figure: Figure
    caption: str
    _has_users_style: bool = field(default=False, repr=False)

    def save(self, file: Path | str) -> None:
        """Write the figure, as PDF, PNG or SVG by the file's suffix.

        file: the path to write to.
        """
        Path(file).parent.mkdir(parents=True, exist_ok=True)
        with self._style():
            write(self.figure, Path(file))

    def _repr_png_(self) -> tuple[bytes, dict[str, Any]]:
        image = BytesIO()
        with self._style():
            self.figure.savefig(image, format="png")
        return image.getvalue(), {"width": SCREEN_PIXELS}

    def _style(self) -> AbstractContextManager[None]:
        return nullcontext() if self._has_users_style else styled()


def draw_curves(
    arms: Mapping[str, Sequence[Path]],
    x: str | None,
    y: str | None,
    target: float | None,
    labels: Mapping[str, str] | None = None,
    caveats: Mapping[str, Sequence[str]] | None = None,
    *,
    ax: Axes | None = None,
    legend: bool = True,
    **options: Any,
) -> Drawing:
    """Draw the runs of each name as one curve. Raises ConfigError.

    labels: replace names in the legend. caveats: follow names there, in brackets.
    ax, legend: as for `Results.plot`.
    options: further fields of `Learning`.
    """
    labels, caveats = by_arm(labels or {}, arms), caveats or {}
    for name in labels:
        if name not in arms:
            raise unknown("arm", name, list(arms), " in `labels`")
    if ax is not None and not isinstance(ax, Axes):
        what = f"`ax` must be one of matplotlib's Axes, but its type is `{type(ax).__name__}`"
        raise ConfigError(what, "give a single panel, as from `figure, ax = plt.subplots()`")
    if x is not None and x not in QUANTITIES:
        raise unknown("axis", x, list(QUANTITIES), "")
    joined = SameCode(path for paths in arms.values() for path in paths).joined
    runs = {
        name: [read_learning(joined(run_at(path))) for path in paths]
        for name, paths in arms.items()
    }
    ends = {name: f" ({', '.join(words)})" for name, words in caveats.items()}
    named = [
        replace(arm, name=labels.get(arm.key, arm.name + ends.get(arm.key, "")))
        for arm in with_looks(runs)
    ]
    scene = Scene(named, target, sheet=Sheet(legend="above" if legend else "none", axes=ax))
    if x in FULL_AXES and not scene.has_full_telemetry:
        raise ConfigError(f"a curve over `{x}` needs telemetry `full`", "run with --level full")
    fields = {"x": x or scene.usual_axis, "y": y or USUAL, **options}
    with explaining(Learning, fields):
        family = Learning.model_validate(fields)
    picture = family.picture(scene)
    if ax is not None:
        _finish_panel(picture, has_legend=legend)
    caption = " ".join([*picture.sentences, *as_notes(picture.warning)])
    return Drawing(picture.figure, caption, ax is not None)


def _finish_panel(picture: Picture, *, has_legend: bool) -> None:
    """The script goes on drawing, so matplotlib chooses the legend's place only when it saves."""
    (axes,) = picture.axes
    keep_dollars(axes)
    if picture.lines:
        picture.figure.draw_without_rendering()
    for line in picture.lines:
        label_line(*line)
    if has_legend:
        keep_dollars(axes.legend(*zip(*picture.entries, strict=True)))
