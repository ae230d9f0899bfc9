"""`flame hardware`: the devices that clients may have."""

from pathlib import Path
from typing import Annotated

import typer

from flame.cli.options import ExperimentsFile, Sets, over_zero

hardware_app = typer.Typer(no_args_is_help=True, help="Measure devices, and price work on them.")

DeviceFile = Annotated[Path, typer.Argument(metavar="FILE", help="The device's file, to write.")]
Overwrite = Annotated[bool, typer.Option("--force", help="Replace FILE if it exists.")]
MemoryGb = Annotated[
    float | None,
    typer.Option(metavar="GB", callback=over_zero, help="The memory that training may use."),
]


@hardware_app.command()
def price(
    name: Annotated[str, typer.Argument(metavar="EXPERIMENT", help="Its baselines are priced.")],
    hardware: Annotated[
        str | None,
        typer.Option(metavar="A,B", help="Names or files, in place of the experiment's."),
    ] = None,
    only: Annotated[str | None, typer.Option(metavar="A,B", help="Only these baselines.")] = None,
    sets: Sets = None,
    experiments: ExperimentsFile = None,
) -> None:
    """Show seconds, memory, joules and bytes of a job, for each baseline and device."""
    from flame.cli.screens.hardware import show_prices

    show_prices(name, hardware, only, sets or [], experiments)


@hardware_app.command()
def show(
    name: Annotated[
        str | None, typer.Argument(metavar="[DEVICE]", help="A name or a file; none lists all.")
    ] = None,
) -> None:
    """List the devices that come with flame, or show one with the sources of its numbers."""
    from flame.cli.screens.hardware import list_devices, show_device

    if name is None:
        list_devices()
    else:
        show_device(name)


@hardware_app.command()
def measure(
    file: DeviceFile,
    threads: Annotated[
        int | None, typer.Option(metavar="N", min=1, help="Of torch; by default one for each core.")
    ] = None,
    memory_gb: MemoryGb = None,
    force: Overwrite = False,
) -> None:
    """Time training steps on this machine for a few minutes, and write it as a device."""
    from flame.cli.screens.hardware import measure_this_machine

    measure_this_machine(file, threads, memory_gb, force=force)


@hardware_app.command()
def fit(
    steps: Annotated[Path, typer.Argument(metavar="STEPS", help="Models with their step times.")],
    file: DeviceFile,
    memory_gb: MemoryGb = None,
    force: Overwrite = False,
) -> None:
    """Write a device whose prices give times that were measured elsewhere. Imports the models."""
    from flame.cli.screens.hardware import fit_to_published

    fit_to_published(steps, file, memory_gb, force=force)
