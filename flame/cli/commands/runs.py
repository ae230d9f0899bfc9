"""`flame runs`, `flame runs prune`, `flame status` and `flame stop`."""

from pathlib import Path
from typing import Annotated

import typer

from flame.cli.consoles import BAD, WELL
from flame.cli.options import RunsFolder, Yes, complete_runs

runs_app = typer.Typer(help="List runs, or remove them.")

Verdicts = Annotated[
    list[str] | None,
    typer.Option(
        "--verdict", metavar="V", help="Only runs with this verdict: CRASH, ... Repeatable."
    ),
]


@runs_app.callback(invoke_without_command=True)
def list_runs(
    context: typer.Context,
    only: Annotated[
        list[str] | None,
        typer.Option(
            "--only", metavar="TEXT", help="Only runs with this in their name. Repeatable."
        ),
    ] = None,
    verdict: Verdicts = None,
    size: Annotated[bool, typer.Option("--size", help="Also show their size on disk.")] = False,
    runs: RunsFolder = Path("runs"),
) -> None:
    """List the runs with verdict, score, and the settings in which they differ."""
    if context.invoked_subcommand is not None:
        return
    from flame.cli.screens.run_list import show_runs
    from flame.launch.folder.prune_command import known_verdict

    show_runs(runs, only or (), [known_verdict(each) for each in verdict or ()], sizes=size)


@runs_app.command("prune")
def prune_runs(
    keep: Annotated[
        int | None,
        typer.Option(
            metavar="N", min=0, help="Keep the N newest of the runs that repeat each other."
        ),
    ] = None,
    older_than: Annotated[
        str | None,
        typer.Option(metavar="AGE", help="Only runs that are older: 30m, 12h, 7d, 2w."),
    ] = None,
    verdict: Verdicts = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show what would be removed.")
    ] = False,
    yes: Yes = False,
    runs: RunsFolder = Path("runs"),
) -> int:
    """Remove runs, after confirmation. Running ones are never removed.

    If several conditions are given, all must apply.
    """
    from flame.cli.screens.run_list import prune
    from flame.launch.folder.prune_command import parse_rules

    return prune(runs, parse_rules(keep, older_than, verdict or ()), yes=yes, dry_run=dry_run)


def status(runs: RunsFolder = Path("runs")) -> int:
    """Show running, crashed and unreadable runs, and processes left by earlier runs."""
    from flame.cli.screens.run_list import show_status

    return show_status(runs)


def stop(
    run: Annotated[
        str,
        typer.Argument(
            metavar="RUN",
            help="A run directory, or the start of its name.",
            autocompletion=complete_runs,
        ),
    ],
    runs: RunsFolder = Path("runs"),
) -> int:
    """Stop a run. It ends as INTERRUPTED, and its telemetry stays readable."""
    from flame.launch.folder.stop_command import stop_run

    return WELL if stop_run(run, runs, typer.echo) else BAD
