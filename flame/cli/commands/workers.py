"""`flame worker`, `flame workers` and `flame probe`."""

from pathlib import Path
from typing import Annotated

import typer

from flame.cli import consoles
from flame.cli.consoles import BAD, WELL, say
from flame.cli.options import BrokerCa, BrokerUser, Device, RunsFolder, over_zero

workers_app = typer.Typer(help="List, add or remove workers that stay from run to run.")
Broker = Annotated[str, typer.Option(metavar="HOST:PORT", help="The broker of the testbed.")]
Names = Annotated[list[str], typer.Argument(metavar="NAME...", help="A name for each worker.")]


def worker(
    join: Annotated[str, typer.Option("--join", metavar="HOST:PORT", help="The broker.")],
    run: Annotated[
        str | None,
        typer.Option("--run", metavar="ID", help="Only this run: the name of its directory."),
    ] = None,
    allow: Annotated[
        list[str] | None,
        typer.Option(
            metavar="MODULE[:NAME]",
            help="A class of yours that runs may import here, or all of a module; repeatable.",
        ),
    ] = None,
    trust_code: Annotated[
        bool,
        typer.Option(
            "--trust-code", help="Execute any code that the launcher names or sends. No --allow."
        ),
    ] = False,
    device: Device = None,
    user: BrokerUser = None,
    ca: BrokerCa = None,
    wait: Annotated[
        float,
        typer.Option(
            metavar="S", help="Seconds to wait for the broker or a run.", callback=over_zero
        ),
    ] = 120.0,
    runs: RunsFolder = Path("runs"),
) -> int:
    """Host clients for the real runs of another host, run after run until Ctrl-C.

    The key comes from $FLAME_WORKER_KEY. `flame workers add` prints the whole command, and
    `flame run --remote` one for a single run.
    """
    from flame.launch.preflight.run_flags import worlds
    from flame.real.processes import persistent_worker, remote_worker
    from flame.tasks.device import list_devices

    if device is not None:  # a mistake should show now, and not when the first run calls
        list_devices(worlds("real", {"device": device})[0].device)
    host = remote_worker.Host(join, user, ca, tuple(allow or ()), trust_code, device, wait, runs)
    if run is None:
        persistent_worker.stay(host, say)
        return WELL
    stop = remote_worker.join(host, run, *remote_worker.key_of_one_run(), say)
    return WELL if stop.verdict == "COMPLETED" else BAD


@workers_app.callback(invoke_without_command=True)
def list_workers(
    context: typer.Context,
    broker: Annotated[
        str | None, typer.Option(metavar="HOST:PORT", help="The broker of the testbed.")
    ] = None,
    user: BrokerUser = None,
    ca: BrokerCa = None,
) -> int:
    """Show which workers answer, and what they do. Exits with 1 if one is missing."""
    from flame.cli.screens import workers

    return WELL if context.invoked_subcommand else workers.show(broker, user, ca)


@workers_app.command("add")
def add_workers(names: Names, broker: Broker, user: BrokerUser = None, ca: BrokerCa = None) -> None:
    """Make a key for each worker, and print its command. A known worker keeps its key."""
    from flame.cli.screens import workers

    workers.add(names, broker, user, ca)


@workers_app.command("remove")
def remove_workers(
    names: Names, broker: Broker, user: BrokerUser = None, ca: BrokerCa = None
) -> None:
    """Withdraw the keys of workers. That shuts them out, also of a run that is going on."""
    from flame.cli.screens import workers

    workers.remove(names, broker, user, ca)


def probe(
    broker: Annotated[
        str,
        typer.Argument(
            metavar="HOST:PORT",
            help=("A broker. To test another host, run `flame probe HOST:PORT --answer` there."),
        ),
    ],
    answer: Annotated[
        bool,
        typer.Option("--answer", help="Answer probes from other hosts, until Ctrl-C or --for."),
    ] = False,
    for_s: Annotated[
        float,
        typer.Option(
            "--for", metavar="S", help="With --answer: for how many seconds.", callback=over_zero
        ),
    ] = 600.0,
    user: BrokerUser = None,
    ca: BrokerCa = None,
) -> None:
    """Test a broker: access, speed, and versions, devices, data, model and clock of other hosts."""
    from rich.table import Table

    from flame.real.processes import broker_probe

    if answer:
        broker_probe.answer(broker, user, ca, for_s, say)
        return
    table = Table(box=None, show_header=False, padding=(0, 1))
    for row in broker_probe.probe(broker, user, ca):
        table.add_row(*row)
    consoles.out().print(table)
