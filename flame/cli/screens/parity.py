"""`flame parity` and `flame check`: which runs they take, and where their reports go."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from flame.cli.consoles import REFUSED, WELL, confirm, say
from flame.errors import ConfigError, TelemetryError
from flame.launch.folder.run_list import verdict_of, was_killed
from flame.store.rundir import RunDir, RunPair, is_run, pair_up, survey
from parity.engine import Report, pair_of
from parity.invariants.laws import check_run, used_names
from parity.reports import json_report, junit
from parity.reports.layout import console
from parity.reports.portal_card import card_of
from parity.reports.terminal import show, show_invariants

SHOWN = 10
"""How many of the ignored runs are named, the newest ones."""


@dataclass(frozen=True, slots=True)
class Output:
    """The reports that were asked for."""

    verbose: bool
    rungs: Sequence[str]
    json: bool
    junit: Path | None
    html: Path | None
    trace: bool = False


def find_replicates(paths: Sequence[Path]) -> list[RunDir]:
    """Return the runs of `--floor`. Raises ConfigError for a path without a real run."""
    found: list[RunDir] = []
    for path in paths:
        if is_run(path):
            found.append(RunDir(path))
            continue
        real = [run for run in survey(path)[0] if run.world.kind == "real"]
        if not real:
            raise ConfigError(
                f"--floor: there is no real run in `{path}`",
                "`flame replicate RUN -n 3` makes some",
            )
        found += real
    return found


def choose_pairs(given: Sequence[Path], *, ask: bool) -> list[RunPair]:
    """Return the two given runs, or the newest pairs of the given folders. Raises ConfigError."""
    runs, are_named = [*map(RunDir, _find_runs(given))], all(map(is_run, given))
    pairs = [pair_of(*runs)] if are_named and len(runs) == 2 else pair_up(runs)
    if not pairs:
        raise ConfigError(
            f"no complete pair in {_list(given)}: a real and a sim run of one condition, both"
            " ended",
            "flame run toy --mode both",
        )
    if are_named or not ask or not sys.stdin.isatty():
        return pairs
    for pair in pairs:
        say(f"took {pair.real.label}\n and {pair.sim.label}")
    if not confirm("compare these?"):
        raise ConfigError("not compared", "name the two runs")
    return pairs


def _find_runs(given: Sequence[Path]) -> list[Path]:
    """Return the given runs and those of the given folders, and say why others are left out."""
    found, left_out = list[Path](), list[str]()
    for path in given:
        if not path.is_dir():
            raise ConfigError(
                f"there is no folder `{path}`",
                "give a run, or a folder of runs; `flame run quick --mode both` makes a pair",
            )
        if is_run(path):
            found.append(path)
            continue
        runs, reasons = survey(path, crashed=True, was_killed=was_killed)
        found += [run.path for run in runs]
        left_out += reasons
    if len(left_out) > SHOWN:
        say(f"left out {len(left_out) - SHOWN} older runs")
    for reason in left_out[-SHOWN:]:
        say(f"left out {reason}")
    return found


def _list(given: Sequence[Path]) -> str:
    return ", ".join(f"`{path}`" for path in given)


def report(reports: Sequence[Report], refused: Sequence[str], output: Output) -> int:
    """Print and write the reports. Returns the exit code. refused: why other pairs have none."""
    if output.json:
        sys.stdout.write(json_report.text(reports).decode())
    else:
        show(console(), reports, every_rung=output.verbose, rungs=output.rungs)
    try:
        if output.junit:
            junit.write(output.junit, reports, refused)
        if output.html:
            _write_page(output.html, reports, refused)
    except OSError as error:
        what = f"`{error.filename}` can't be written: {error.strerror}"
        raise ConfigError(what, "use another path") from None
    for each in reports if output.trace else ():
        from flame.launch.parity_call_trace import trace

        say(f"\nTracing `{each.pair.real.dir.label}`:")
        (sys.stderr if output.json else sys.stdout).write(trace(each))
    for reason in refused:
        say(f"error: {reason}")
    return REFUSED if refused else max(each.exit_code for each in reports)


def _write_page(target: Path, reports: Sequence[Report], refused: Sequence[str]) -> None:
    from flame.portal.html_export import save

    page = target if target.suffix.lower() in (".html", ".htm") else target / "index.html"
    runs = [run.dir for each in reports for run in each.pair.runs]
    save(page, runs, card_of(reports, refused), verdict_of)
    page.with_name("parity.json").write_bytes(json_report.text(reports))
    say(f"wrote {page}")


def validate(given: Sequence[Path]) -> int:
    """Check the given runs, and the ended runs of the given folders. Returns the exit code."""
    code, paths = WELL, _find_runs(given)
    if not paths:
        raise ConfigError(f"no finished run in {_list(given)}", "flame run toy")
    for path in paths:
        try:
            run = RunDir(path)
            rulings = check_run(run)
        except TelemetryError as error:
            say(f"error: {error}")
            code = REFUSED
            continue
        code = max(code, *(REFUSED if each.broke else each.holds is False for each in rulings))
        show_invariants(console(), run, rulings, used_names(run))
    return int(code)
