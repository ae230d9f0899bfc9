"""Draws all figures of a figs.yaml into a new folder.

    figures/<UTC time>/NAME.pdf, NAME.png, captions.md, sources.json

`figures/latest` is the newest folder. Nothing is written before everything has been drawn.
Only the folder's name contains a date, so the same runs and file give the same bytes.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from shutil import copytree, rmtree
from typing import Any

import orjson
from matplotlib.text import Text

from flame.analysis.tables import check_into
from flame.errors import ComparisonWarning, ConfigError, reading_runs, unknown
from flame.figures.arms import ArmSet, Given
from flame.figures.canvas import save
from flame.figures.differences import describe_differences
from flame.figures.families import Family
from flame.figures.scene import Picture, Scene, Style, StyledArm
from flame.figures.spec import Figs
from flame.folders import make_dated_folder
from flame.system.durable import move
from flame.system.quoting import markdown_cell
from flame.system.warning import warn_user
from flame.telemetry.reported import list_runs, old_tunings
from flame.telemetry.shown import Shown, compare_shown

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
    names = _choose_figures(figs, wanted.only)
    runs = wanted.runs or figs.folder / figs.head.runs
    if provide_runs is not None:
        provide_runs(figs, runs, wanted.instead)
    cast = ArmSet(figs, runs, wanted.instead, blind=wanted.style.blind)
    stored = [learned.run for arm in cast.all for learned in arm.runs]
    remarks = compare_shown(map(Shown.of, stored)).remarks
    audits = [f"{run.run.label}: {run.audit}" for arm in cast.all for run in arm.runs if run.audit]
    for remark in (*remarks, *old_tunings(list_runs(stored)), *audits):
        warn_user(remark, ComparisonWarning)
    pictures = {
        name: _draw(
            name, figs, cast, Scene((), style=wanted.style, registry=figs.registry, folder=runs)
        )
        for name in names
        if cast.can_show(figs.figures[name])
    }
    if cast.absent:
        absent = f"arms without runs so far: {', '.join(cast.absent)}"
        if not pictures:
            raise ConfigError(f"no figure can be drawn; {absent}", "check their `dirs`")
        undrawn = ", ".join(name for name in names if name not in pictures)
        warn_user(absent + (undrawn and f"; not drawn: {undrawn}"), ComparisonWarning)
    for warning in _warnings(figs, cast, pictures, blind=wanted.style.blind):
        warn_user(warning, ComparisonWarning)
    folder = make_dated_folder(out)
    for name, picture in pictures.items():
        for path in save(picture.figure, folder, name):
            say(str(path))
    (folder / "captions.md").write_text(_captions(figs, pictures), encoding="utf-8")
    (folder / "sources.json").write_bytes(
        orjson.dumps(_sources(cast, wanted), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)
    )
    _point(out / LATEST, folder)
    return folder


def _choose_figures(figs: Figs, only: Sequence[str]) -> list[str]:
    for name in only:
        if name not in figs.figures:
            raise unknown("figure", name, list(figs.figures), " (--only)")
    return [name for name in figs.figures if not only or name in only]


def _draw(name: str, figs: Figs, cast: ArmSet, scene: Scene) -> Picture:
    figure: Family = figs.figures[name]
    arms = cast.of(name, figure) if figure.of_arms else []
    try:
        with reading_runs("give the directories of its runs, or leave this figure out"):
            picture = figure.picture(
                replace(scene, arms=arms, target=figs.target(figure), home=figs.folder)
            )
    except ConfigError as error:
        raise ConfigError(f"figures.{name}: {error.what}", error.hint) from None
    parts = (picture.caption, describe_differences(arms), picture.warning, _unfinished(arms))
    return replace(picture, caption="; ".join(filter(None, parts)).replace("`", ""))


def _unfinished(arms: Sequence[StyledArm]) -> str:
    names = ", ".join(arm.name for arm in arms if not arm.is_finished)
    return names and f"still running or cut short: {names}"


def _warnings(
    figs: Figs, cast: ArmSet, pictures: dict[str, Picture], *, blind: bool
) -> Iterator[str]:
    yield from filter(None, dict.fromkeys(picture.warning for picture in pictures.values()))
    if unfinished := _unfinished(cast.all):
        yield unfinished
    if blind and not any(arm.look.own for arm in cast.all):
        yield (
            "--blind has hidden nothing, since no arm is marked as your own; write"
            f" `looks: {{NAME: {{own: true}}}}` in {figs.path.name}"
        )
    for name, picture in pictures.items():
        texts = [text.get_text() for text in picture.figure.findobj(Text)]
        shown = " ".join([*texts, picture.caption, figs.figures[name].caption])
        for hidden in sorted(cast.hidden_names):
            if hidden in shown:
                yield f"--blind has left `{hidden}` in figures.{name}; change that label or caption"


def _captions(figs: Figs, pictures: dict[str, Picture]) -> str:
    captions = [
        ". ".join(
            part
            for part in (figs.figures[name].caption.rstrip("."), markdown_cell(picture.caption))
            if part
        )
        for name, picture in pictures.items()
    ]
    return "\n".join(
        f"**{name}**:"
        f" {caption if caption.startswith('n ') else caption[:1].upper() + caption[1:]}.\n"
        for name, caption in zip(pictures, captions, strict=True)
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
