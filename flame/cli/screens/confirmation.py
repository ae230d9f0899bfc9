"""What a command does before it makes runs: it checks all of them, and asks once."""

from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from enum import Enum, auto
from io import StringIO
from logging import INFO

from flame.cli import consoles, debugger
from flame.cli.consoles import BAD, REFUSED, WELL, say
from flame.cli.screens.preflight import gate, show, show_problems
from flame.cli.screens.run_progress import Printed
from flame.cli.screens.start_summary import show_briefly
from flame.launch.preflight.findings import Findings, examine
from flame.launch.preflight.issue import is_refused
from flame.launch.preflight.run_plan import RunPlan
from flame.system.warning import Notice, kind_of


@dataclass(frozen=True, slots=True, kw_only=True)
class MakingFlags:
    """The flags of a command that makes runs.

    is_offer: the user didn't ask for runs, so without an answer none is made.
    clean: first end the processes that earlier runs have left.
    after: the hooks of `flame.cli.screens.after_run_hooks`.
    going_on: the command that continues after an interruption.
    rerun_outdated: use earlier runs, but none that other code of flame made.
    printed: the warnings that the command has given.
    """

    yes: bool = False
    is_offer: bool = False
    dry_run: bool = False
    force: bool = False
    clean: bool = False
    verbose: bool = False
    after: frozenset[str] = frozenset()
    lenient: bool = False
    require: Sequence[str] = ()
    going_on: str = ""
    rerun_outdated: bool = False
    printed: Printed = field(default_factory=set)

    def print_notice(self, notice: Notice) -> None:
        """Print what concerns no single run. The runs then don't repeat a warning."""
        if notice.level > INFO and ("", notice.text) not in self.printed:
            say(str(notice))
        if notice.category:
            self.printed.update([("", notice.text), ("", kind_of(notice.text))])


class Made(Enum):
    """What became of the runs."""

    ALL = auto()
    NOT_ALL = auto()
    ONLY_CHECKED = auto()
    REFUSED_BY_CHECK = auto()
    DECLINED = auto()

    @property
    def exit_code(self) -> int:
        return {Made.ALL: WELL, Made.ONLY_CHECKED: WELL, Made.NOT_ALL: BAD}.get(self, REFUSED)


class NotStarted(Exception):
    """The checks, a flag or the user have kept the runs from starting."""

    def __init__(self, made: Made) -> None:
        self.made = made


def approve(checks: Sequence[Findings], count: int, flags: MakingFlags) -> None:
    """Raise NotStarted unless so many runs may start."""
    if any(is_refused(found.issues, flags.force) for found in checks):
        raise NotStarted(Made.REFUSED_BY_CHECK)
    if flags.dry_run:
        raise NotStarted(Made.ONLY_CHECKED)
    if count and not (flags.yes or _is_wanted(count, flags)):
        raise NotStarted(Made.DECLINED)


def has_breakpoints(plan: RunPlan) -> bool:
    return debugger.has_breakpoints(each.condition for each in plan.baselines.values())


def check(plans: Sequence[RunPlan], flags: MakingFlags) -> Findings:
    """Print the pre-flight of one plan, or of all points of a sweep."""
    plan, *others = plans
    is_sweep = plan.point is not None
    is_debugged = not is_sweep and has_breakpoints(plan)
    with nullcontext(StringIO()) if is_debugged else debugger.quietly() as printed:
        found = examine(plan, *others, sweep=flags.clean, dry=flags.dry_run)
    if is_sweep:
        _show_problems(found, flags)
        return found
    console = consoles.out() if flags.dry_run else consoles.err()
    if flags.verbose:
        show(plan, found, console, force=flags.force)
    else:
        if not is_refused(found.issues, flags.force):
            show_briefly(plan, found, console)
        if found.issues or flags.dry_run:
            show_problems(found, console, force=flags.force)
    debugger.show_failed_trials(found, printed.getvalue(), verbose=flags.verbose)
    if plan.sim and not (flags.dry_run or is_refused(found.issues, flags.force)):
        print(printed.getvalue(), end="")  # the run won't repeat the calls that printed this
    return found


def _show_problems(found: Findings, flags: MakingFlags) -> None:
    for note in found.notes:
        say(f"note: {note}")
    for caution in found.cautions:
        say(f"warning: {caution}")
    if found.issues:
        consoles.err().print(gate(found.issues, flags.force))


def _is_wanted(count: int, flags: MakingFlags) -> bool:
    runs = f"{count} run{'s' if count > 1 else ''}"
    if flags.is_offer:
        return consoles.confirm(f"make {runs}?", unasked=False)
    return consoles.confirm(f"start {runs}?")
