"""Shows the progress and the results of runs in Jupyter, as plain HTML that needs no widgets."""

import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from html import escape
from itertools import count
from logging import ERROR
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from flame.analysis.run_metrics import LearningRun
from flame.config.condition import Condition
from flame.config.stop_rules import STOPPED_EARLY
from flame.errors import TelemetryError
from flame.launch.progress_ui import Ui
from flame.launch.results.progress_text import Applies, ProgressState, Stateful, columns, span
from flame.store.files.final_scores import last_evaluation
from flame.store.rundir import GOOD, RunDir
from flame.system.warning import Notice, tell

if TYPE_CHECKING:
    from parity.engine import Report

GREEN, RED, AMBER = "#1a7f37", "#cf222e", "#9a6700"


def default_ui(condition: Condition) -> Ui:
    """Return a display of progress in a notebook, and elsewhere one that shows nothing."""
    shell = _kernel_shell()
    return Ui() if shell is None else NotebookProgress(condition, shell.execution_count)


def _kernel_shell() -> Any:
    ipython = sys.modules.get("IPython")
    shell = ipython.get_ipython() if ipython else None
    return None if getattr(shell, "kernel", None) is None else shell


@dataclass
class _Output:
    """The one output that all runs of a cell share, so that a loop doesn't fill the page."""

    cell: int
    handle: Any = None
    runs: int = 0
    notes: list[str] = field(default_factory=list)


class NotebookProgress(Stateful):
    """A bar and a line for the current run. Notes and bad endings of earlier ones stay."""

    _pause = 0.25
    _latest: ClassVar[_Output] = _Output(-1)

    def __init__(self, condition: Condition, cell: int) -> None:
        super().__init__(condition.stop)
        if NotebookProgress._latest.cell != cell:
            NotebookProgress._latest = _Output(cell)
        self._output = NotebookProgress._latest
        self.applies = Applies.to(condition)
        self._label = f"{condition.name}, seed {condition.seed}"
        self._verdict = self._summary = ""

    def started(self, name: str, world: str) -> None:
        self.state = ProgressState(name, world, score_name=self.score_name)
        self._output.runs += 1
        self._show()

    def described(self, summary: str) -> None:
        self._summary = f"<small>{escape(summary)}</small>"
        self._show()

    def on_notice(self, notice: Notice) -> None:
        if notice.category or notice.topic == "key":
            tell(notice)
        elif notice.level < ERROR:  # `ended` shows a crash
            self._keep(_coloured(str(notice), AMBER))

    def ended(self, verdict: str, reason: str) -> None:
        self._verdict, self.state.has_ended = verdict, True
        if verdict not in GOOD:
            self._keep(_coloured(f"{self._label}: {verdict}: {reason}", RED))
        elif verdict == STOPPED_EARLY:
            self._keep(_coloured(f"{self._label}: {verdict}: {reason}", GREEN))
        self._show()

    def _keep(self, note: str) -> None:
        if note not in self._output.notes:
            self._output.notes.append(note)
            self._show()

    def _show(self) -> None:
        from IPython.display import display

        share = 1.0 if self._verdict in GOOD else self.state.share(self._rules) or 0.0
        parts = [
            f"run {self._output.runs}: {self._label}, {self.state.world}",
            *columns(self.state, self._rules, self.applies),
            *([self._verdict] if self._verdict else []),
        ]
        line = " · ".join(parts) if self.state.world else f"{self._label}: loading its run"
        bar = f'<progress value="{share:.3f}"></progress> {escape(line)}'
        rows = filter(None, [bar, self._summary, *self._output.notes])
        shown = {"text/html": "".join(f"<div>{row}</div>" for row in rows), "text/plain": line}
        if self._output.handle is None:
            self._output.handle = display(shown, raw=True, display_id=True)  # type: ignore[no-untyped-call]
        else:
            self._output.handle.update(shown, raw=True)


def run_counter(total: int) -> Callable[[], None]:
    """Return what to call when one of so many runs has ended. A notebook shows their number."""
    if total < 2 or _kernel_shell() is None:
        return lambda: None
    from IPython.display import display

    def bar(ended: int) -> dict[str, str]:
        line = f"{ended} of {total} runs have ended"
        html = f'<progress value="{ended}" max="{total}"></progress> {line}'
        return {"text/html": html, "text/plain": line}

    handle = display(bar(0), raw=True, display_id=True)  # type: ignore[no-untyped-call]
    bars = map(bar, count(1))
    return lambda: handle.update(next(bars), raw=True)


def run_as_html(path: Path) -> str:
    """Return how a run ended, and its last scores."""
    run = RunDir(path)
    verdict = run.verdict
    facts = {"run": run.label}
    if verdict is not None:
        reason = "" if verdict.verdict == "COMPLETED" else f": {verdict.reason}"
        facts["verdict"] = verdict.verdict + reason
        facts["rounds"] = str(verdict.commits)
        facts["time"] = f"{span(verdict.virtual_s)} modelled, {span(verdict.wall_s)} on the clock"
    try:
        learned = LearningRun(run)
        if not learned.has_personal_layers and (last := last_evaluation(run)):
            facts |= {learned.score: _number(last["score"]), "loss": _number(last["loss"])}
        facts |= {"rests on": str(learned.basis)} if learned.basis else {}
    except TelemetryError:
        pass  # it crashed before it recorded anything, as its verdict says
    return _rows((escape(name), escape(value)) for name, value in facts.items())


def pair_as_html(report: "Report") -> str:
    """Return what the comparison of a pair proved."""
    from parity.reports.summary import outcome_of, summarize

    outcome = _coloured(outcome_of(report), GREEN if report.verdict.passed else RED)
    sentences = "".join(f"<li>{escape(sentence.text)}</li>" for sentence in summarize(report))
    return f"<p>Real against simulated: <b>{outcome}</b></p><ul>{sentences}</ul>"


def _number(value: float | None) -> str:
    return "-" if value is None else f"{value:.4g}"


def _coloured(text: str, colour: str) -> str:
    return f'<span style="color: {colour}; white-space: pre-wrap">{escape(text)}</span>'


def _rows(rows: Iterable[tuple[str, str]]) -> str:
    cells = (
        f'<tr><th>{name}</th><td style="text-align: left">{text}</td></tr>' for name, text in rows
    )
    return f"<table>{''.join(cells)}</table>"
