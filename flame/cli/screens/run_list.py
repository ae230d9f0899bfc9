"""`flame runs`, `flame runs prune` and `flame status`."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from rich.text import Text

from flame.analysis.run_metrics import may_have_personal_layers
from flame.analysis.run_reader import open_run
from flame.analysis.run_settings import describe, differing, settings_of
from flame.cli import consoles
from flame.cli.consoles import BAD, REFUSED, WELL, confirm, table, wrapped
from flame.config.stop_rules import STOPPED_EARLY
from flame.config.wording.terms import is_in_rounds
from flame.errors import TelemetryError
from flame.launch.folder.leftover_processes import RunProcesses, trace
from flame.launch.folder.prune_command import PruneRules, choose_runs, may_be_alive, remove
from flame.launch.folder.run_list import (
    format_bytes,
    last_score,
    run_paths,
    size_of,
    verdict_of,
    why_unreadable,
    with_renamed,
)
from flame.launch.results.progress_text import span
from flame.store.rundir import GOOD, RunDir, RunDirError

SHOWN = 20
NO_REPEATS = "; a run with other code, values or data is no repeat"
TIMES = ("wall time", "simulated time")


def prune(runs: Path, what: PruneRules, *, yes: bool, dry_run: bool) -> int:
    """Show the runs, ask for confirmation, and remove them. Without a terminal, `--yes` is
    required.
    """
    paths, out = choose_runs(runs, what, datetime.now(UTC)), consoles.out()
    if not paths:
        out.print(f"no runs to remove in {runs}" + (NO_REPEATS if what.keep else ""))
        return WELL
    for path in paths[:SHOWN]:
        out.print(
            f"  {path.name}  {verdict_of(path)}  {format_bytes(size_of(path))}", soft_wrap=True
        )
    if len(paths) > SHOWN:
        out.print(f"  and {len(paths) - SHOWN} more")
    if dry_run:
        return WELL
    if not yes and not confirm(
        f"remove {len(paths)} runs, {format_bytes(sum(map(size_of, paths)))}?", unasked=False
    ):
        out.print("nothing was removed; `--yes` removes them")
        return REFUSED
    tried = [path for path in paths if not may_be_alive(path)]
    left = {path: why for path in tried if (why := remove(path))}
    for path, why in left.items():
        out.print(f"  {path.name} can't be removed: {why}", soft_wrap=True)
    out.print(f"runs removed: {len(tried) - len(left)}")
    return BAD if left else WELL


def show_runs(runs: Path, only: Sequence[str], verdicts: Sequence[str], *, sizes: bool) -> None:
    """List runs, oldest first.

    only: texts that their names must contain.
    verdicts: verdicts to include; all if empty.
    sizes: also show their size on disk.
    """
    console = consoles.out()
    paths = [path for path in with_renamed(runs) if all(text in path.name for text in only)]
    paths = [path for path in paths if not verdicts or verdict_of(path) in verdicts]
    if not paths:
        console.print(f"no {'such ' if only or verdicts else ''}runs in {runs}")
        return
    titles = ["algorithm", "seed", "verdict", "cycles", "score", *TIMES, "run_fp"]
    settings, in_rounds = _differences(paths)
    known = (_row(path, in_rounds=in_rounds) for path in paths)
    rows = [[cells.get(title, "-") for title in titles] for cells in known]
    if sizes:
        titles.append("size")
        rows = [[*row, format_bytes(size_of(path))] for row, path in zip(rows, paths, strict=True)]
    headings = {"run_fp": "fingerprint"} | ({"cycles": "rounds"} if in_rounds else {})
    spare, numbers = ("cycles", *TIMES, "run_fp"), ("seed", "cycles", "score", *TIMES, "size")
    drawn = table(console, titles, rows, spare, numbers, shown=headings)
    unfolded = console.render_lines(drawn, console.options.update(width=10_000), pad=False)
    lines = [Text.assemble(*((part.text, part.style or "") for part in each)) for each in unfolded]
    # A path stays whole, so that it can be copied: beside its row if all fit, and else below it.
    names = [f"{path}  {settings.get(path, '')}".rstrip() for path in paths]
    is_beside = len(lines[0]) + 1 + max(map(len, names)) <= console.width
    console.print(lines[0] + Text(" folder" if is_beside else "", "bold"))
    for line, name, path in zip(lines[1:], names, paths, strict=True):
        text = f" {name}" if is_beside else "\n" + wrapped(f"   {name}", console.width)
        console.print(line + Text(text, "dim"), soft_wrap=True)
        if verdict_of(path) == STOPPED_EARLY and (end := RunDir(path).verdict):
            console.print(Text(f"   {end.reason}"))
    if sizes:
        console.print(f"{len(paths)} runs, {format_bytes(sum(map(size_of, paths)))}")


def show_status(runs: Path) -> int:
    """Show runs that are going on, crashed, can't be read, or left processes behind.

    The exit code is 1 if there are such processes.
    """
    console = consoles.out()
    found = [(path, verdict_of(path), trace(path)) for path in run_paths(runs)]
    for path, verdict, alive in found:
        if verdict in ("GOING", "CRASH", "UNREADABLE") or alive.stray:
            is_damaged = verdict == "UNREADABLE" and not alive.others
            details = f"  {why_unreadable(path)}" if is_damaged else _alive(alive)
            console.print(
                Text(f"{path.name}  ").append(_style(verdict)).append(details), soft_wrap=True
            )
    if not any(verdict == "GOING" for _, verdict, _ in found):
        console.print(f"no run is going on in {runs}")
    return BAD if any(alive.stray for _, _, alive in found) else WELL


def _row(path: Path, *, in_rounds: bool) -> dict[str, Text | str]:
    """Return the cells by their titles, as far as the run can be read."""
    cells: dict[str, Text | str] = {"verdict": _style(verdict_of(path))}
    with suppress(RunDirError):
        run = RunDir(path)
        cells |= {"algorithm": run.condition.name, "seed": str(run.condition.seed)}
        stored, cells["run_fp"] = run.verdict, run.run_fp
        if stored is not None:
            cells["cycles"] = str(stored.commits if in_rounds else stored.cycles)
            cells["score"] = "-" if (score := _score(run)) is None else f"{score:.3f}"
            cells |= {"wall time": span(stored.wall_s), "simulated time": span(stored.virtual_s)}
    return cells


def _score(run: RunDir) -> float | None:
    """Return the table's score. For most methods, the last evaluation alone tells that."""
    with suppress(TelemetryError):
        if may_have_personal_layers(run):
            return open_run(run, wants_costs=False).cell("score")
    return last_score(run.path)


def _differences(paths: Sequence[Path]) -> tuple[dict[Path, str], bool]:
    """Return what tells each run from others of its experiment, and whether all are in rounds."""
    run_sets: dict[str, dict[Path, dict[str, Any]]] = defaultdict(dict)
    in_rounds = True
    for path in paths:
        with suppress(RunDirError):
            run = RunDir(path)
            settings = settings_of(run)
            run_sets[settings["run_set"]][path] = settings
            in_rounds &= is_in_rounds(run.condition)
    described: dict[Path, str] = {}
    for runs in run_sets.values():
        names = differing(list(runs.values()))
        described |= {path: describe(settings, names) for path, settings in runs.items()}
    return described, in_rounds


def _style(verdict: str) -> Text:
    return Text(
        verdict, "green" if verdict in GOOD else "cyan" if verdict == "GOING" else "bold red"
    )


def _alive(alive: RunProcesses) -> str:
    if alive.going and alive.launcher is None:
        return f"  {alive.where}"
    if alive.going:
        return f"  launcher {alive.launcher}, {len(alive.others)} more processes"
    left = ", ".join(map(str, alive.others))
    return left and f"  left behind: {left} (flame run ... --clean ends them)"
