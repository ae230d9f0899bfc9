"""The full report: both runs side by side, and every rung with its code, verdict and reason."""

from collections.abc import Iterator, Sequence

from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from flame.config.wording.descriptions import describe, notable_settings
from parity.engine import Report, Result
from parity.explainer.explanation import Story
from parity.measures.exact_comparison import show
from parity.replicate_floor import Floor
from parity.reports.layout import COUNTED, LETTERS, STYLES, VERDICTS, hanging, indent
from parity.reports.summary import Sentence, account, mark_of, missing_cost, outcome_of, summarize
from parity.run_pair import Run
from parity.rung import DIST, STAGES

NAME = 21
"""Columns for the name of a rung."""

SHARED = ("fingerprint", "condition", "device", "processor", "kernels", "code", "libraries")
"""Facts that both runs should share. The report marks a difference, which isn't an error."""


def render(report: Report) -> Group:
    """One pair's report."""
    parts: list[RenderableType] = [*head(report), Text(), *_facts(report), Text()]
    parts += [*_codes(report), Text()]
    parts += [line for result in report.results for line in rung_lines(result)]
    if report.story:
        parts += [Text(), *story_lines(report.story)]
    if report.lag:
        parts += [Text(), Text(account(report.lag))]
    if report.lag and report.lag.unmodelled:
        parts.append(Text(missing_cost(report.lag, report.pair.condition)))
    return Group(*parts, Text(), closing(report))


def head(report: Report) -> Iterator[RenderableType]:
    """Yield the names of the runs, the notes, and what was proved."""
    condition, pair = report.pair.condition, report.pair
    yield Text(describe(condition), style="bold").append(f" ({tier_of(report)})", style="not bold")
    for run in pair.runs:
        yield hanging(Text(f"{run.side:4}", style="dim"), Text(run.dir.label, style="dim"), 2)
    for note in report.caveats:
        yield hanging(Text("!", style="bold yellow"), Text(note, style="yellow"))
    yield Text()
    outcome = Text(f"{outcome_of(report)} ({report.verdict})", style=STYLES[mark_of(report)])
    yield hanging(Text("Verdict:", style="bold"), outcome)
    for sentence in summarize(report):
        yield _sentence(sentence)


def tier_of(report: Report) -> str:
    """Return how the runs are compared, such as `exact tier`."""
    return "recorded order" if report.pair.follows_order else f"{report.pair.tier} tier"


def closing(report: Report) -> Text:
    """`1 failed, 15 passed, 2 blocked, 1 skipped in 0.8 s   window: bins 0-2, 12 cycles`."""
    judged = [result for result in report.results if not result.rounded]
    verdicts = [result.verdict for result in judged]
    counts = [(verdicts.count(verdict), word, STYLES[verdict]) for verdict, word in COUNTED]
    counts.append((len(report.results) - len(judged), "equal up to rounding", "cyan"))
    text = Text()
    for count, word, style in [entry for entry in counts if entry[0]]:
        text.append(", " if text else "").append(f"{count} {word}", style=style)
    warned = sum(result.warn for result in judged)
    text.append(f" ({warned} of the failures only warn)" if warned else "")
    text.append(f" in {report.seconds:.1f} s   window: {report.window}")
    return (
        text.append("   FORCED", style="bold yellow")
        if any(note.startswith("FORCED") for note in report.notes)
        else text
    )


def story_lines(story: Story) -> Iterator[RenderableType]:
    """Yield where the runs first differ, and why."""
    first, *rest = story.lines()
    yield hanging(Text("Why they part:", style="bold"), first)
    for line in rest:
        yield indent(line, 4)


def _sentence(sentence: Sentence) -> RenderableType:
    verdict = VERDICTS[sentence.holds]
    return hanging(Text(LETTERS[verdict], style=STYLES[verdict]), sentence.text)


def _facts(report: Report) -> Iterator[RenderableType]:
    """The condition, both runs side by side, and what they share."""
    real, sim = facts(report.pair.real), facts(report.pair.sim)
    table = Table.grid(padding=(0, 3))
    for style in ("dim", "", ""):
        table.add_column(style=style, overflow="fold")
    table.add_row("", Text("real", style="bold"), Text("sim", style="bold"))
    for name in real:
        if name not in SHARED:
            table.add_row(name, Text(real[name]), Text(sim[name]))
        elif real[name] != sim[name]:
            table.add_row(name, Text(real[name]), Text(f"≠ {sim[name]}", style="bold yellow"))
    settings = notable_settings(report.pair.condition)
    yield indent("  ".join(f"{name} {show(value)}" for name, value in settings.items()), 2)
    yield Padding(table, (0, 0, 0, 2), expand=False)
    same = ", ".join(f"{name} {real[name]}" for name in SHARED if real[name] == sim[name])
    yield hanging(Text("same in both:", style="dim"), same or "nothing", 2)
    if report.floor.runs or not report.pair.exact:
        yield hanging(Text("floor:", style="dim"), _floor(report.floor), 2)


def _floor(floor: Floor) -> str:
    if not floor.runs:
        return "no replicates, so only chance is known (`flame replicate` makes some for --floor)"
    return f"{len(floor.runs)} replicates, {floor.pairs} ordered pairs: {', '.join(floor.runs)}"


def facts(run: Run) -> dict[str, str]:
    """Return what identifies a run, and how it ended: name -> text."""
    verdict, meta = run.dir.verdict, run.frame("run_meta")
    return {
        "run": run.dir.label,
        "ended": f"{verdict.verdict}, {verdict.reason}" if verdict else "no verdict",
        "time": f"wall {verdict.wall_s:.2f} s, simulated {verdict.virtual_s:.2f} s"
        if verdict
        else "-",
        "telemetry": f"level {run.level}",
        "fingerprint": run.dir.run_fp,
        "condition": run.dir.condition_fp,
        "device": _distinct(meta["device"].to_list()),
        "processor": _distinct(meta["processor"].to_list()),
        "kernels": _distinct(meta["kernels"].to_list()),
        "code": _distinct(meta["code"].to_list()),
        "libraries": ", ".join(
            f"{name} {version}" for name, version in sorted(run.dir.libraries.items())
        ),
    }


def _distinct(values: Sequence[str | None]) -> str:
    return ", ".join(sorted({value for value in values if value is not None})) or "-"


def _codes(report: Report) -> Iterator[RenderableType]:
    """Yield a line for each stage: the codes of its rungs with the symbols of their verdicts."""
    width = max(map(len, STAGES.values()))
    for stage, name in STAGES.items():
        results = [result for result in report.results if result.rung.stage == stage]
        if results:
            text = Text("  ").join(
                Text(LETTERS[result.verdict], STYLES[result.verdict]).append(
                    f"\N{NO-BREAK SPACE}{result.rung.id}", "default"
                )
                for result in results
            )
            yield hanging(Text(f"{stage} {name:{width}}"), text, 2)


def explain_rung(result: Result) -> Group:
    """Return what a rung compares, and what it found."""
    lines = [indent(text, 2, "dim") for text in result.rung.paragraphs]
    return Group(*rung_lines(result), *lines)


def rung_lines(result: Result) -> Iterator[RenderableType]:
    """Yield the verdict of a rung and its reason; for a failure also the cause and the evidence."""
    label = Text(f"{result.verdict:7} ", STYLES[result.verdict])
    label.append(f"{result.rung.name:{NAME}} ", "bold").append(f"{result.rung.id:5}")
    text = Text(result.reason or result.finding.reason)
    if result.verdict == "FAIL":
        text = Text("; ").join([_blame(result), Text(judged_by(result)), text])
    yield hanging(label, text)
    if result.finding.ok is False:
        yield from (indent(line, 10, "dim" if result.by else "") for line in result.finding.detail)


def _blame(result: Result) -> Text:
    warns = " (only warns)" if result.warn else ""
    if result.by:
        return Text(f"DOWNSTREAM of {', '.join(result.by)}{warns}", "dim")
    return Text(f"ROOT-CAUSE{warns}", "bold red")


def judged_by(result: Result) -> str:
    """Return the tier that judged the rung, and whether it used a statistic."""
    tier = result.tier.lower()
    return f"{tier}, by its statistic" if result.tier == DIST and result.finding.measures else tier


def scoreboard(reports: Sequence[Report]) -> Table:
    """Return a table of verdicts with a row for each rung and a column for each pair."""
    table = Table(
        title="scoreboard", title_justify="left", title_style="bold", box=None, padding=(0, 2, 0, 0)
    )
    table.add_column("rung", style="bold", no_wrap=True)
    for report in reports:
        condition = report.pair.condition
        table.add_column(
            f"{condition.baseline}\nn{condition.clients} s{condition.seed}", justify="center"
        )
    for results in zip(*(report.results for report in reports), strict=True):
        cells = [Text(LETTERS[result.verdict], style=STYLES[result.verdict]) for result in results]
        table.add_row(f"{results[0].rung.name} ({results[0].rung.id})", *cells)
    table.add_section()
    for verdict, word in COUNTED:
        counts = [report.count(verdict) for report in reports]
        if any(counts):
            table.add_row(Text(word, style=STYLES[verdict]), *(str(count) for count in counts))
    return table
