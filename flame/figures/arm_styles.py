"""The looks of arms. A baseline has the same name, colour, line and marker in every figure, unless
another arm has its colour.

Colours are those of Okabe and Ito, and two of Paul Tol. Neighbours in the registry also differ in
line and marker, and bars have their names, so that figures work without colour.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import cycle

import matplotlib as mpl
from matplotlib.colors import to_hex, to_rgb
from matplotlib.markers import MarkerStyle

OWN_WIDTH = 1.4
"""Line width of the paper's own system, over that of the others."""
TINT = 0.45
"""The share of its colour in a bar that isn't emphasised. The rest is white."""
STROKE = ("colour", "line", "marker")

HATCHES = ("", "////", "....", "xxxx", "----", "\\\\\\\\", "++++", "oooo")


MARKERS = tuple(
    name
    for name, kind in MarkerStyle.markers.items()
    if isinstance(name, str) and len(name) == 1 and kind != "nothing"
)
"""Markers of matplotlib with a one-letter name."""


@dataclass(frozen=True, slots=True)
class Look:
    """How a baseline is shown.

    name: in legends.
    colour, line, marker: `assign_looks` fills in those that are empty.
    blind: name for anonymous review.
    own: whether it is the paper's own system, which is emphasised.
    chosen: the fields that the user has set. Such a look is never given another colour.
    """

    name: str
    colour: str = ""
    line: str = ""
    marker: str = ""
    own: bool = False
    blind: str | None = None
    chosen: frozenset[str] = frozenset()

    @property
    def width(self) -> float:
        """Line width."""
        return float(mpl.rcParams["lines.linewidth"]) * (OWN_WIDTH if self.own else 1)

    @property
    def ink(self) -> str:
        """The colour of its lines. In a style with light texts, black would vanish."""
        is_dark_style = min(to_rgb(mpl.rcParams["text.color"])) > 0.5
        is_flames_black = self.colour == BLACK and "colour" not in self.chosen
        return "#ffffff" if is_dark_style and is_flames_black else self.colour

    @property
    def fill(self) -> str:
        """The colour within its bars."""
        if self.own or "colour" in self.chosen:
            return self.colour
        red, green, blue = (1 - TINT * (1 - part) for part in to_rgb(self.colour))
        return to_hex((red, green, blue))

    def shown(self, *, blind: bool) -> str:
        """Return the name to show."""
        return (self.blind or "Ours") if blind and self.own else self.name


BLACK, ORANGE, SKY, GREEN, BLUE, VERMILION, PURPLE, GREY = (
    "#000000", "#E69F00", "#56B4E9", "#009E73", "#0072B2", "#D55E00", "#CC79A7", "#7f7f7f",
)  # fmt: skip
WINE, OLIVE = "#882255", "#999933"

REGISTRY = {
    "fluxtune_stable": Look("FluxTune-S", BLUE, "-", "o", own=True, blind="Ours"),
    "fluxtune_gate": Look("FluxTune-G", SKY, "--", "v", own=True, blind="Ours (gate)"),
    "fluxtune": Look("FluxTune", VERMILION, "-", "D"),
    "fluxtune_r1": Look("R1", BLUE, ":", "<"),
    "fluxtune_r2": Look("R2", GREEN, "-.", ">"),
    "fluxtune_r3": Look("R3", PURPLE, (0, (5, 1, 1, 1)), "d"),  # type: ignore[arg-type]
    "fluxtune_resend": Look("FluxTune (resends)", GREY, ":", "+"),
    "fluxtune_sync": Look("FluxTune-S (sync)", SKY, ":", "p", own=True, blind="Ours (sync)"),
    "fluxtune_bp": Look("FluxTune-S (backprop)", GREY, "-", "P", own=True, blind="Ours (backprop)"),
    "fluxtune_simplified": Look("FluxTune (simplified)", BLUE, "-.", "v"),
    "fluxtune_annealed": Look("FluxTune (annealed)", GREEN, "-", "*"),
    "fwdllm": Look("FwdLLM", BLACK, "--", "o"),
    "fwdllm_paper": Look("FwdLLM (paper)", GREEN, "-", "X"),
    "fwdllm_plus": Look("FwdLLM++", SKY, "-.", "^"),
    "fedbuff_forward": Look("FedBuff-FG", PURPLE, "-", "h"),
    "fedbuff_forward_lap": Look("FedBuff-FG (by lap)", SKY, "--", "h"),
    "felix_forward": Look("Felix-FG", GREEN, "-", "p"),
    "felix_forward_lap": Look("Felix-FG (by lap)", GREY, "--", "p"),
    "async_goal": Look("Async", GREEN, "--", "P"),
    "backprop": Look("FedSGD", GREY, "-", "x"),
    "fedbuff": Look("FedBuff", PURPLE, "-.", "h"),
    "fedasync": Look("FedAsync", GREEN, "--", "D"),
    "fedavg": Look("FedAvg", BLACK, "-", "s"),
    "fedprox": Look("FedProx", SKY, "-.", "o"),
    "scaffold": Look("SCAFFOLD", BLUE, "-", "v"),
    "oort": Look("Oort", ORANGE, "--", "^"),
    "fedavg_ft": Look("FedAvg-FT", BLUE, "--", "s"),
    "ditto": Look("Ditto", VERMILION, ":", "D"),
    "fedper": Look("FedPer", GREEN, ":", "v"),
    "fedrep": Look("FedRep", ORANGE, "-", ">"),
    "fedbn": Look("FedBN", GREY, "-.", "P"),
    "lg_fedavg": Look("LG-FedAvg", OLIVE, "--", "X"),
    "fedbabu": Look("FedBABU", PURPLE, "-.", "p"),
    "per_fedavg": Look("Per-FedAvg", SKY, ":", "h"),
    "pfedme": Look("pFedMe", WINE, "-", "<"),
    "apfl": Look("APFL", GREY, "--", "d"),
    "diloco": Look("DiLoCo", GREEN, "-.", "d"),
    "spry": Look("Split-FG", GREEN, ":", "*"),
    "spry_authors": Look("Spry", VERMILION, "-.", "*"),
    "fedkseed": Look("FedKSeed", BLUE, "-", "^"),
    "decomfl": Look("DeComFL", GREEN, ":", "o"),
    "ffa_lora": Look("FFA-LoRA", ORANGE, "-.", "<"),
    "flexlora": Look("FlexLoRA", SKY, "--", ">"),
    "scalars": Look("Scalars", PURPLE, "--", "H"),
}
"""Styles of the shipped baselines. FG stands for forward gradients."""

SPARE = (
    Look("", BLUE, "-", "o"),
    Look("", VERMILION, "--", "s"),
    Look("", BLACK, "-.", "D"),
    Look("", GREEN, ":", "^"),
    Look("", PURPLE, "-", "v"),
    Look("", ORANGE, "--", "P"),
    Look("", SKY, "-.", "X"),
    Look("", GREY, ":", "*"),
    Look("", WINE, "--", "<"),
    Look("", OLIVE, "-", "h"),
)
"""Styles for other baselines, in turn."""


def assign_looks(keys: Iterable[str], known: Mapping[str, Look]) -> dict[str, Look]:
    """Return a look for each key: its own, or a spare one. Up to ten differ in their colour, unless
    the user has chosen the same.
    """
    keys = [*keys]
    found = {key: known[key] for key in keys if key in known}
    taken = {(look.colour, look.marker) for look in found.values()}
    colours = {look.colour for look in found.values()}
    spare = [look for look in SPARE if (look.colour, look.marker) not in taken] or list(SPARE)
    markers = {look.marker for look in found.values()}
    spare.sort(key=lambda look: (look.colour in colours, look.marker in markers))
    spares = cycle(spare)
    for key in keys:
        look = found.get(key, Look(key))
        if lacking := [field for field in STROKE if not getattr(look, field)]:
            other = next(spares)
            found[key] = replace(look, **{field: getattr(other, field) for field in lacking})
    for key in reversed(keys) if len(keys) <= len(SPARE) else ():
        used = [look.colour for look in found.values()]
        if found[key] == REGISTRY.get(key) and used.count(found[key].colour) > 1:
            free = next(look.colour for look in SPARE if look.colour not in used)
            found[key] = replace(found[key], colour=free)
    return found
