"""Says what a comparison proved, in at most six sentences.

A reader needs no knowledge of the ladder to understand them. Each sentence follows from the result
of a rung, and says so if that rung failed, was skipped or raised an error.
"""

from dataclasses import dataclass

from flame.config import Condition
from flame.config.wording.terms import is_in_rounds
from flame.policies.server_log import is_logged
from parity.derived.endings import why_incomplete
from parity.engine import Report, Result, statistical
from parity.explainer.lag import Lag
from parity.mechanism_coverage import MECHANISMS, RULES, Exercised, unseen_plug_ins, without_effect
from parity.run_pair import BY_RULES
from parity.rung import LOGICAL, VerdictName
from parity.verdict import PairVerdict, differences

NAMED = 3
"""How many rungs are named before the rest is only counted."""
ROUNDED = "equal up to rounding"


@dataclass(frozen=True, slots=True)
class Sentence:
    """One statement about a pair.

    holds: True if it was proved, False if the runs contradict it, None if neither.
    """

    text: str
    holds: bool | None


def summarize(report: Report) -> tuple[Sentence, ...]:
    """Return the sentences, the most important one first."""
    word = report.pair.word
    if report.window.cycles == 0:
        return (Sentence(f"Nothing was compared: no {word} was closed in both runs.", False),)
    what = (
        (_decisions(report), _model(report))
        if report.pair.exact
        else (_arrivals(report), _statistics(report))
    )
    if any(result.rounded for result in report.results):
        cycles = report.window.cycles
        what = (
            Sentence(f"Same decisions in {cycles} of {cycles} {word}s.", True),
            Sentence(f"The results differ only by rounding, {report.gap}.", True),
        )
    found = (*what, _replay(report), _speed(report), _failures(report), coverage(report))
    return tuple(sentence for sentence in found if sentence is not None)


def essentials(report: Report) -> list[Sentence]:
    """Return the sentences that the short report of a passing pair has."""
    proved = [*summarize(report)[:2]] if report.pair.exact else [_statistics(report)]
    replay, forecast = _replay(report), _speed(report) if report.pair.is_forecast else None
    return [*proved, *([] if replay.holds else [replay]), *filter(None, [forecast])]


def coverage(report: Report) -> Sentence:
    """Say how often each mechanism acted, and name those that are on but never did."""
    counts = _worth_naming(report)
    acted = {
        name: f"{count} {mechanism.words.format(s='s' if count > 1 else '')}"
        for name, mechanism in MECHANISMS.items()
        if (count := counts.get(name))
    }
    if reasons := [f"{counts[rule]} by {rule}" for rule in RULES if counts.get(rule)]:
        acted["commits"] += f" ({', '.join(reasons)})"
    logged = [f"{name} ({count})" for name, count in counts.items() if count and is_logged(name)]
    unseen = unseen_plug_ins(report.pair.sim, report.window)
    idle = without_effect(report.pair, counts)
    absent = [name for name in report.unmet if name not in report.exercised]
    parts = {
        "Exercised": [*acted.values()],
        "Logged other than zero": logged,
        "Not seen to act" + (", apart from logged numbers" if logged else ""): unseen,
        "Untested": [name for name, count in counts.items() if count == 0 and name not in idle],
        **{f"Without effect, since {why}": [name] for name, why in idle.items()},
        "Only `--level full` records": [name for name, count in counts.items() if count is None],
        "Required, but not switched on": [name for name in absent if not is_logged(name)],
        "Required, but never logged": [*filter(is_logged, absent)],
    }
    text = " ".join(f"{title}: {', '.join(items)}." for title, items in parts.items() if items)
    have_all_acted = all(counts.values()) and not unseen
    return Sentence(text, False if report.unmet else have_all_acted or None)


def _worth_naming(report: Report) -> Exercised:
    """Leave out what only tells FwdLLM's family from FedAvg's, unless it was required in vain."""
    if not all(map(is_in_rounds, report.pair.condition.phases.values())):
        return report.exercised
    plain = {"agg_goal", "suppressed_resends"}.difference(report.unmet)
    return {name: count for name, count in report.exercised.items() if name not in plain}


def mark_of(report: Report) -> VerdictName:
    """Return how the verdict on a pair is marked."""
    return "PASS" if report.verdict.passed else "FAIL"


def outcome_of(report: Report) -> str:
    """Return the result in a few words, such as `equal, bit for bit`."""
    match report.verdict:
        case PairVerdict.ERROR if report.window.cycles == 0:
            return "nothing to compare"
        case PairVerdict.ERROR:
            return f"{list_names(broken_rungs(report))} couldn't be checked"
        case PairVerdict.INCOMPLETE:
            return f"incomplete: {why_incomplete(report.pair, report.window)}{_how_far(report)}"
        case PairVerdict.DIFFERENT:
            return _difference(report)
        case PairVerdict.OUTDATED:
            return "equal, but today's code does something else"
        case PairVerdict.UNMODELLED | PairVerdict.TOO_SLOW:
            rounded = any(result.rounded for result in report.results)
            cost = report.lag and report.lag.unmodelled
            why = f"the model lacks time for {PARTS[cost]}" if cost else "this machine was too slow"
            return f"{ROUNDED if rounded else 'equal'}, but {why}"
        case PairVerdict.UNTESTED:
            return f"no difference, but {', '.join(report.unmet)} went untested"
        case PairVerdict.ROUNDING:
            return ROUNDED
        case _:
            return _agreement(report)


def _equal_cycles(report: Report) -> int | None:
    """Return how many cycles were equal before the first that differs; None if not judged."""
    result = report.find("cohort_sequence")
    if result is None or result.verdict not in ("PASS", "FAIL"):
        return None
    return int(result.finding.facts["first"])


def _how_far(report: Report) -> str:
    equal = _equal_cycles(report)
    return "" if equal is None else f"; the first {equal} are equal"


def _difference(report: Report) -> str:
    equal, failed = _equal_cycles(report), differences(report)
    if report.story is not None and report.story.first is not None:
        return f"different, first at {report.pair.name_of(report.story.first.cycle)}"
    if equal is not None and equal < report.window.cycles:
        return f"different, first at {report.pair.name_of(equal)}"
    return f"failed: {list_names([result for result in failed if not result.by] or failed)}"


def broken_rungs(report: Report) -> list[Result]:
    """Return the rungs that raised an error."""
    return [result for result in report.results if result.verdict == "ERROR"]


def unjudged_rungs(report: Report) -> list[Result]:
    """Return the rungs that apply to the condition but couldn't be judged."""
    return [
        result
        for result in report.results
        if result.verdict == "BLOCKED" or (result.verdict == "SKIP" and result.finding.applies)
    ]


def list_names(results: list[Result]) -> str:
    """Return text such as `throughput, lateness, stamps and 4 more`."""
    names = [result.rung.name for result in results]
    rest = f" and {len(names) - NAMED} more" if len(names) > NAMED else ""
    return ", ".join(names[:NAMED]) + rest


def _agreement(report: Report) -> str:
    if not report.exercised["commits"]:
        return "no difference, but no round has ended"
    if not report.pair.exact:
        return "agree within the tolerances"
    proved = [sentence.holds for sentence in (_decisions(report), _model(report))]
    if not all(proved):
        return "not proved equal"
    return f"equal, bit for bit{', as far as compared' if _is_partial(report) else ''}"


def _is_partial(report: Report) -> bool:
    """Whether a run has closed cycles that weren't compared."""
    return report.window.cycles < max(run.rounds.height for run in report.pair.runs)


# ---- the sentences


def _decisions(report: Report) -> Sentence:
    result, word = report.find("cohort_sequence"), report.pair.word
    if result is None or result.verdict not in ("PASS", "FAIL"):
        return Sentence(f"Not proved: the same decisions{_because(result)}.", None)
    cycles, equal = (int(result.finding.facts[name]) for name in ("cycles", "decisions"))
    if equal < cycles:
        first = report.pair.name_of(int(result.finding.facts["first"]))
        return Sentence(
            f"Different decisions in {cycles - equal} of {cycles} {word}s, first in {first}.",
            False,
        )
    if result.verdict == "FAIL" and result.finding.facts["first"] == cycles:
        return Sentence(f"The runs end differently: {result.reason}.", False)
    if _is_partial(report):
        return Sentence(
            f"Same decisions in the first {cycles} {word}s; the rest isn't compared.", True
        )
    return Sentence(f"Same decisions in {cycles} of {cycles} {word}s.", True)


def _model(report: Report) -> Sentence:
    result, word = report.find("cohort_sequence"), report.pair.word
    if result is None or result.verdict not in ("PASS", "FAIL"):
        return Sentence("Not proved: the same model.", None)
    cycles, digests, equal = (
        int(result.finding.facts[name]) for name in ("cycles", "digests", "models")
    )
    if equal < digests:
        return Sentence(f"The models differ after {digests - equal} of {cycles} {word}s.", False)
    if not report.exercised["commits"]:
        return Sentence("No round has ended, so no step of the model was compared.", None)
    if digests < cycles:
        return Sentence(f"Same model after {digests} {word}s; the others record none.", None)
    first = int(result.finding.facts["first"])
    if result.finding.facts["decisions"] == cycles and first < cycles:
        has_other_arrays = result.finding.facts["arrays"]
        what = "uploads or server memory" if has_other_arrays else "variances or ledgers"
        return Sentence(f"Same models, but other {what} from {report.pair.name_of(first)}.", False)
    which = f"each of these {word}s" if _is_partial(report) else f"every {word}"
    return Sentence(f"Same model, bit for bit, after {which}.", True)


def _arrivals(report: Report) -> Sentence | None:
    result, word = report.find("cohort_sequence"), report.pair.word
    if result is None or "decisions" not in result.finding.facts:
        return None
    cycles, equal = (int(result.finding.facts[name]) for name in ("cycles", "decisions"))
    return Sentence(
        f"Updates count as they arrive, so {word}s may differ: {equal} of {cycles} are the same.",
        None,
    )


def _statistics(report: Report) -> Sentence:
    judged = [
        result
        for result in report.results
        if result.rung.domain == LOGICAL
        and result.verdict in ("PASS", "FAIL")
        and statistical(result.rung, report.pair)
    ]
    if not judged:
        return Sentence("Not proved: agreement of statistics, because the data are too few.", None)
    agree = sum(result.verdict == "PASS" for result in judged)
    return Sentence(
        f"{agree} of {len(judged)} statistics agree within their tolerances.",
        agree == len(judged),
    )


def _replay(report: Report) -> Sentence:
    result = report.find("replay_identity")
    if result is not None and result.verdict == "PASS":
        steps = int(result.finding.facts["steps"])
        return Sentence(f"Every step replayed: {steps} steps had the same effects again.", True)
    if result is not None and result.verdict == "FAIL":
        return Sentence(f"The replay has other effects: {result.reason}.", False)
    return Sentence(f"Not proved: that every step can be replayed{_because(result)}.", None)


def _speed(report: Report) -> Sentence | None:
    """Say how much faster the simulation was, or how good a forecast.

    None if a run didn't end by its own rules: its duration means nothing then.
    """
    if report.pair.why_untimed:
        return Sentence(f"Checks of wall time don't apply: {report.pair.why_untimed}.", None)
    timed = report.find("run_time")
    if report.pair.is_forecast and timed is not None and timed.finding.ok is not None:
        return Sentence(f"Forecast: {timed.finding.reason}.", timed.finding.ok)
    result, ends = report.find("sim_speedup"), [run.verdict for run in report.pair.runs]
    if result is None or not all(end is not None and end.verdict in BY_RULES for end in ends):
        return None
    real, sim = (result.finding.facts.get(name, 0.0) for name in ("real_s", "sim_s"))
    if not real or not sim:
        return None
    spans = f"{_seconds(sim)} instead of {_seconds(real)}"
    if real <= sim:
        return Sentence(f"The simulation was no faster than the real run: {spans}.", False)
    times = f"{real / sim:.0f}" if real >= 10 * sim else f"{real / sim:.1f}".removesuffix(".0")
    return Sentence(f"Simulated {times} times faster: {spans}.", True)


def _seconds(seconds: float) -> str:
    if seconds < 1:
        return f"{seconds:.2f} s"
    if seconds < 120:
        return f"{seconds:.1f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"


def _failures(report: Report) -> Sentence:
    broken = broken_rungs(report)
    if broken:
        return Sentence(f"The checker broke at {list_names(broken)}.", False)
    failed = [each for each in report.results if each.verdict == "FAIL" and not each.rounded]
    if failed:
        roots = [result for result in failed if not result.by]
        checks = f"{len(failed)} {'check' if len(failed) == 1 else 'checks'} failed"
        cause = ":" if len(roots) == len(failed) else " because of"
        return Sentence(f"{checks}{cause} {list_names(roots)}.", False)
    unjudged = len(unjudged_rungs(report))
    levels = sorted({run.level for run in report.pair.runs if run.level != "full"})
    why = f" (telemetry level `{levels[0]}`)" if levels else ""
    nothing = "Nothing else differs" if report.count("FAIL") else "Nothing failed"
    rest = f", {unjudged} couldn't be judged{why}" if unjudged else ""
    return Sentence(f"{nothing}: {report.count('PASS')} checks passed{rest}.", True)


def _because(result: Result | None) -> str:
    return f" ({result.reason})" if result is not None and result.reason else ""


# ---- Says where the time of a late real run went, and what would model it.


PARTS = {
    "server": "the server's own work",
    "clients": "the clients' work",
    "transport": "the transport",
    "processor": "waiting for a processor",
    "once": "single delays such as a warm-up",
}


def account(lag: Lag) -> str:
    """Return a sentence with the parts of the lag, the largest first."""
    shown = {name: took for name, took in lag.parts_s.items() if name != "once" or took >= 0.005}
    if not lag.knows_processor:
        del shown["processor"]
    ranked = sorted(shown, key=shown.__getitem__, reverse=True)
    parts = ", ".join(f"{PARTS[name]} {shown[name]:.2f} s" for name in ranked)
    unknown = "" if lag.knows_processor else " Waiting for a processor wasn't measured apart."
    return f"The real run was up to {lag.worst_s:.2f} s behind its model: {parts}.{unknown}"


def missing_cost(lag: Lag, condition: Condition) -> str:
    """Return a sentence on the cost that the model lacks, with the setting for it."""
    each = f"{lag.each_s:.2g}"
    if lag.unmodelled == "clients":
        return (
            f"A client takes {each} s for an update, longer than its modelled device; raise"
            " `delays`, or lower `delays.factor`."
        )
    if lag.unmodelled == "transport":
        return f"The messages of an update take {each} s more than modelled; set `network.seconds`."
    pause = f"`eval.seconds: {lag.each_s * max(1, condition.eval.every):.2g}`"
    charge = "`server.charge` in a `flame.Algorithm`"
    if lag.is_beside_loop:
        return (
            f"The server spends {each} s for each round on evaluating, or on an algorithm's"
            f" `combine`; model that with {pause}, or with {charge}."
        )
    return (
        f"The server works {each} s for each round (`select`, `rate`, `aggregate`, `server_opt`);"
        f" model that with {pause} and `eval.blocks: true`, or with {charge}."
    )
