"""`flame repeat`, `flame replay`, `flame twin`, `flame replicate` and `flame calibrate`."""

from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Annotated

import typer

from flame.cli import consoles
from flame.cli.commands.run import given_parameters
from flame.cli.consoles import BAD, WELL, say
from flame.cli.options import (
    Device,
    Force,
    RunPath,
    TrustCode,
    Yes,
    panel,
    trust_if_asked,
)

_making = panel("With an EXPERIMENT")


def repeat(
    run: Annotated[Path, typer.Argument(metavar="RUN", help="A run, or a folder of runs.")],
    trust_code: TrustCode = False,
    device: Device = None,
    runs: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="For the new runs (default: runs, or FOLDER/repeated)."),
    ] = None,
) -> int:
    """Train again with a run's stored code, to see whether its result is reproducible.

    Of a folder, repeat one run of each arm that another flame version made, and say which changed.
    """
    from flame.cli.screens.run_progress import progress
    from flame.launch.repeat import repeat as repeat_run
    from flame.launch.replicate import open_run
    from flame.store.rundir import is_run

    if run.is_dir() and not is_run(run):
        # Beside the others, a repeat would replace one seed of its row.
        return _repeat_folder(run, runs or run / "repeated", device, trust_code=trust_code)
    trust_if_asked(run, trust_code)
    stored = open_run(run)
    with closing(progress(stored.condition)) as shown:
        _, is_same, how = repeat_run(stored, runs or Path("runs"), shown, device)
    say(how)
    return WELL if is_same else BAD


def _repeat_folder(folder: Path, runs: Path, device: str | None, *, trust_code: bool) -> int:
    from flame.study.repeat_command import outdated_arms, repeat_arms

    arms, outcomes = outdated_arms(folder, say), Counter[str]()
    if not arms:
        say(f"no finished run in `{folder}` is outdated")
        return WELL
    for arm in arms:
        trust_if_asked(arm[0].path, trust_code)
    for found in repeat_arms(arms, runs, device, say):
        say(f"`{found.arm}` is {found.outcome}: {found.why}")
        outcomes[found.outcome] += 1
    say("arms: " + ", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items())))
    return WELL if outcomes["unchanged"] == len(arms) else BAD


def replay(
    run: RunPath,
    node: Annotated[
        str | None,
        typer.Option(
            metavar="NODE", help="Only this client, such as t0. The server is `aggregator`."
        ),
    ] = None,
    until: Annotated[
        int | None, typer.Option(metavar="STEP", help="Up to and including this step.")
    ] = None,
    show: Annotated[
        bool,
        typer.Option(
            "--print",
            help=(
                "Print the steps: event, released rows, state; with --until, also the node's state"
                " there."
            ),
        ),
    ] = False,
    trust_code: TrustCode = False,
    device: Device = None,
) -> int:
    """Go through a run's recorded events, to check or inspect each decision."""
    from flame.cli.screens.replay import replay_run

    trust_if_asked(run, trust_code)
    return replay_run(run, node, until, show, device)


def twin(
    run: Annotated[Path, typer.Argument(metavar="RUN", help="A real run.")],
    trust_code: TrustCode = False,
    device: Device = None,
) -> int:
    """Simulate a real run in its recorded order and with its failures, and compare both."""
    from flame.cli.screens.run_batch import compare_with_twin
    from flame.launch.replicate import open_run

    trust_if_asked(run, trust_code)
    return compare_with_twin(open_run(run).path, device).exit_code


def replicate(
    run: RunPath,
    count: Annotated[
        int, typer.Option("-n", "--count", metavar="N", min=1, help="Number of replicates.")
    ] = 3,
    runs: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Folder for them (`replicates`, next to RUN)."),
    ] = None,
    yes: Yes = False,
    force: Force = False,
) -> int:
    """Make more runs like this one, to measure timing noise for `flame parity --floor`."""
    from flame.cli.screens.confirmation import MakingFlags
    from flame.cli.screens.study import make_runs
    from flame.launch.folder.run_list import folder_of
    from flame.launch.replicate import FOLDER, open_run, plan_of

    plan = plan_of(open_run(run), count, runs or folder_of(run) / FOLDER)
    return make_runs([plan], MakingFlags(yes=yes, force=force), consoles.out()).exit_code


def calibrate(
    context: typer.Context,
    given: Annotated[
        list[Path],
        typer.Argument(
            metavar="EXPERIMENT | RUN...",
            help="An experiment to make the runs from; free runs on one testbed; or a real run and"
            " replicates.",
        ),
    ],
    out: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="File to write instead of testbed.json, or of calibrated.json in the first RUN.",
        ),
    ] = None,
    larger: Annotated[
        list[str] | None,
        _making("A.B=VALUE", "A setting that makes the model larger, for a run of it. Repeatable."),
    ] = None,
    only: Annotated[str | None, _making("NAME", "This baseline instead of the first.")] = None,
    sets: Annotated[
        list[str] | None, _making("A.B=VALUE", "Any setting of all runs. Repeatable.", "--set")
    ] = None,
    experiments: Annotated[
        Path | None, _making("FILE", "Use this file instead of ./experiments.yaml.")
    ] = None,
    broker: Annotated[
        str, _making("NAME", "embedded, mosquitto, or HOST:PORT of a running one.")
    ] = "embedded",
    workers: Annotated[int, _making("W", "Processes on this host that host clients.")] = 2,
    remote: Annotated[int, _making("W", "Workers on other hosts (`flame worker`).")] = 0,
    broker_user: Annotated[
        str | None, _making("NAME", "User at the broker; password in $FLAME_BROKER_PASSWORD.")
    ] = None,
    broker_ca: Annotated[str | None, _making("FILE", "The broker's CA certificate.")] = None,
    device: Annotated[str, _making("NAME", "Where torch computes, as in `flame run`.")] = "cpu",
    runs: Annotated[Path, _making("DIR", "Folder for run directories.")] = Path("runs"),
    resume: Annotated[
        bool, _making(None, "Use those of the runs that have finished before.", "--resume")
    ] = False,
    dry_run: Annotated[bool, _making(None, "Only name the runs.", "--dry-run")] = False,
    yes: Annotated[bool, _making(None, "Don't ask for confirmation.", "--yes", "-y")] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Replace the file, and run in spite of warnings.")
    ] = False,
) -> int:
    """Measure a testbed's devices, links and server, or the lateness of other real runs."""
    flags = dict(locals())
    from flame.cli.screens import calibration

    typed = given_parameters(context) - {"given", "out", "force"}
    if calibration.is_run_set(given, experiments, typed):
        return calibration.make_and_fit(str(given[0]), flags, typed)
    return calibration.calibrate(given, out, force=force)
