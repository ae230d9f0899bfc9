"""Draws all figures of a figs.yaml into a new folder.

    figures/<UTC time>/NAME.pdf, NAME.png, captions.md, sources.json

`figures/latest` is the newest folder. Nothing is written before everything has been drawn.
Only the folder's name contains a date, so the same runs and file give the same bytes.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from operator import attrgetter
from pathlib import Path
from shutil import copytree, rmtree
from typing import Any

import orjson
from matplotlib.text import Text

from flame.analysis.tables import check_into
from flame.errors import ComparisonWarning, ConfigError, reading_runs, unknown
from flame.figures.anonymization import names_in
from flame.figures.arms import ArmSet, Given
from flame.figures.canvas import Sheet, save
from flame.figures.families.figure_row import Row
from flame.figures.figs_file import Figs
from flame.figures.figure_input import Picture, Scene, Style, StyledArm, as_notes, differ_in_seeds
from flame.figures.overlaps import beyond_limits, has_tall_names
from flame.figures.styles import styled
from flame.folders import make_dated_folder
from flame.store.reported_runs import list_runs, old_tunings
from flame.store.run_differences import Shown, compare_shown
from flame.system.durable_files import move
from flame.system.quoting import markdown_cell
from flame.system.warning import warn_user

LATEST = "latest"


@dataclass(frozen=True, slots=True)
class Choice:
    """Options from the command line. runs: replaces the file's folder of runs; only: draw only
    these figures; target: replaces the file's.
    """

    runs: Path | None = None
    instead: Given = field(default_factory=dict)
    only: Sequence[str] = ()
    style: Style = field(default_factory=Style)
    target: float | None = None


def make(
    file: Path,
    out: Path,
    wanted: Choice,
    say: Callable[[str], object],
    provide_runs: Callable[[Figs, Path, Given], None] | None = None,
) -> Path:
    """Draw the figures of `file` into a new folder in `out`, and return it.

    provide_runs: may add missing runs to their folder, once the file has proved valid.

    Raises ConfigError before anything is written.
    """
    check_into(out)
    figs = Figs(file, wanted.target)
    for name in wanted.only:
        if name not in figs.figures:
            raise unknown("figure", name, list(figs.figures), " (--only)")
    names = [name for name in figs.figures if not wanted.only or name in wanted.only]
    runs = wanted.runs or figs.folder / figs.head.runs
    if provide_runs is not None:
        provide_runs(figs, runs, wanted.instead)
    cast = ArmSet(figs, runs, wanted.instead, blind=wanted.style.blind)
    stored = [learned.run for arm in cast.all for learned in arm.runs]
    remarks = compare_shown(map(Shown.of, stored)).remarks
    audits = [f"{run.run.label}: {run.audit}" for arm in cast.all for run in arm.runs if run.audit]
    for remark in (*remarks, *old_tunings(list_runs(stored)), *audits):
        warn_user(remark, ComparisonWarning)
    book = FigureSet(figs, cast, wanted.style, runs)
    pictures = {
        name: book.draw(name) for name in names if all(map(cast.can_show, figs.panels(name)))
    }
    if cast.absent:
        absent = f"arms without runs so far: {', '.join(cast.absent)}"
        if not pictures:
            raise ConfigError(f"no figure can be drawn; {absent}", "check their `dirs`")
        undrawn = ", ".join(name for name in names if name not in pictures)
        warn_user(absent + (undrawn and f"; not drawn: {undrawn}"), ComparisonWarning)
    for warning in (*book.warnings, *_warnings(figs, cast, pictures, blind=wanted.style.blind)):
        warn_user(warning, ComparisonWarning)
    folder = make_dated_folder(out)
    for name, picture in pictures.items():
        with styled(figs.styles[name]):
            files = save(picture.figure, folder, name)
        for path in files:
            say(str(path))
    captions = (f"**{name}**: {picture.caption}\n" for name, picture in pictures.items())
    (folder / "captions.md").write_text("\n".join(captions), encoding="utf-8")
    (folder / "sources.json").write_bytes(
        orjson.dumps(_sources(cast, wanted), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)
    )
    _point(out / LATEST, folder)
    return folder


class FigureSet:
    """Draws the figures of a file. warnings: what limits those drawn so far, each once."""

    def __init__(self, figs: Figs, cast: ArmSet, style: Style, runs: Path) -> None:
        self._figs, self._cast = figs, cast
        self._scene = Scene(
            (),
            style=style,
            registry=figs.registry,
            folder=runs,
            home=figs.folder,
            looks=cast.looks,
            aliases=cast.aliases,
            draw_panel=self._draw_on,
        )
        self.warnings: dict[str, None] = {}

    def draw(self, name: str) -> Picture:
        """Return a figure with its whole caption. Raises ConfigError."""
        figs = self._figs
        style = {"figure.dpi": 300} | figs.styles[name]  # at 100, texts measure a tenth too wide
        if not isinstance(figs.figures[name], Row):
            return self._draw_on(name, Sheet(style, legend="inside"))
        panels = filter(attrgetter("of_arms"), figs.panels(name))
        arms = [arm for panel in panels for arm in self._cast.of(name, panel)]
        return self._draw_on(name, Sheet(style, names_seeds=differ_in_seeds(arms)))

    def _draw_on(self, name: str, sheet: Sheet) -> Picture:
        figure = self._figs.figures[name]
        arms = self._cast.of(name, figure) if figure.of_arms else []
        scene = replace(self._scene, arms=arms, target=self._figs.target(figure), sheet=sheet)
        try:
            with reading_runs("give the directories of its runs, or leave this figure out"):
                picture = figure.picture(scene)
        except ConfigError as error:
            raise ConfigError(f"figures.{name}: {error.what}", error.hint) from None
        if picture.warning:
            self.warnings[picture.warning] = None
        own = [_as_sentence(figure.caption)] if figure.caption.strip() else []
        notes = [*figure.differences(scene), *as_notes(picture.warning, _unfinished(arms))]
        is_escaped = isinstance(figure, Row)  # its sentences are those of its panels
        told = picture.sentences if is_escaped else map(_as_markdown, picture.sentences)
        return replace(picture, sentences=[*own, *told, *map(_as_markdown, notes)])


def _as_markdown(sentence: str) -> str:
    return markdown_cell(sentence.replace("`", ""))


def _as_sentence(text: str) -> str:
    """A first word such as `eGFR` or `n` keeps its letters."""
    first, text = text.split(maxsplit=1)[0], text.strip()
    is_word = first.islower() and first != "n"
    text = text[0].upper() + text[1:] if is_word else text
    return text if text[-1] in ".?!" else f"{text}."


def _unfinished(arms: Sequence[StyledArm]) -> str:
    names = ", ".join(arm.name for arm in arms if not arm.is_finished)
    return names and f"still running or cut short: {names}"


def _warnings(
    figs: Figs, cast: ArmSet, pictures: dict[str, Picture], *, blind: bool
) -> Iterator[str]:
    if unfinished := _unfinished(cast.all):
        yield unfinished
    looks = (*cast.looks.values(), *(arm.look for arm in cast.all))
    if blind and not any(look.own for look in looks):
        yield (
            "--blind has hidden nothing, since no arm is marked as your own; write"
            f" `looks: {{NAME: {{own: true}}}}` in {figs.path.name}"
        )
    for name, picture in pictures.items():
        texts = [text.get_text() for text in picture.figure.findobj(Text)]
        for hidden in names_in(" ".join([name, *texts, picture.caption]), cast.aliases)[:1]:
            yield (
                f"--blind has left `{hidden}` in figures.{name}; change that label, title or"
                " caption, or the figure's name"
            )
        with styled(figs.styles[name]):
            beyond = [text for axes in picture.axes for text in beyond_limits(axes)]
            is_squeezed = any(map(has_tall_names, picture.axes))
        if beyond and any(figure.axes for figure in (figs.figures[name], *figs.panels(name))):
            yield (
                f"figures.{name}: `{'`, `'.join(beyond[:3])}` can't be seen within the limits of"
                " `axes`; widen them, in the unit that the axis shows"
            )
        if is_squeezed:
            yield f"figures.{name}: the names are taller than the plot; give shorter `label`s"
        if picture.misfits:
            yield (
                f"figures.{name} doesn't fit: `{'`, `'.join(picture.misfits[:3])}` would overlap or"
                " be cut off; use fewer arms or panels, shorter names, or a larger `figure.figsize`"
            )


def _sources(cast: ArmSet, wanted: Choice) -> dict[str, Any]:
    """Return the runs of each arm, and the style."""
    style = wanted.style
    arms = {
        arm.key: [
            {
                "run": each.run.label,
                "run_fp": each.run.run_fp,
                "condition_fp": each.run.condition_fp,
            }
            for each in arm.runs
        ]
        for arm in cast.all
    }
    return {
        "arms": arms,
        "style": {
            "smooth": style.smooth if style.smooth % 1 else int(style.smooth),
            "cutoff_mode": style.cutoff,
            "blind": style.blind,
        },
    }


def _point(link: Path, folder: Path) -> None:
    """Make `latest` link to the new folder, or be a copy of it where links can't be made."""
    fresh = link.with_name(f".{LATEST}.{folder.name}")
    try:
        fresh.symlink_to(folder.name, target_is_directory=True)
        fresh.lstat()  # Wine reports success, and makes none
    except OSError:  # exFAT has no links, and an ordinary account of Windows may make none
        copytree(folder, fresh)
    if fresh.is_symlink():
        with suppress(OSError):  # Windows can't replace a link to a folder
            fresh.replace(link)
            return
    try:
        if link.is_symlink():
            link.unlink()
        elif (link / "sources.json").exists():  # any other folder of that name is the user's
            rmtree(link)
        move(fresh, link)
    except OSError as error:  # on Windows, a viewer may hold a figure
        (Path.unlink if fresh.is_symlink() else rmtree)(fresh)
        warn_user(f"`{link}` can't be replaced: {error.strerror}; see `{folder}`")
