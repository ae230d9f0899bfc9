"""The short report: at most four lines if a pair passes, and else its cause.

A failing report begins with the earliest thing that is known to be wrong: changed code, other
inputs, the first quantity that differs, or the time that the model lacks. All checks that fail
later follow from that, so they are only counted. `parity.reports.full_report` prints every rung.
"""

from collections.abc import Iterator
from io import StringIO

from rich.console import Console
from rich.text import Text

from flame.config.wording.descriptions import describe
from flame.store.files.caveats import read_changed_globals
from flame.system.quoting import shell_word
from flame.user_code import module_values
from parity.derived.code_changes import edits_since
from parity.derived.journal_replay import replayed_if_readable
from parity.engine import Report, Result
from parity.explainer.difference_text import name_digests
from parity.explainer.explanation import Story
from parity.reports import full_report
from parity.reports.layout import LETTERS, STYLES, VERDICTS
from parity.reports.summary import (
    account,
    coverage,
    essentials,
    list_names,
    mark_of,
    missing_cost,
    outcome_of,
    summarize,
)
from parity.rung import INV, LOGICAL, PHYSICAL, STAGES, VerdictName
from parity.verdict import PairVerdict

CAUSES, DETAILS, NOTES = 3, 2, 3
"""How many failed checks are written out, how many lines of each, and how many notes."""
REPLAY, ENDING, START = "replay_identity", "same_ending", "initial_state"
SETTINGS = "own_condition"


def as_text(report: Report, *, every_rung: bool = False) -> str:
    """Return the report without colours."""
    text = StringIO()
    console = Console(markup=False, emoji=False, file=text, width=120, color_system=None)
    if every_rung:
        console.print(full_report.render(report))
    else:
        console.print(render(report), soft_wrap=True)
    return text.getvalue()


def render(report: Report) -> Text:
    """Return the report of one pair."""
    lines = _passing(report) if report.exit_code == 0 else _failing(report)
    asked_for = [_check(each) for each in report.results if _is_shown(each)]
    return Text("\n").join([*lines, *asked_for])


def print_lines(console: Console, text: Text) -> None:
    """On a terminal, break lines between words, but none with a command to copy."""
    for line in text.split():
        console.print(line, soft_wrap=not console.is_terminal or ": flame " in line.plain)


def extent(report: Report) -> list[Text]:
    """Return what a row in a table of pairs leaves out: what has acted, and what wasn't proved."""
    unproved = [each.text for each in essentials(report) if each.holds is None]
    return [_coverage(report), *(_marked("SKIP", text) for text in unproved)]


def _coverage(report: Report) -> Text:
    sentence = coverage(report)
    return _marked(VERDICTS[sentence.holds], sentence.text)


def _is_shown(result: Result) -> bool:
    return result.verdict == "PASS" and result.rung.shown


def _passing(report: Report) -> list[Text]:
    """Return the four most important lines."""
    warnings, sentences = report.caveats, essentials(report)
    proved = " ".join(sentence.text for sentence in sentences)
    lines = [_warning("; ".join(warnings))] if warnings else []
    lines += [_verdict(report), _marked(VERDICTS[sentences[0].holds], proved), _coverage(report)]
    if report.verdict is PairVerdict.TOO_SLOW:
        lines.append(_marked("SKIP", _why_slow(report)))
    lines.append(Text(" and ".join(run.dir.label for run in report.pair.runs), "dim"))
    return lines[:4]


def _failing(report: Report) -> Iterator[Text]:
    if crashes := [*_early_crashes(report)]:  # whatever else differs follows from that
        yield from (_verdict(report), *crashes)
        return
    yield from map(_warning, report.caveats[:NOTES])
    yield _verdict(report)
    for run in report.pair.runs:  # the results have only the type of an error
        if (end := run.dir.verdict) is not None and end.verdict == "CRASH":
            yield _marked("FAIL", f"{run.side}: {end.reason}".splitlines()[0])
    failed = [each for each in report.results if each.verdict in ("FAIL", "ERROR")]
    failed = [each for each in failed if not each.rounded]
    named = _causes(report, failed)
    yield from _why(report, named)
    if later := [each for each in failed if each not in named]:
        count = "1 check fails" if len(later) == 1 else f"{len(later)} checks fail"
        yield Text(f"{count} as a result: {list_names(later)}; `--verbose` shows all.", "dim")
    if report.unmet or report.verdict.passed:
        yield _coverage(report)
    yield _stages(report, failed)
    yield Text(f"{describe(report.pair.condition)} ({full_report.tier_of(report)})", "dim")
    yield from (Text(f"  {run.side:4} {run.dir.label}", "dim") for run in report.pair.runs)
    if report.verdict is PairVerdict.DIFFERENT and report.pair.exact:
        runs = " ".join(shell_word(run.dir.path) for run in report.pair.runs)
        yield Text(f"To find the line or the argument that differs: flame parity {runs} --trace")


def _early_crashes(report: Report) -> Iterator[Text]:
    for run in report.pair.runs:
        ending = run.dir.verdict
        if (
            ending is not None
            and ending.verdict == "CRASH"
            and not (ending.cycles or ending.accepts)
        ):
            what = f"`{run.dir.label}` crashed before it had finished a round"
            yield _marked("FAIL", f"{what}: {ending.reason}")


def _causes(report: Report, failed: list[Result]) -> list[Result]:
    """Return the failed checks that are worth a line of their own."""
    broken = [each for each in failed if each.verdict == "ERROR"]
    failed = [each for each in failed if each.verdict == "FAIL" and each.rung.name != REPLAY]
    if report.story is not None and report.pair.exact:
        # A law that one run breaks by itself is no result of the runs having parted.
        own = [each for each in failed if each.tier == INV and each.rung.domain == LOGICAL]
        own += [each for each in failed if each.rung.name == START]
        is_explained = report.story.first is not None or not report.story.has_parted
        roots = [] if is_explained else [each for each in failed if not each.by]
        causes = [each for each in failed if each in own or each in roots]
        causes.sort(key=lambda each: each.rung.name not in (START, SETTINGS))
    else:
        causes = [each for each in failed if not each.by or each.rung.name == ENDING]
        if report.lag is not None and report.pair.exact:
            causes = [each for each in causes if not _is_about_lag(each)]
    return [*broken, *causes][:CAUSES]


def _is_about_lag(result: Result) -> bool:
    is_of_simulation = result.rung.name.startswith("sim_")
    return result.rung.domain == PHYSICAL and result.finding.may_be_slow and not is_of_simulation


def _why(report: Report, named: list[Result]) -> Iterator[Text]:
    story = report.story if report.pair.exact or report.window.cut else None
    if report.window.cycles == 0:
        yield _marked("FAIL", summarize(report)[0].text)
    is_only_late = report.verdict in (PairVerdict.TOO_SLOW, PairVerdict.UNMODELLED)
    yield from _time(report) if is_only_late else ()
    if any(each.rung.name == START for each in named):  # any first difference follows from that
        story = None
    if story is not None:
        yield from _first_difference(story)
    for result in named:
        yield _check(result)
        if not (story and story.first and story.first.quantity) or result.rung.name == START:
            yield from (_more(line) for line in result.finding.detail[:DETAILS])
    yield from _replays(report)
    changed = read_changed_globals(report.pair.sim.dir)
    if changed and report.verdict is PairVerdict.DIFFERENT:
        yield _more(
            f"The simulation changed {module_values.named(changed)}, which real processes don't"
            " share."
        )
    if story is not None and story.step is not None:
        yield _more(f"hint: {story.command}")
    yield from () if is_only_late else _time(report)


def _first_difference(story: Story) -> Iterator[Text]:
    if story.cause != "LOGIC":
        first, *rest = story.evidence[: 1 + DETAILS] or [story.headline]
        yield _marked("FAIL", first)
        yield from map(_more, rest)
    if story.first is not None:
        what, *why = story.first.lines()
        yield _marked("FAIL", what)
        yield from map(_more, why)


def _replays(report: Report) -> Iterator[Text]:
    """Yield what the replays say about the side on which to look."""
    result = report.find(REPLAY)
    for run in report.pair.runs if result is not None and result.verdict == "FAIL" else ():
        nodes = [node for node in replayed_if_readable(run) if node.difference is not None]
        if not nodes:
            continue
        first = min(nodes, key=lambda node: node.now or 0)
        difference = name_digests(report.pair, str(first.difference))
        if run.derived(edits_since):
            yield _marked("FAIL", f"Today's code replays {run.side} otherwise: {difference}.")
            continue
        yield _marked("FAIL", f"{run.side} doesn't replay as recorded: {difference}.")


def _time(report: Report) -> Iterator[Text]:
    lag = report.lag
    if lag is not None and lag.unmodelled is not None:
        yield _marked("FAIL", missing_cost(lag, report.pair.condition))
        yield _more(account(lag))
    elif lag is not None:
        yield _marked("FAIL", account(lag))
    if report.verdict is PairVerdict.TOO_SLOW:
        yield _more("hint: `--no-wait` compares the results alone; `--lenient` forgives this")


def _why_slow(report: Report) -> str:
    if report.lag is not None:
        return account(report.lag)
    slow = next(each for each in report.results if each.verdict == "FAIL" and not each.rounded)
    return f"{slow.rung.name} only warns: {slow.reason}"


def _stages(report: Report, failed: list[Result]) -> Text:
    """Return the number of failed checks in each stage."""
    line = Text("Stages:", "dim")
    for stage in sorted({result.rung.stage for result in report.results}):
        count = sum(result.rung.stage == stage for result in failed)
        has_passed = any(
            each.rung.stage == stage and each.verdict == "PASS" for each in report.results
        )
        mark = f"{LETTERS['FAIL']}{count}" if count else LETTERS["PASS" if has_passed else "SKIP"]
        line.append(f"  {STAGES[stage]} {mark}")
    return line


def _verdict(report: Report) -> Text:
    outcome = f"{outcome_of(report)} ({report.verdict})"
    return Text.assemble(("Verdict: ", "bold"), (outcome, STYLES[mark_of(report)]))


def _check(result: Result) -> Text:
    what = {"FAIL": " failed", "ERROR": " broke"}.get(result.verdict, "")
    return _marked(result.verdict, f"{result.rung.name}{what}: {result.reason}")


def _marked(verdict: VerdictName, text: str) -> Text:
    return Text.assemble((LETTERS[verdict], STYLES[verdict]), " ", _one_line(text))


def _more(text: str) -> Text:
    return Text(f"  {_one_line(text)}")


def _warning(text: str) -> Text:
    return Text(f"! {_one_line(text)}", "yellow")


def _one_line(text: str) -> str:
    return text.partition("\n")[0]
