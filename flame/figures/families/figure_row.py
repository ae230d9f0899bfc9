"""Other figures of the file side by side, as wide as a page, with one legend."""

from collections import defaultdict
from dataclasses import replace
from string import ascii_lowercase
from typing import ClassVar, Literal, Self

from matplotlib.lines import Line2D
from pydantic import Field, model_validator

from flame.errors import Misfit
from flame.figures.canvas import begin_title
from flame.figures.families.family import Family
from flame.figures.figure_input import Picture, Scene
from flame.figures.legends import Entry

SIZE = (7.0, 2.1)
"""In inches."""


class Row(Family):
    """Other figures side by side, as wide as a page, with one legend and the letters (a), (b), (c).

    A panel keeps its `axes` and its caption, and takes the row's `style`. The row's own `axes` are
    for all panels. The legend stands above them, whatever `legend.loc` says, and has only
    names, without peaks or medians.

    panels: the names of these figures, from the left. Each must have a single pair of axes.
    """

    family: Literal["row"] = "row"
    panels: tuple[str, ...] = Field(min_length=1, max_length=len(ascii_lowercase))
    of_arms: ClassVar[bool] = False
    _refused: ClassVar[tuple[str, ...]] = ("arms", "mixed", "target")

    @model_validator(mode="after")
    def _without_arms(self) -> Self:
        for key in sorted(self.model_fields_set.intersection(self._refused)):
            raise Misfit(f"`{key}` has no effect on a row", "set it in the figures of its panels")
        styles = self.style if isinstance(self.style, tuple) else [self.style]
        if any(isinstance(style, dict) and "legend.loc" in style for style in styles):
            raise Misfit("`legend.loc` has no effect on a row", "remove it: the legend is above")
        return self

    def sketch(self, scene: Scene) -> Picture:
        assert scene.draw_panel is not None
        figure, apart = scene.sheet.figure(*SIZE), {"wspace": 0.05}
        row = list(figure.subplots(1, len(self.panels), squeeze=False, gridspec_kw=apart)[0])
        sheet = replace(scene.sheet, legend="none", parts=[])
        panels = [
            scene.draw_panel(name, replace(sheet, axes=axes))
            for name, axes in zip(self.panels, row, strict=True)
        ]
        panels = [Family._adjusted(self, panel) for panel in panels]
        for letter, axes in zip(ascii_lowercase, row, strict=False):
            begin_title(axes, f"({letter})", " ")
        entries = {(entry[1], _stroke(entry)): entry for panel in panels for entry in panel.entries}
        strokes = [stroke for _, stroke in entries if stroke]
        alike = ", ".join(name for name, stroke in entries if strokes.count(stroke) > 1)
        return Picture(
            row,
            _sentences(panels),
            alike and f"the legend has the same line for {alike}; give them other `looks`",
            entries=[*entries.values()],
            lines=[line for panel in panels for line in panel.lines],
            inner=[value for panel in panels for value in panel.inner],
            limited=[axis for panel in panels for axis in panel.limited],
        )

    def _adjusted(self, picture: Picture) -> Picture:
        """Its panels have got its `axes` one by one, before their letters."""
        return picture


def _stroke(entry: Entry) -> str:
    """Return what tells a curve from others; nothing for a part of a bar."""
    line = entry[0][0] if isinstance(entry[0], tuple) else entry[0]
    return f"{line.get_color()} {line.get_marker()}" if isinstance(line, Line2D) else ""


def _sentences(panels: list[Picture]) -> list[str]:
    """Say each thing once: first what holds for all panels, then the rest after their letters."""
    letters = defaultdict[str, list[str]](list)
    for letter, panel in zip(ascii_lowercase, panels, strict=False):
        for sentence in panel.sentences:
            letters[sentence].append(letter)
    groups: dict[str, list[str]] = {"": []}
    for sentence, own in letters.items():
        start = "" if len(own) == len(panels) else f"({', '.join(own)}) "
        groups.setdefault(start, []).append(sentence)
    return [start + " ".join(group) for start, group in groups.items() if group]
