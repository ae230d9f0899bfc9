"""Shows the progress of a run: a single line on a terminal, several lines elsewhere.

`Live` redraws a line on stderr. `Plain` writes a line every few seconds and at the end, for logs
and pipes. Both show progress, score and loss, virtual and wall time, the remaining time if a stop
rule determines it, and the clients at work. On a narrow terminal, columns are dropped from the
right.
"""

from collections.abc import Sequence
from typing import Any, TextIO

from flame.cli.consoles import err
from flame.config.condition import Condition
from flame.config.stops import StopRules
from flame.launch.results.progress import Applies, State, Stateful, columns, span
from flame.system.warning import kind_of
from flame.telemetry.records import AggEval
from flame.telemetry.rundir import GOOD

__all__ = ["Applies", "Live", "Plain", "State", "columns", "fit_parts", "progress", "span"]

PLAIN_PAUSE_S = 5.0
"""Seconds between two plain lines."""
LIVE_PAUSE_S = 0.1
BAR = 12
Printed = set[tuple[str, str]]
"""The texts that were printed, each with the runs that it is about."""


def fit_parts(parts: Sequence[str], width: int) -> str:
    """Join as many parts as fit into `width`. If not even the first one does, it is cut."""
    line = ""
    for part in parts:
        longer = f"{line}  {part}" if line else part
        if len(longer) > width:
            break
        line = longer
    return line or parts[0][:width]


class Screen(Stateful):
    """Prints the summary and the notes of a run, but none that the command has already printed.

    printed: shared by the runs of one command.
    subject: the baseline and the seed, which both runs of a pair have in common.
    """

    def __init__(self, rules: StopRules) -> None:
        super().__init__(rules)
        self.printed: Printed = set()
        self.subject = ""
        self._has_scored = False

    def evaluated(self, record: AggEval) -> None:
        """Leave the first score on the screen, so that even a short run shows what it learns."""
        if not self._has_scored and (self.state.at.cycle or not record.version):
            self._has_scored = True
            self._begin_pause()
            self._print_state()
        else:
            super().evaluated(record)

    def described(self, summary: str) -> None:
        if self._is_new(summary):
            self._remark(summary, "dim")

    def noted(self, text: str) -> None:
        if not text.startswith("warning: "):
            self._remark(f"note: {text}", "yellow")
        elif self._is_new(text):
            self._remark(text, "yellow")

    def _is_new(self, text: str) -> bool:
        is_warning = text.startswith("warning: ")
        # A warning after the first cycle is about a result, which another baseline may not share.
        key = (self.subject if self.state.at.cycle else "", kind_of(text) if is_warning else text)
        is_new = key not in self.printed
        self.printed.add(key)
        return is_new

    def _remark(self, text: str, style: str) -> None:
        raise NotImplementedError

    def _print_state(self) -> None:
        """Print the state as a line that stays."""
        raise NotImplementedError


class Plain(Screen):
    """Writes lines to a log: at the start, every `pause` seconds while cycles close, and at the
    end.
    """

    def __init__(self, rules: StopRules, out: TextIO, pause: float = PLAIN_PAUSE_S) -> None:
        super().__init__(rules)
        self._out, self._pause = out, pause
        self._said = ""

    def started(self, name: str, world: str) -> None:
        self.state = State(name, world, score_name=self.score_name)
        self._begin_pause()
        self._line(f"started {name}")

    def _remark(self, text: str, style: str) -> None:
        self._line(text)

    def ended(self, verdict: str, reason: str) -> None:
        """Write the last state, unless that was just done, and the verdict."""
        if self._said != self._text():
            self._print_state()
        self._line(f"{verdict}: {self.applies.worded(reason)}" if reason else verdict)

    def _show(self) -> None:
        self._print_state()

    def _print_state(self) -> None:
        self._said = self._text()
        self._line(self._said)

    def _text(self) -> str:
        return "  ".join(columns(self.state, self._rules, self.applies))

    def _line(self, text: str) -> None:
        self._out.write(f"[{self.state.world or 'run'}] {text}\n")
        self._out.flush()


class Live(Screen):
    """Redraws one line on a terminal, below any notes. console: rich's, on stderr."""

    _pause = LIVE_PAUSE_S

    def __init__(self, rules: StopRules, console: Any) -> None:
        super().__init__(rules)
        self._console = console
        self._status: Any = None

    def started(self, name: str, world: str) -> None:
        from rich.live import Live as Region
        from rich.text import Text

        self.state = State(name, world, score_name=self.score_name)
        self._console.print(
            Text.assemble((world, "bold"), f" {name}"), highlight=False, soft_wrap=True
        )
        self._status = Region(
            self._text(), console=self._console, refresh_per_second=8, transient=True
        )
        self._status.start()

    def _remark(self, text: str, style: str) -> None:
        from rich.text import Text

        self._console.print(Text(f"  {text}", style))

    def ended(self, verdict: str, reason: str) -> None:
        from rich.text import Text

        self.close()
        self._print_state()
        reason = self.applies.worded(reason)
        style = "green" if verdict in GOOD else "bold red"
        self._console.print(Text("  ").append(verdict, style).append(f" {reason}"), soft_wrap=True)

    def close(self) -> None:
        """Restore the terminal, also after an error."""
        if self._status is not None:
            self._status.stop()
            self._status = None

    def _print_state(self) -> None:
        self._console.print(self._text())

    def _show(self) -> None:
        if self._status is not None:
            self._status.update(self._text())

    def _text(self) -> Any:
        from rich.text import Text

        share = self.state.share(self._rules) or 0.0
        ascii_only = self._console.options.ascii_only
        full, empty = ("#", "-") if ascii_only else ("━", "╌")
        width = self._console.width - 2
        bar = round(share * BAR) if width > 60 else 0
        line = Text("  ")
        if width > 60:
            line.append(full * bar, "green").append(empty * (BAR - bar), "dim").append(" ")
            width -= BAR + 1
        return line.append(fit_parts(columns(self.state, self._rules, self.applies), width))


def progress(condition: Condition, console: Any = None) -> Live | Plain:
    """Return the display for a console; by default for stderr."""
    console, rules = console or err(), condition.stop
    shown = Live(rules, console) if console.is_terminal else Plain(rules, console.file)
    shown.applies = Applies.to(condition)
    return shown
