"""Each run of a pair against its own condition, and the invariants that no other rung applies."""

from functools import partial

from parity.run_pair import BY_RULES, Pair, Run, Window
from parity.rung import INV, Finding, not_applicable, rung, skipped
from parity.rungs.preconditions import check_required_fields
from parity.single_run_checks import CheckResult, check_each_run

OF_THE_CLOCK = ("clock", "punctual")


@rung(
    "Kl",
    "clock_invariants",
    stage=1,
    tier=INV,
    needs="agg_round.cycle",
    reads="accepted comm dispatch selection task_recv task_send trainer_round",
    upstream="K1",
    alone=True,
)
def clock_invariants(pair: Pair, window: Window) -> Finding:
    """No clock goes back, and the simulation sends each update when it is due.

    These are the invariants `clock` and `punctual` of `flame check`. They notice a virtual clock
    that stands still, also with `--no-wait`. When a real update was due on its worker's clock can
    only be estimated, so the times of the real run are left to the other rungs of this stage.
    """
    return _apply_laws(pair, window, of_the_clock=True)


@rung(
    "Iv",
    "invariants",
    stage=8,
    tier=INV,
    needs="agg_round.cycle",
    reads="accepted agg_eval comm dispatch fault peer run_end straggler task_recv task_send"
    " trainer_round",
    upstream="TC1 Kl Oc",
    alone=True,
)
def invariants(pair: Pair, window: Window) -> Finding:
    """Each run satisfies the other invariants of `flame check`.

    They are about whole runs, so they aren't applied to one that was cut short, or with
    `--max-bin`. What only took too long on the wall clock breaks none.
    """
    return _apply_laws(pair, window, of_the_clock=False)


def _apply_laws(pair: Pair, window: Window, *, of_the_clock: bool) -> Finding:
    whole = [run for run in pair.runs if run.verdict and run.verdict.verdict in BY_RULES]
    if window.asked or not whole:
        return not_applicable("the invariants are about whole runs")
    if incomplete := [run.side for run in whole if run.derived(check_required_fields).faults]:
        return skipped(f"{' and '.join(incomplete)}: required fields are missing")
    return check_each_run(whole, partial(_check, of_the_clock=of_the_clock), "records")


def _check(run: Run, *, of_the_clock: bool) -> CheckResult:
    from parity.invariants.laws import LAWS, check_laws  # it imports the checks of other rungs

    laws = [law for law in LAWS if not law.has_rung and (law.name in OF_THE_CLOCK) == of_the_clock]
    return check_laws(run, [law for law in laws if law.name != "punctual" or run.side == "sim"])


# ---- Each run of a pair against its own condition.


OF_THE_CONDITION = ("select", "payload", "staleness", "rate", "cohort", "new_model", "merge")


@rung(
    "Oc",
    "own_condition",
    stage=8,
    tier=INV,
    needs="agg_round.cycle agg_round.cohort agg_round.reason agg_round.rate_policy",
    reads="selection dispatch accepted trainer_round comm poll presence scheduled straggler peer",
    upstream="TC1",
    alone=True,
)
def own_condition(pair: Pair, window: Window) -> Finding:
    """Each run did what its settings say.

    A bug that acts alike in both worlds leaves the runs equal. So the selections, downloads,
    weights and commits of each run are held against its condition, as in `flame check`. With
    `--max-bin`, faults after that bin don't count.
    """
    if incomplete := [run.side for run in pair.runs if run.derived(check_required_fields).faults]:
        return skipped(f"{' and '.join(incomplete)}: required fields are missing")
    return check_each_run(pair.runs, partial(_check_all, window=window), "decisions")


def _check_all(run: Run, window: Window) -> CheckResult:
    from parity.invariants.laws import LAWS

    results = [law.check(run) for law in LAWS if law.name in OF_THE_CONDITION]
    faults = sorted((fault for each in results for fault in each.faults), key=_cycle_of)
    if window.asked:
        faults = [fault for fault in faults if _cycle_of(fault) < window.bin_cycles[run.side]]
    return CheckResult(sum(each.n for each in results), faults)


def _cycle_of(fault: str) -> int:
    return int(fault.removeprefix("cycle ").partition(":")[0])
