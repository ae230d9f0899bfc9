"""The input of a figure: its arms and style."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import Rectangle
from matplotlib.text import Text

from flame.analysis.costs.time_breakdown import Activity
from flame.analysis.measures import COLUMN_TITLES
from flame.analysis.run_metrics import LearningRun, main_metric
from flame.config.experiments import Experiments
from flame.config.wording.terms import is_in_rounds
from flame.errors import ConfigError
from flame.figures.anonymization import Aliases
from flame.figures.arm_styles import REGISTRY, Look
from flame.figures.canvas import Sheet
from flame.figures.legends import Entry
from flame.policies.server_log import BUILT_IN
from flame.store.arms import is_finished

CutoffMode = Literal["none", "peak_acc", "last_improvement"]


@dataclass(frozen=True, slots=True)
class StyledArm:
    """One arm: runs of one condition with different seeds.

    published_peak, published_peak_s: a paper's highest score for it, and the time until then.
    """

    key: str
    name: str
    look: Look
    runs: Sequence[LearningRun]
    published_peak: float | None = None
    published_peak_s: float | None = None

    @property
    def activities(self) -> list[Activity]:
        """Those of its runs, if they have telemetry `full`."""
        return [run.activity for run in self.runs if run.activity is not None]

    @property
    def is_finished(self) -> bool:
        """Whether their stop rules have ended all its runs."""
        return all(is_finished(learned.run) for learned in self.runs)


@dataclass(frozen=True, slots=True)
class Style:
    """Options for drawing.

    smooth: points of a curve for a centred running mean, one more if even; 0 for none. Below 1,
        the weight of the past in an exponential average.
    cutoff: where curves end.
    blind: hide the name of the paper's own system.
    """

    smooth: float = 0
    cutoff: CutoffMode = "none"
    blind: bool = False

    def __post_init__(self) -> None:
        if not (0 <= self.smooth < 1 or float(self.smooth).is_integer()):
            raise ConfigError(
                f"`--smooth {self.smooth:g}` is neither a count nor a weight below 1",
                "use one like `--smooth 5` or `--smooth 0.7`",
            )


@dataclass(frozen=True, slots=True)
class Scene:
    """The input of a figure. target: a score; registry, folder: for sweeps.
    home: the folder in which the paths of files begin.
    looks: of the baselines of sweeps.
    aliases: of the names that `style.blind` hides.
    draw_panel: draws another figure of the file, by its name.
    """

    arms: Sequence[StyledArm]
    target: float | None = None
    style: Style = field(default_factory=Style)
    registry: Experiments | None = None
    folder: Path | None = None
    home: Path = Path()
    looks: Mapping[str, Look] = field(default_factory=lambda: REGISTRY)
    aliases: Aliases = field(default_factory=dict)
    sheet: Sheet = field(default_factory=Sheet)
    draw_panel: "Callable[[str, Sheet], Picture] | None" = None

    def label(self, arm: StyledArm, numbers: str = "") -> str:
        """Return an arm's name for a legend, with its seeds if the arms differ in them.

        numbers: what the panel's own legend says after it.
        """
        names_seeds = self.sheet.names_seeds or differ_in_seeds(self.arms)
        seeds = f" (n={len(arm.runs)})" if names_seeds else ""
        return arm.name + seeds + (numbers if self.sheet.legend != "none" else "")

    @property
    def runs(self) -> list[LearningRun]:
        """Those of all arms."""
        return [run for arm in self.arms for run in arm.runs]

    @property
    def usual_metric(self) -> str:
        """The score of the server's model says nothing about personal ones."""
        return main_metric(self.runs)

    @property
    def is_in_rounds(self) -> bool:
        """Whether all arms are FedAvg or its relatives, whose papers say clients and rounds."""
        return all(is_in_rounds(arm.runs[0].run.condition) for arm in self.arms)

    @property
    def usual_axis(self) -> str:
        """Rounds compare arms fairly only if none of them is asynchronous."""
        is_sync = all(arm.runs[0].run.condition.loop == "sync" for arm in self.arms)
        return "rounds" if self.is_in_rounds and is_sync else "time"

    @property
    def has_full_telemetry(self) -> bool:
        """Whether all runs have recorded their passes and bytes."""
        return all(learned.run.world.level == "full" for learned in self.runs)

    @property
    def reaching(self) -> str:
        """When the target counts as reached, for captions."""
        window = self.arms[0].runs[0].window
        which = "evaluation" if window == 1 else f"{window} evaluations in a row"
        side = "over" if self.arms[0].runs[0].sign > 0 else "under"
        return f"the first {which} at {self.target:g} or {side}"

    def measure(self, name: str) -> str:
        """Return the axis label of a metric. `score` is replaced by the name of the tasks'
        score.
        """
        if name in BUILT_IN and not any(name in learned.curve for learned in self.runs):
            return BUILT_IN[name]
        if name in COLUMN_TITLES:
            of_task = " or ".join(sorted({learned.task_score for learned in self.runs}))
            return COLUMN_TITLES[name].replace("{score}", of_task)
        scores = " or ".join(sorted({learned.score for learned in self.runs}))
        if self.is_in_rounds:
            return {"score": f"test {scores}", "loss": "test loss"}.get(name, name)
        units = {"score": "fraction", "loss": "nats"} if scores == "accuracy" else {}
        return f"{scores if name == 'score' else name} ({units.get(name, 'as measured')})"


@dataclass(frozen=True, slots=True)
class Picture:
    """The panels of a figure, with its caption and what `flame.figures.layout` has to place.

    sentences: of the caption.
    warning: what limits its numbers; it belongs into the caption.
    entries: of the legend.
    lines: horizontal lines to label, each with its panel, its height, and wordings to choose from.
    inner: values that are shown only if they fit into their bars.
    limited: the axes, `x` or `y`, whose upper limits the user has set.
    misfits: the texts that overlap or are cut off in the finished figure.
    """

    axes: Sequence[Axes]
    sentences: Sequence[str] = ()
    warning: str | None = None
    entries: Sequence[Entry] = ()
    lines: Sequence[tuple[Axes, float, Sequence[str]]] = ()
    inner: Sequence[tuple[Text, Rectangle]] = ()
    limited: Sequence[tuple[Axes, str]] = ()
    misfits: Sequence[str] = ()

    @property
    def figure(self) -> Figure:
        """The whole figure, also if the panels are in a subfigure."""
        return self.axes[0].figure.figure

    @property
    def caption(self) -> str:
        """What it shows."""
        return " ".join(self.sentences)


def differ_in_seeds(arms: Sequence[StyledArm]) -> bool:
    """Whether the arms have different numbers of seeds."""
    return len({len(arm.runs) for arm in arms}) > 1


def as_notes(*notes: str | None) -> list[str]:
    """Write warnings for a caption. They may begin with a name, which must keep its letters."""
    return [f"Note: {note.removesuffix('.')}." for note in notes if note]


def describe_seeds(arms: Sequence[StyledArm]) -> str:
    """Say how many seeds the arms have."""
    if differ_in_seeds(arms):
        each = ", ".join(f"{arm.name} n = {len(arm.runs)}" for arm in arms)
        return f"The arms differ in their seeds: {each}."
    n = len(arms[0].runs)
    return f"Results are of n = {n} seed{'s' if n > 1 else ''}."
