"""What a figure's `axes` may set."""

from collections.abc import Sequence
from typing import Literal, Self

from matplotlib.axes import Axes
from matplotlib.ticker import FixedLocator
from pydantic import model_validator

from flame.errors import Misfit
from flame.figures.canvas import begin_title
from flame.policies.policy import Frozen

Scale = Literal["linear", "log", "symlog", "logit"]
Limits = tuple[float | None, float | None]


class AxesSettings(Frozen):
    """Labels, limits, scales, ticks and the title, named as in matplotlib's `Axes.set`. Numbers are
    in the unit that the axis shows. With `below`, the settings of y are for the upper panel.

    title: stands above the panel. In a row, it follows the panel's letter.
    xlabel, ylabel: replace the usual labels.
    xlim, ylim: the two ends of the axis; `null` leaves one as it is.
    xscale, yscale: the kind of the axis.
    xticks, yticks: the places of the ticks.
    xticklabels, yticklabels: a text for each of these, or for each bar.
    """

    title: str | None = None
    xlabel: str | None = None
    ylabel: str | None = None
    xlim: Limits | None = None
    ylim: Limits | None = None
    xscale: Scale | None = None
    yscale: Scale | None = None
    xticks: tuple[float, ...] | None = None
    yticks: tuple[float, ...] | None = None
    xticklabels: tuple[str, ...] | None = None
    yticklabels: tuple[str, ...] | None = None

    @model_validator(mode="after")
    def _two_ends(self) -> Self:
        for limits in filter(None, (self.xlim, self.ylim)):
            if limits[0] is not None and limits[0] == limits[1]:
                raise Misfit("the two ends of an axis are equal", "give two different ones")
        return self

    def apply(self, stack: Sequence[Axes]) -> None:
        """Set panels that lie one above the other. Raises ValueError."""
        if self.title is not None:
            begin_title(stack[0], self.title, "\n")
        self._set(stack[-1], "x")
        quantity = next(filter(None, (axes.get_ylabel() for axes in stack)), "")
        for axes in [axes for axes in stack if axes.get_ylabel() in ("", quantity)]:
            self._set(axes, "y", has_label=axes.get_ylabel() == quantity)

    def _set(self, axes: Axes, name: str, *, has_label: bool = True) -> None:
        keys = ("label", "scale", "ticks", "ticklabels", "lim")
        label, scale, ticks, texts, limits = (getattr(self, name + key) for key in keys)
        axis = axes.xaxis if name == "x" else axes.yaxis
        if label is not None and has_label:
            axis.set_label_text(label)
        if scale is not None and scale != axis.get_scale():
            axes.set(**{f"{name}scale": scale})
            axes.autoscale(axis=name)  # type: ignore[arg-type]  # the old limits may include 0
        if ticks is not None:
            axis.set_ticks(ticks)
            axis.set_ticks([], minor=True)
            if axis.get_scale() != "linear":  # its own format would leave most of them blank
                axis.set_major_formatter("{x:g}")
        if texts is not None:
            is_listed = isinstance(axis.get_major_locator(), FixedLocator)
            if not is_listed or len(texts) != len(axis.get_ticklocs()):
                raise ValueError(f"`{name}ticklabels` needs one of `{name}ticks` for each text")
            axis.set_ticklabels(texts)
        if limits is not None:
            if axis.get_scale() == "log" and any(end is not None and end <= 0 for end in limits):
                raise ValueError(f"`{name}lim` of a logarithmic axis must be above 0")
            axes.set(**{f"{name}lim": limits})
        axis.get_ticklocs()  # it raises if a logarithmic axis has nothing to show
