"""figs.yaml: whose runs, how they are called and drawn, and which figures.

    runs: runs                          # folder of run directories; paths are relative to this file
    experiments: experiments.yaml       # if there is one
    target: 0.84                        # a score; a figure may have its own
    style: {font.size: 9}               # matplotlib's; a figure may have its own
    arms:
      fwdllm: {run_set: main}           # each seed's newest simulation; the key is the baseline
      ours: {run_set: main, baseline: fluxtune_stable, look: fluxtune_stable}
      other: {dirs: [runs/A, runs/B]}   # or run directories or curve files, one a seed
    looks:
      fluxtune_stable: {name: FluxTune, blind: Ours, own: true}
    figures:
      accuracy-time: {family: learning, x: time}
      cost: {family: bars, cost: passes, arms: [fwdllm, ours]}
      main: {family: row, panels: [accuracy-time, cost]}

Everything is checked before anything is read or drawn.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Literal, Self

import orjson
from pydantic import BaseModel, Field, field_validator, model_validator

from flame.config.errors import explaining
from flame.config.experiments import Experiments, load, shipped
from flame.config.files.yaml_files import read_file
from flame.errors import ConfigError, Misfit, check_mapping, shown, unknown
from flame.figures.arm_styles import MARKERS, REGISTRY, STROKE, Look
from flame.figures.families import FAMILIES, Family
from flame.figures.families.figure_row import Row
from flame.figures.families.sweep import Sweep
from flame.figures.styles import Styles, make_drawable, read_styles
from flame.policies.policy import Frozen

KEYS = ("runs", "experiments", "target", "window", "style", "arms", "looks", "figures")
COLOUR = re.compile(r"#[0-9A-Fa-f]{6}")
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")


class Arm(Frozen):
    """The runs of an arm: those of an experiment, or directories.

    dirs: run directories or curve files, one for each seed; `*` stands for any part of a name.
    optional: while a pattern in `dirs` matches nothing, leave out the arm and the figures that list
        it, with a warning. This suits an experiment whose runs are still being made.
    look: a name in `looks`; by default its baseline's.
    label: what figures call it; by default the name of its look, or its key.
    published_peak, published_peak_s: a paper's highest score for this arm, and the seconds until
        then. Figures that mark peaks show it beside the arm's own.
    run_set: the experiment whose runs are drawn.
    baseline: which of its algorithms; by default the arm's key.
    seeds: only these seeds; None for all.
    world: whether simulated or real runs are drawn.
    """

    run_set: str | None = None
    baseline: str | None = None
    seeds: tuple[int, ...] | None = None
    world: Literal["sim", "real"] = "sim"
    dirs: tuple[str, ...] | None = None
    optional: bool = False
    look: str | None = None
    label: str | None = None
    published_peak: float | None = Field(default=None, gt=0, le=1)
    published_peak_s: float | None = Field(default=None, gt=0)

    @model_validator(mode="after")
    def _one_source(self) -> Self:
        if (self.run_set is None) == (self.dirs is None):
            raise Misfit("an arm needs either `run_set` or `dirs`", "set one of them")
        if self.seeds is not None and not self.seeds:
            raise Misfit("`seeds` is empty", "list seeds, or remove it to use all")
        if self.dirs is not None and not self.dirs:
            raise Misfit("`dirs` is empty", "list a run directory for each seed")
        if self.dirs is not None and (self.baseline or self.seeds):
            raise Misfit("`baseline` and `seeds` have no effect with `dirs`", "remove them")
        if self.optional and not any("*" in path for path in self.dirs or ()):
            raise Misfit("`optional` has no effect without a `*` in `dirs`", "remove it")
        if self.published_peak_s is not None and self.published_peak is None:
            raise Misfit("`published_peak_s` has no effect without `published_peak`", "add that")
        return self


class Appearance(Frozen):
    """Changes to the look of an arm or a baseline. What is left out, flame chooses.

    own: whether it is the paper's own system. That is emphasised, and `--blind` replaces its name.
    blind: the name that `--blind` gives it; by default `Ours`.
    name: what legends call it.
    colour: its colour, such as `"#0072B2"`.
    line: the style of its line, as in matplotlib.
    marker: its marker, as in matplotlib.
    """

    name: str | None = None
    blind: str | None = None
    own: bool | None = None
    colour: str | None = None
    line: Literal["-", "--", "-.", ":"] | None = None
    marker: str | None = None

    @field_validator("colour")
    @classmethod
    def _a_colour(cls, colour: str | None) -> str | None:
        if colour is not None and not COLOUR.fullmatch(colour):
            raise Misfit(
                f"`{colour}` is not a colour", 'write it in hex and in quotes, like `"#0072B2"`'
            )
        return colour

    @field_validator("marker")
    @classmethod
    def _a_marker(cls, marker: str | None) -> str | None:
        if marker is not None and marker not in MARKERS:
            raise Misfit(f"`{marker}` is not a marker", f"use one of {' '.join(MARKERS)}")
        return marker


class Head(Frozen):
    """Settings of the whole file. window: evaluations in a row that must reach a target.

    runs: the folder of runs, relative to this file.
    experiments: the file of experiments, if there is one.
    target: the score to reach; a figure may have its own.
    style: matplotlib's rcParams, the name of one of its styles, a local `.mplstyle` file, or a list
        of these, of which the later ones win. They lie over flame's look, which `default` removes.
        `figure.figsize` fixes the size in inches, and a row takes it only from its own `style`.
        `font.size` scales all texts, and `legend.loc` chooses a place within the panel. Colours of
        arms come from `looks`. `text.usetex`, `backend` and `figure.hooks` are refused.
        `font.serif` or `font.sans-serif` alone also chooses that family.
    """

    runs: str = "runs"
    experiments: str = "experiments.yaml"
    target: float | None = Field(default=None, gt=0, le=1)
    window: int = Field(default=1, gt=0)
    style: Styles = ()


class Figs:
    """A validated figs.yaml.

    folder: base of its relative paths.
    registry: the experiments.yaml that it names, or the shipped one; None if no figure needs it.
    styles: the user's rcParams of each figure.
    """

    def __init__(self, path: Path, target: float | None = None) -> None:
        """target: replaces the file's. Raises ConfigError for an invalid file."""
        self.path, self.folder = path, path.parent
        sections = _sections(path, target)
        head = {key: sections[key] for key in Head.model_fields if key in sections}
        self.head = _parse(Head, head, f" in {path.name}")
        self.arms = _named(sections, "arms", partial(_parse, Arm))
        self.looks = _looks(_named(sections, "looks", partial(_parse, Appearance)))
        self.figures = _named(sections, "figures", _figure)
        shared = read_styles(self.head.style, self.folder, f" in the `style` of {path.name}")
        self.styles = {name: self._style(name, shared) for name in self.figures}
        self.registry = self._load_registry()
        if not self.figures:
            raise ConfigError(
                f"`figures` of {path.name} is empty",
                "add one, such as `accuracy: {family: learning}`",
            )
        for name, figure in self.figures.items():
            self._check(name, figure)
        for key, arm in self.arms.items():
            if arm.look is not None and arm.look not in self.looks:
                raise unknown("look", arm.look, list(self.looks), f" in arms.{key}")
        self._check_looks()

    def _check_looks(self) -> None:
        """A look that only changes another must name one, or a typing error would go unseen."""
        used = [name for key, arm in self.arms.items() for name in (key, arm.look, arm.baseline)]
        known = [*filter(None, used), *self.swept_baselines(), *REGISTRY]
        for name, look in self.looks.items():
            if name not in known and not look.chosen.issuperset(STROKE):
                raise unknown("arm or baseline", name, [*dict.fromkeys(known)], " in `looks`")

    def _style(self, name: str, shared: Mapping[str, Any]) -> dict[str, Any]:
        figure, style = self.figures[name], dict(shared)
        if isinstance(figure, Row):
            style.pop("figure.figsize", None)  # that is the size of single figures
        style |= read_styles(figure.style, self.folder, f" in figures.{name}.style")
        return make_drawable(style, f" for figures.{name}")

    def _load_registry(self) -> Experiments | None:
        """Load the experiments and sweeps, if an arm or a figure needs them."""
        file = self.folder / self.head.experiments
        wanted = any(isinstance(figure, Sweep) for figure in self.figures.values()) or any(
            arm.run_set is not None for arm in self.arms.values()
        )
        if not wanted:
            return None
        if "experiments" in self.head.model_fields_set and not file.is_file():
            raise ConfigError(
                f"`{file}` not found", f"correct `experiments: FILE` in {self.path.name}"
            )
        return load(file) if file.is_file() else shipped()

    def _check(self, name: str, figure: Family) -> None:
        """Raise ConfigError for a figure that can't be drawn."""
        if not NAME.fullmatch(name):
            raise ConfigError(
                f"`{name}` can't be the name of a figure: it becomes a file name",
                "use letters, digits, `.`, `_` and `-`",
            )
        if figure.needs_target and figure.target is None and self.head.target is None:
            raise ConfigError(
                f"figures.{name} needs a target score",
                "set `target: 0.8`, for the figure or for the whole file",
            )
        if figure.needs_target and not figure.of_arms and self.head.window > 1:
            raise ConfigError(
                f"figures.{name}: `window` has no effect on a sweep", "draw it from another file"
            )
        for panel in figure.panels if isinstance(figure, Row) else ():
            if panel not in self.figures:
                raise unknown("figure", panel, list(self.figures), f" in figures.{name}.panels")
            if isinstance(self.figures[panel], Row):
                what = f"figures.{name}: a panel has one pair of axes, but `{panel}` is a row"
                raise ConfigError(what, "list its panels instead")
        for arm in figure.arms or ():
            if arm not in self.arms:
                raise unknown("arm", arm, list(self.arms), f" in figures.{name}")
        if (
            isinstance(figure, Sweep)
            and self.registry is not None
            and figure.sweep.replace("_", "-")
            not in {*self.registry.sweeps, *self.registry.tunings}
        ):
            raise unknown("sweep", figure.sweep, list(self.registry.sweeps), f" in figures.{name}")
        if figure.of_arms and not (figure.arms or self.arms):
            raise ConfigError(
                f"figures.{name} has no arms",
                "add `arms` to the file, such as `arms: {fwdllm: {run_set: main}}`",
            )

    def panels(self, name: str) -> list[Family]:
        """Return the figures in a row, or else the figure itself."""
        figure = self.figures[name]
        return (
            [self.figures[each] for each in figure.panels] if isinstance(figure, Row) else [figure]
        )

    def swept_baselines(self) -> list[str]:
        """Return the baselines of all sweeps in the file."""
        found = set[str]()
        for figure in self.figures.values():
            if isinstance(figure, Sweep) and self.registry is not None:
                with suppress(ConfigError):  # drawing that figure raises it, and others can go on
                    found |= {
                        run.condition.baseline for _, run in self.registry.swept(figure.sweep)
                    }
        return sorted(found)

    def target(self, figure: Family) -> float | None:
        """Return the target score of a figure."""
        return figure.target if figure.target is not None else self.head.target


def _sections(path: Path, target: float | None) -> Mapping[str, Any]:
    if not path.is_file():
        raise ConfigError(
            f"`{path}` not found",
            "write a figs.yaml, as shown in docs/reference/settings.md#figsyaml",
        )
    sections = check_mapping(read_file(path) or {}, path.name)
    if target is not None:
        if not 0 < target <= 1:
            raise ConfigError(f"`--target {target:g}` isn't a score", "give one like 0.84")
        sections = {**sections, "target_acc" if "target_acc" in sections else "target": target}
    sections = translated(sections)
    for key in sections:
        if key not in KEYS:
            raise unknown("key", key, KEYS, f" in {path.name}")
    return sections


def _named[T](sections: Mapping[str, Any], key: str, read: Callable[[Any, str], T]) -> dict[str, T]:
    blocks = check_mapping(sections.get(key) or {}, key)
    return {name: read(block, f" in {key}.{name}") for name, block in blocks.items()}


def _figure(block: Any, where: str) -> Family:
    fields = check_mapping(block, where.removeprefix(" in "))
    if "family" not in fields:
        raise ConfigError(
            f"`family` is missing{where}", f"give one of {', '.join(sorted(FAMILIES))}"
        )
    family = fields["family"]
    if not isinstance(family, str) or family not in FAMILIES:
        raise unknown(
            "family", family if isinstance(family, str) else shown(family), list(FAMILIES), where
        )
    return _parse(FAMILIES[family], fields, where)


def _parse[M: BaseModel](model: type[M], block: Any, where: str) -> M:
    fields = dict(check_mapping(block or {}, where.removeprefix(" in ")))
    with explaining(model, fields, lambda _: where):
        return model.model_validate_json(orjson.dumps(fields), strict=True)


def _looks(given: Mapping[str, Appearance]) -> dict[str, Look]:
    """Return the registry with the changes of the file."""
    looks = dict(REGISTRY)
    for name, appearance in given.items():
        fields = appearance.model_dump(exclude_none=True)
        looks[name] = replace(looks.get(name, Look(name)), **fields, chosen=frozenset(fields))
    return looks


# ---- Reads the figs.yaml of the original FluxTune system (examples/fwdllm).


FIGURES = {
    "accuracy-time": {"family": "learning"},
    "loss-time": {"family": "learning", "y": "loss"},
    "utilisation": {"family": "utilisation"},
    "busy": {"family": "busy"},
    "loss-drop-per-pass": {"family": "productivity", "per": "passes"},
    "loss-drop-per-hour": {"family": "productivity", "per": "compute_h"},
    "bytes": {"family": "bytes"},
    "sessions": {"family": "engagements"},
}
"""Its five experiments. Such a file lists no figures. Engagements stand in for its sessions."""


def translated(given: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the sections of a file in flame's form. Raises ConfigError."""
    sections = dict(given)
    if "target_acc" in sections:
        if "target" in sections:
            raise ConfigError("`target_acc` and `target` are the same setting", "remove one")
        sections["target"] = sections.pop("target_acc")
    if isinstance(sections.get("runs"), dict) and "arms" not in sections:
        sections["arms"] = {
            name: {"dirs": folders if isinstance(folders, list) else [folders]}
            for name, folders in sections.pop("runs").items()
        }
        sections.setdefault("looks", {"fluxtune": {"own": True}})
        cost = {"time-to-target": {"family": "bars"}} if sections.get("target") else {}
        sections.setdefault("figures", FIGURES | cost)
    return sections
