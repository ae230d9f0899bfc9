"""Progress bars with the time left, for loops that take over two seconds (`long_loops`)."""

import sys
from collections.abc import Generator, Iterable
from functools import cache
from threading import Timer
from time import monotonic
from typing import TYPE_CHECKING, Any

from flame.cli.consoles import err
from flame.system.long_loops import in_lines

if TYPE_CHECKING:
    from rich.progress import Progress

PATIENCE_S = 2.0
PAUSE_S = 0.1


def show_bar(items: Iterable[Any], what: str, total: float) -> Generator[Any]:
    """Yield the items. On a terminal, a bar appears below other output after two seconds."""
    if not err().is_interactive:
        yield from in_lines(items, what, total)
        return
    bars = _bars()
    task = bars.add_task(what, total=total, visible=False)
    bars.advance(task, 0)  # the speed is measured from here

    def appear() -> None:
        bars.update(task, visible=True)
        bars.start()

    timer, shown_at = Timer(PATIENCE_S, appear), monotonic()
    timer.start()
    try:
        for done, item in enumerate(items, 1):
            yield item
            if monotonic() - shown_at >= PAUSE_S:
                bars.update(task, completed=done)
                shown_at = monotonic()
    finally:
        timer.cancel()
        timer.join()
        bars.remove_task(task)
        if not bars.tasks:
            bars.stop()
            _bars.cache_clear()  # a display that rich has once put below another can't stand alone


@cache
def _bars() -> "Progress":
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    return Progress(
        "{task.description}",
        BarColumn(12, complete_style="green"),
        MofNCompleteColumn(),
        TimeRemainingColumn(compact=True),
        "left",
        console=err(),
        refresh_per_second=2,
        speed_estimate_period=float("inf"),
        transient=True,
        redirect_stdout=sys.stdout.isatty(),
    )
