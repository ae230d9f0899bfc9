"""Arguments and options that several commands have."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from math import isfinite
from pathlib import Path
from typing import Annotated, Any

import typer

TYPED = "flame.typed"
"""The key in a context's `meta` of the command and its arguments, as they were typed."""

RunsFolder = Annotated[Path, typer.Option("--runs", metavar="DIR", help="The folder of runs.")]
RunPath = Annotated[Path, typer.Argument(metavar="RUN", help="A run directory.")]
ExperimentsFile = Annotated[
    Path | None, typer.Option(metavar="FILE", help="Use this file instead of ./experiments.yaml.")
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Don't ask for confirmation.")]
Force = Annotated[bool, typer.Option("--force", help="Run in spite of warnings.")]
RerunOutdated = Annotated[
    bool,
    typer.Option("--rerun-outdated", help="Rerun the results of another flame version."),
]
TrustCode = Annotated[
    bool,
    typer.Option("--trust-code", help="Execute the code in RUN, although you didn't start it."),
]
Device = Annotated[
    str | None, typer.Option(metavar="NAME", help="Where torch computes, in place of the run's.")
]
Sets = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="A.B=VALUE", help="Change a setting. Repeatable."),
]
BrokerUser = Annotated[
    str | None,
    typer.Option(
        "--broker-user",
        metavar="NAME",
        help="User at the broker; password in $FLAME_BROKER_PASSWORD.",
    ),
]
BrokerCa = Annotated[
    str | None, typer.Option("--broker-ca", metavar="FILE", help="The broker's CA certificate.")
]


@contextmanager
def logging_to(names: str | None) -> Iterator[None]:
    """Act on `--log`: set $FLAME_LOG in this block, so that all processes that it starts see it."""
    from flame.launch.results.live.callback_runner import VARIABLE, callbacks_of

    before = os.environ.get(VARIABLE)
    if names is not None:
        callbacks_of(names)  # refuses an unknown name before anything runs
        os.environ[VARIABLE] = names
    try:
        yield
    finally:
        os.environ.pop(VARIABLE, None)
        if before is not None:
            os.environ[VARIABLE] = before


LogTo = Annotated[
    str | None,
    typer.Option(
        metavar="A,B",
        envvar="FLAME_LOG",
        rich_help_panel="Resources and records",
        help="Log live to tensorboard, wandb, mlflow, or your callback MODULE:CLASS.",
    ),
]


def trust_if_asked(run: Path, is_asked: bool) -> None:
    """Act on `--trust-code`."""
    from flame.launch.replicate import open_run

    if is_asked:
        open_run(run).trust_code()


def over_zero(value: float | None) -> float | None:
    """Return the number if it is finite and over 0."""
    if value is not None and not (isfinite(value) and value > 0):
        raise typer.BadParameter(f"{value} is not a finite number over 0.")
    return value


def complete_runs(incomplete: str) -> list[str]:
    """Complete names of runs in ./runs, for the shell."""
    from flame.store.rundir import named_like_runs

    return [path.name for path in named_like_runs(Path("runs")) if path.name.startswith(incomplete)]


def complete_run_sets(incomplete: str) -> list[str]:
    """Complete names of experiments, for the shell."""
    from flame.config.experiments import load
    from flame.errors import ConfigError

    try:
        return [name for name in load().run_sets if name.startswith(incomplete)]
    except ConfigError:
        return []


def panel(title: str, **shared: Any) -> Any:
    """Declare options under one heading of `--help`."""

    def option(metavar: str | None, help: str, *names: str, **rest: Any) -> Any:
        # `description` is typer's new word, but Flower needs a typer that only knows `help`.
        return typer.Option(
            *names, metavar=metavar, help=help, rich_help_panel=title, **shared, **rest
        )  # type: ignore[call-overload]

    return option
