"""Shows the progress of a run: a single line on a terminal, several lines elsewhere.

`Live` redraws a bar on stderr. `Plain` writes a line every few seconds and at the end, for logs
and pipes. Both show progress, score and loss, simulated and wall time, the remaining time if a stop
rule determines it, and the clients at work. On a narrow terminal, columns are dropped from the
right.
"""

import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from threading import Lock
from typing import Any, TextIO

from rich.console import Group
from rich.live import Live as Region
from rich.text import Text

from flame.cli.consoles import err
from flame.config.condition import Condition
from flame.config.stop_rules import STOPPED_EARLY, StopRules
from flame.launch.results.progress_text import Applies, ProgressState, Stateful, columns
from flame.store.rundir import GOOD
from flame.system.warning import Notice, kind_of
from flame.telemetry.records import AggEval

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
    title: that with its place in the study, as in `fedavg, seed 1 (1 of 4)`.
    """

    def __init__(self, rules: StopRules) -> None:
        super().__init__(rules)
        self.printed: Printed = set()
        self.subject = self.title = ""

    def described(self, summary: str) -> None:
        if self._is_new(summary):
            self._remark(summary, "dim")

    def on_notice(self, notice: Notice) -> None:
        has_preflight = bool(self.subject)
        if notice.topic == "ending" or (notice.topic == "settings" and has_preflight):
            return
        if not notice.category:
            self._remark(f"note: {notice}", "yellow")
        elif ("", notice.text) not in self.printed and self._is_new(kind_of(notice.text)):
            self._remark(str(notice), "yellow")

    def _is_new(self, text: str) -> bool:
        # A warning after the first cycle is about a result, which another baseline may not share.
        key = (self.subject if self.state.at.cycle else "", text)
        is_new = key not in self.printed
        self.printed.add(key)
        return is_new

    def _remark(self, text: str, style: str) -> None:
        raise NotImplementedError


class Plain(Screen):
    """Writes lines to a log: at the start, every `pause` seconds while cycles close, and at the
    end.
    """

    def __init__(self, rules: StopRules, out: TextIO, pause: float = PLAIN_PAUSE_S) -> None:
        super().__init__(rules)
        self._out, self._pause = out, pause
        self._said, self._has_scored = "", False

    def evaluated(self, record: AggEval) -> None:
        """Write the first score, so that the log of even a short run shows what it learns."""
        if not self._has_scored and (self.state.at.cycle or not record.version):
            self._has_scored = True
            self._begin_pause()
            self._show()
        else:
            super().evaluated(record)

    def _awaits_score(self) -> bool:
        """A line can't be redrawn, so a round that gets a score is only written with it."""
        every = self.applies.scored_every
        return bool(every) and self.state.at.model_version % every == 0

    def started(self, name: str, world: str) -> None:
        self.state = ProgressState(name, world, score_name=self.score_name)
        self._begin_pause()
        self._line(f"started {self.title}, as {name}" if self.title else f"started {name}")

    def _remark(self, text: str, style: str) -> None:
        self._line(text)

    def ended(self, verdict: str, reason: str) -> None:
        """Write the last state, unless that was just done, and the verdict."""
        if self._said != self._text():
            self._show()
        self._line(f"{verdict}: {reason}" if reason else verdict)

    def _show(self) -> None:
        self._said = self._text()
        self._line(self._said)

    def _text(self) -> str:
        return "  ".join(columns(self.state, self._rules, self.applies))

    def _line(self, text: str) -> None:
        self._out.write(f"[{self.state.world or 'run'}] {text}\n")
        self._out.flush()


class LiveBars:
    """The bars of the runs that are going on, which several threads may change."""

    def __init__(self, console: Any) -> None:
        self._console, self._bars, self._lock = console, dict[object, Any](), Lock()
        self._region: Any = None

    def show(self, run: object, bar: Any) -> None:
        """Add or replace the bar of a run. None removes it."""
        with self._lock:
            self._bars = {key: each for key, each in (self._bars | {run: bar}).items() if each}
            self._region = self._region or Region(
                console=self._console, transient=True, redirect_stdout=sys.stdout.isatty()
            )
            self._region.update(Group(*self._bars.values()))
            if self._bars:
                self._region.start(refresh=True)
            else:
                self._region.stop()
                self._region = None


_bars_on = cache(LiveBars)


class Live(Screen):
    """Redraws a bar on a terminal, below any notes, and leaves the result. console: rich's."""

    _pause = LIVE_PAUSE_S

    def __init__(self, rules: StopRules, console: Any) -> None:
        super().__init__(rules)
        self._console, self._bars, self._is_going = console, _bars_on(console), False

    def started(self, name: str, world: str) -> None:
        self.state, self._is_going = ProgressState(name, world, score_name=self.score_name), True
        self._show()

    def _remark(self, text: str, style: str) -> None:
        about = f" ({self.subject})" if self.subject and self.state.at.cycle else ""
        self._console.print(Text(text + about, style))

    def ended(self, verdict: str, reason: str) -> None:
        self.close()
        self.state.has_ended = True
        line = self._heading().append(f"  {verdict}  ", "green" if verdict in GOOD else "bold red")
        if verdict in GOOD or reason in ("SIGINT", "SIGTERM"):
            parts = columns(self.state, self._rules, replace(self.applies, in_flight=False))
            line.append(fit_parts(parts, max(len(parts[0]), self._console.width - len(line))))
            # Every run says how many clients have trained, which alone isn't worth a second line.
            findings = reason.split("; ")[0 if verdict == STOPPED_EARLY else 1 :]
            if not all(each.endswith("clients trained") for each in findings):
                line.append(f"\n  {'; '.join(findings)}")
        else:
            line.append(f"{reason} (`{self.state.name}`)")
        self._console.print(line)

    def close(self) -> None:
        """Restore the terminal, also after an error."""
        self._is_going = False
        self._bars.show(self, None)

    def _show(self) -> None:
        if self._is_going:
            self._bars.show(self, self._heading() + "\n" + self._text())

    def _heading(self) -> Any:
        world = ", real" if self.title and self.state.world == "real" else ""
        return Text.assemble(((self.title or self.state.name) + world, "bold"))

    def _text(self) -> Any:
        share = self.state.share(self._rules) or 0.0
        ascii_only = self._console.options.ascii_only
        full, empty = ("#", "-") if ascii_only else ("━", "╌")
        width = self._console.width - 2
        bar = round(share * BAR) if width > 60 else 0
        line = Text("  ")
        if width > 60:
            line.append(full * bar, "green").append(empty * (BAR - bar), "dim").append(" ")
            width -= BAR + 1
        count, *others = columns(self.state, self._rules, self.applies)
        others.sort(key=lambda part: not part.endswith(" left"))
        return line.append(fit_parts([count, *others], width))


def progress(condition: Condition, console: Any = None, *, in_lines: bool = False) -> Live | Plain:
    """Return the display for a console; by default for stderr. in_lines: also on a terminal."""
    console, rules = console or err(), condition.stop
    shown = (
        Live(rules, console) if console.is_terminal and not in_lines else Plain(rules, console.file)
    )
    shown.applies = Applies.to(condition)
    return shown
