"""What a drawn figure shows."""

from pathlib import Path

from matplotlib.figure import Figure

from flame.figures.arms import ArmSet
from flame.figures.figs_file import Figs
from flame.figures.figure_input import Picture, Style
from flame.figures.figure_set import FigureSet


def drawn(file: Path, name: str, style: Style | None = None) -> Picture:
    """Return one figure of a file, without saving it."""
    figs = Figs(file)
    style = style or Style()
    cast = ArmSet(figs, figs.folder / figs.head.runs, {}, blind=style.blind)
    return FigureSet(figs, cast, style, figs.folder / figs.head.runs).draw(name)


def words(figure: Figure) -> set[str]:
    """Return every visible text of a figure."""
    from matplotlib.text import Text

    return {
        text.get_text()
        for text in figure.findobj(Text)
        if isinstance(text, Text) and text.get_visible()
    }
