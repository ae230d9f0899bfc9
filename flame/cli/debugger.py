"""Keeps the screen out of the way of a user who debugs with `print` or `breakpoint()`."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from dataclasses import replace
from io import StringIO
from traceback import format_exception

from flame.cli.consoles import err
from flame.cli.screens.run_progress import Live, Plain, progress
from flame.config.condition import Condition
from flame.config.plug_in_code import code_of
from flame.errors import ConfigError
from flame.launch.preflight.findings import Findings
from flame.launch.preflight.run_plan import RunPlan


def has_breakpoints(conditions: Iterable[Condition]) -> bool:
    with suppress(ConfigError):  # the pre-flight will say so
        return any(code_of(condition).has_breakpoints for condition in conditions)
    return False


def for_debugger(plan: RunPlan) -> RunPlan:
    """Return the plan for code that has a breakpoint."""
    err().print(
        "note: your code has a breakpoint, so simulations compute in this process, as with `--pool"
        " 0`. flame tries your code before a run, so it stops there first.",
        markup=False,
        style="yellow",
    )
    worlds = [
        its.model_copy(update={"pool": 0}) if its.pool == "auto" else its for its in plan.worlds
    ]
    return replace(plan, worlds=worlds)


def display(condition: Condition) -> Live | Plain:
    """Return what shows the progress. A live display would overwrite the debugger's prompt."""
    return progress(condition, in_lines=has_breakpoints([condition]))


@contextmanager
def quietly() -> Iterator[StringIO]:
    """Show a spinner, and hold back what the user's code prints in the pre-flight's trials."""
    with (
        err().status("looking at data, model and machine", spinner="dots"),
        redirect_stdout(StringIO()) as printed,
    ):
        yield printed


def show_failed_trials(found: Findings, printed: str, *, verbose: bool) -> None:
    """Show what may help to find out why the user's code failed in the pre-flight."""
    faults = [measured.fault for measured in found.measured.values() if measured.fault]
    if faults and printed:
        err().out(printed, end="", highlight=False)
    causes = [fault.__cause__ for fault in faults if fault.__cause__ is not None]
    if causes and verbose:
        err().out("".join(format_exception(causes[0])), highlight=False)
    elif causes:
        err().print("  `--verbose` shows the whole traceback", markup=False, style="dim")
