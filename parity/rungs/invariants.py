"""The invariants of `flame check` that no other rung applies, for each run of a pair."""

from functools import partial

from parity.evidence import BY_RULES, Pair, Run, Window
from parity.rung import INV, Finding, not_applicable, rung, skipped
from parity.rungs.required_fields import check_required_fields
from parity.single import CheckResult, check_each_run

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
    from parity.invariants.check import LAWS, check_laws  # it imports the checks of other rungs

    laws = [law for law in LAWS if not law.has_rung and (law.name in OF_THE_CLOCK) == of_the_clock]
    return check_laws(run, [law for law in laws if law.name != "punctual" or run.side == "sim"])
