"""Learning curves for scripts and notebooks, which keep their own settings of matplotlib."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from io import BytesIO
from pathlib import Path
from typing import Any

import matplotlib as mpl
from matplotlib.figure import Figure

from flame.analysis.saved import read_learning
from flame.config.errors import explaining
from flame.costs import FULL_AXES
from flame.errors import ConfigError, unknown
from flame.figures import looks
from flame.figures.canvas import write
from flame.figures.families.learning import USUAL, Learning
from flame.figures.literal import keep_dollars
from flame.figures.page import with_looks
from flame.figures.scene import Scene
from flame.figures.units import QUANTITIES
from flame.system.members import ListsMembers
from flame.telemetry.curve_file import run_at
from flame.telemetry.same_code import SameCode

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

    def save(self, file: Path | str) -> None:
        """Write the figure, as PDF, PNG or SVG by the file's suffix.

        file: the path to write to.
        """
        Path(file).parent.mkdir(parents=True, exist_ok=True)
        with mpl.rc_context():
            looks.use()
            write(self.figure, Path(file))

    def _repr_png_(self) -> tuple[bytes, dict[str, Any]]:
        image = BytesIO()
        with mpl.rc_context():
            looks.use()
            self.figure.savefig(image, format="png")
        return image.getvalue(), {"width": SCREEN_PIXELS}


def draw_curves(
    arms: Mapping[str, Sequence[Path]],
    x: str | None,
    y: str | None,
    target: float | None,
    labels: Mapping[str, str] | None = None,
    caveats: Mapping[str, Sequence[str]] | None = None,
    **options: Any,
) -> Drawing:
    """Draw the runs of each name as one curve. Raises ConfigError.

    labels: replace names in the legend. caveats: follow names there, in brackets.
    options: further fields of `Learning`.
    """
    labels, caveats = labels or {}, caveats or {}
    for name in labels:
        if name not in arms:
            raise unknown("arm", name, list(arms), " in `labels`")
    if x is not None and x not in QUANTITIES:
        raise unknown("axis", x, list(QUANTITIES), "")
    joined = SameCode(path for paths in arms.values() for path in paths).joined
    runs = {
        name: [read_learning(joined(run_at(path))) for path in paths]
        for name, paths in arms.items()
    }
    ends = {name: f" ({', '.join(words)})" for name, words in caveats.items()}
    styled = [
        replace(arm, name=labels.get(arm.key, arm.name + ends.get(arm.key, "")))
        for arm in with_looks(runs)
    ]
    scene = Scene(styled, target)
    if x in FULL_AXES and not scene.has_full_telemetry:
        raise ConfigError(f"a curve over `{x}` needs telemetry `full`", "run with --level full")
    fields = {"x": x or scene.usual_axis, "y": y or USUAL, **options}
    with explaining(Learning, fields):
        family = Learning.model_validate(fields)
    with mpl.rc_context():
        picture = family.picture(scene)
        keep_dollars(picture.figure)
    return Drawing(picture.figure, "; ".join(filter(None, [picture.caption, picture.warning])))
