"""Checks of a single run. INV rungs and `flame check` use them.

A check returns the number of things that it checked, and a message for each fault. A check that
found nothing to check doesn't pass.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from parity.measures.exact_comparison import SHOWN, not_equal
from parity.run_pair import Run
from parity.rung import Finding, not_applicable, passed


@dataclass(slots=True)
class CheckResult:
    """The result of a check.

    n: number of things checked.
    faults: one message each.
    note: shown when the check passes.
    late: what only took too long on the wall clock, as it does on a busy machine.
    """

    n: int
    faults: Sequence[str] = field(default_factory=list)
    note: str = ""
    late: Sequence[str] = ()


def check_each_run(
    runs: Iterable[Run], check: Callable[[Run], CheckResult], things: str
) -> Finding:
    """Check each run, and return one finding for all.

    things: what is checked, in the plural, such as `closed cycles`.
    """
    results = [(run.side, check(run)) for run in runs]
    nothing = [side for side, one in results if one.n == 0 and not one.faults]
    if nothing:
        return not_applicable(f"{' and '.join(nothing)}: no {things}")
    n = sum(one.n for _, one in results)
    wrong = [(side, fault) for side, one in results for fault in one.faults]
    if not wrong:
        notes = ", ".join(f"{side} {one.note}" for side, one in results if one.note)
        return passed(f"{n} {things}" + (f"; {notes}" if notes else ""), effect=0.0, n=n)
    side, first = wrong[0]
    more = f" and {len(wrong) - 1} more" if len(wrong) > 1 else ""
    detail = [f"{side}: {fault}" for side, fault in wrong[:SHOWN]]
    return not_equal(f"{side}: {first}{more}", len(wrong), n, detail if more else ())
