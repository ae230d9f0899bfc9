"""What all other rungs rely on: the fields that a run must have written, and its initial state."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import polars as pl

from flame.config import Condition
from flame.policies.select.oort import Scored
from flame.store.identity import in_one_form
from parity.derived.policy_changes import conditions_of, in_cycles_where
from parity.measures.exact_comparison import all_equal, not_equal, show
from parity.run_pair import Pair, Run, Window
from parity.rung import EXACT, INV, Finding, rung
from parity.single_run_checks import CheckResult, check_each_run


@dataclass(frozen=True, slots=True)
class RequiredField:
    """A field that runs must write.

    when: returns whether a run must write it.
    rows: rows in which it must not be null; None for all.
    under: returns whether the policies of a cycle call for it; None if all do.
    """

    field: str
    when: Callable[[Run], bool]
    rows: pl.Expr | None = None
    under: Callable[[Condition], bool] | None = None


def _always(run: Run) -> bool:
    return True


def _sim(run: Run) -> bool:
    return run.dir.world.kind == "sim"


def _real(run: Run) -> bool:
    return run.dir.world.kind == "real"


def _has_gate(condition: Condition) -> bool:
    return any(rule.type == "variance" for rule in condition.commit)


def _has_scores(condition: Condition) -> bool:
    return isinstance(condition.select, Scored)


def _has_end(run: Run) -> bool:
    return run.verdict is not None and run.verdict.verdict != "CRASH"


def _has_evaluation(run: Run) -> bool:
    """Whether an evaluation must have been released before the last close."""
    rule = run.condition.eval
    if not rule.every:
        return False
    due = run.rounds.filter(pl.col("committed"))["stamp_ns"].to_list()[rule.every - 1 : rule.every]
    last = run.rounds["stamp_ns"].max()
    return bool(due) and isinstance(last, int) and due[0] + rule.seconds * 1e9 < last


def _fields(
    kind: str,
    names: str,
    when: Callable[[Run], bool] = _always,
    rows: pl.Expr | None = None,
    under: Callable[[Condition], bool] | None = None,
) -> Iterator[RequiredField]:
    yield from (RequiredField(f"{kind}.{name}", when, rows, under) for name in names.split())


REQUIRED: tuple[RequiredField, ...] = (
    *_fields("run_meta", "fingerprint init data code seed tier commit_order pacing nodes"),
    *_fields("run_end", "verdict reason", _has_end),
    *_fields(
        "agg_round",
        "cycle round bin iteration model_version goal concurrency cohort stamp_ns committed reason"
        " rate_policy model",
    ),
    *_fields("agg_round", "pool in_flight accepts rejects wall_s"),
    *_fields("agg_round", "variance", rows=pl.col("pool") >= 2, under=_has_gate),
    *_fields("agg_round", "threshold", under=_has_gate),
    *_fields("agg_round", "grad_norm", rows=pl.col("committed")),
    *_fields("agg_round", "vclock_ns", _sim),
    *_fields("agg_round", "lag_s phases", _real),
    # A loss or score that isn't finite is null, which C1 and C2 compare as a value.
    *_fields("agg_eval", "version stamp_ns samples", _has_evaluation),
    *_fields(
        "selection",
        "cycle candidates eligible chosen in_flight concurrency goal policy eligible_fp",
    ),
    *_fields("selection", "scores", under=_has_scores),
    *_fields("dispatch", "cycle id trainer stamp_ns due_ns delay_ns up_ns payload in_flight"),
    *_fields("accepted", "cycle id trainer accepted version staleness interval_ns due_ns"),
    *_fields("accepted", "loss utility", rows=pl.col("reason").ne_missing("not_finite")),
    *_fields("accepted", "rate", rows=pl.col("accepted")),
    *_fields("task_recv", "id trainer due_ns"),
    *_fields("task_send", "id trainer stamp_ns"),
    *_fields("trainer_round", "id trainer delay_ns overran passes samples phases"),
    # A job that has diverged has no norm, or stands for no samples.
    *_fields(
        "trainer_round",
        "loss utility",
        rows=pl.col("delta_norm").is_not_null() & pl.col("samples").ne_missing(0),
    ),
    *_fields("comm", "direction payload id message_bytes"),
    *_fields("lateness", "id late_s", _real),
)
"""The fields that a run must write, given its condition, its world and its telemetry level."""


def _kind(need: RequiredField) -> str:
    return need.field.partition(".")[0]


@rung("TC1", "required_fields", stage=0, tier=INV, reads=sorted({_kind(need) for need in REQUIRED}))
def required_fields(pair: Pair, window: Window) -> Finding:
    """Every field that the condition, the world and the level of telemetry call for is there.

    A rung without its data is skipped, and a ladder of skips looks like a success. `REQUIRED` lists
    the fields.
    """
    return check_each_run(pair.runs, check_required_fields, "required fields")


def check_required_fields(run: Run) -> CheckResult:
    """Check that `run` has all fields that it must write."""
    required = [
        need
        for need in REQUIRED
        if run.writes(_kind(need))
        and need.when(run)
        and not _ended_before(run, _kind(need))
        and (need.under is None or any(map(need.under, run.derived(conditions_of).values())))
    ]
    faults = [fault for fault in (_absence(run, need) for need in required) if fault]
    return CheckResult(len(required), faults)


def _ended_before(run: Run, kind: str) -> bool:
    """Whether a run has no record of a kind because it ended within its first cycle."""
    end = run.verdict
    if end is None or end.cycles or kind in ("run_meta", "run_end"):
        return False
    return (kind == "agg_round" or not end.accepts) and run.frame(kind).is_empty()


def _absence(run: Run, need: RequiredField) -> str | None:
    kind, _, name = need.field.partition(".")
    rows = pl.lit(True) if need.rows is None else need.rows
    if need.under is not None:
        rows &= in_cycles_where(run, need.under)
    frame = run.frame(kind, *{name, *rows.meta.root_names()})
    if not frame.height:
        return f"`{need.field}` is required: there is no {kind} record"
    column = frame.filter(rows)[name]
    absent = column.null_count()
    return (
        f"`{need.field}` is required and absent on {absent} of {column.len()} rows"
        if absent
        else None
    )


# ---- The initial state of each process.


@rung("I0", "initial_state", stage=0, tier=EXACT, needs="run_meta.init run_meta.data")
def initial_state(pair: Pair, window: Window) -> Finding:
    """Every process of both runs starts from the same parameters and the same data, by their
    digests.

    Runs from different seeds or on different data can't be compared.
    """
    n = sum(run.frame("run_meta").height for run in pair.runs)
    for what in ("init", "data"):
        digests = {
            digest: f"{run.side} {node}"
            for run in reversed(pair.runs)
            for node, digest in run.frame("run_meta").select("_node", what).iter_rows()
        }
        if what == "data" and len(digests) > 1:
            alike = in_one_form([run.dir for run in pair.runs], digests)
            digests = dict(zip(alike, digests.values(), strict=True))
        if len(digests) > 1:
            detail = [f"{what} {show(digest)} in {where}" for digest, where in digests.items()]
            text = f"{len(digests)} different {what} digests in {n} processes"
            return not_equal(text, len(digests) - 1, n, detail)
    return all_equal(f"{n} processes start alike", n)
