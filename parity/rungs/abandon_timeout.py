"""When slots are given up."""

from collections.abc import Iterator, Mapping

from flame.config import Condition
from flame.core.time import in_seconds, seconds
from flame.store.slot_timeline import slots_of
from parity.derived.availability import NO_TIME, known_traces
from parity.derived.round_rules import straggler_ids
from parity.run_pair import Pair, Run, Window
from parity.rung import INV, Finding, not_applicable, rung
from parity.single_run_checks import CheckResult, check_each_run


@rung(
    "C3",
    "abandon_timeout",
    stage=2,
    tier=INV,
    needs="dispatch.stamp_ns accepted.interval_ns",
    reads="abandoned straggler withheld intrusion peer",
    upstream="A3",
)
def abandon_timeout(pair: Pair, window: Window) -> Finding:
    """A slot is given up exactly `availability.abandon_s` after its dispatch, in stamps. With
    `dropouts: free`, it is when its client's absence becomes known, if that is earlier.

    A timeout on the wall clock means something else in each world. In arrival order a timer gets
    its stamp when it fires: never early, and at most `limits.grace_s` late.
    """
    if not _gives_up_slots(pair.condition):
        return not_applicable(
            "no slot is ever given up (neither `availability.abandon_s` nor `dropouts: free`)"
        )
    return check_each_run(pair.runs, check_abandon_times, "assigns")


def check_abandon_times(run: Run) -> CheckResult:
    """Check that no slot is given up too early, too late, or not at all."""
    if not _gives_up_slots(run.condition):
        return CheckResult(0)
    if _frees_absent(run.condition) and run.derived(known_traces) is None:
        return CheckResult(0, note="the file of the traces is missing")
    limits = _age_limits(run)
    return CheckResult(
        len(limits),
        [*_at_another_time(run, limits), *_never(run, limits)],
        f"gave up {run.frame('abandoned').height}",
    )


def _frees_absent(condition: Condition) -> bool:
    return condition.dropouts == "free" and condition.availability.trace != "syn_0"


def _gives_up_slots(condition: Condition) -> bool:
    return condition.availability.abandon_ns is not None or _frees_absent(condition)


def _age_limits(run: Run) -> dict[int, int]:
    """Return for each assignment the ns after which its slot must be given up, or `NO_TIME`."""
    timeout, notice = run.condition.availability.abandon_ns, run.condition.notice_ns
    traces = run.derived(known_traces) if _frees_absent(run.condition) else None
    sent = run.frame("dispatch").select("id", "trainer", "stamp_ns", "due_ns")
    limits = {}
    for key, client, stamp, due in sent.iter_rows():
        limits[key] = NO_TIME if timeout is None else timeout
        # The law `belief` checks that the client was believed available at the dispatch.
        leaves = traces[client].next_change(max(0, stamp - notice)) if traces else None
        if leaves is not None and leaves + notice < due:
            limits[key] = min(limits[key], leaves + notice - stamp)
    return limits


def _allowed_lateness(run: Run) -> int:
    return 0 if run.condition.tier == "exact" else seconds(run.condition.limits.grace_s)


def _at_another_time(run: Run, limits: Mapping[int, int]) -> Iterator[str]:
    stamps = dict(run.frame("dispatch", "id", "stamp_ns").iter_rows())
    for key, client, stamp, age in (
        run.frame("abandoned")
        .sort("_seq")
        .select("id", "trainer", "stamp_ns", "age_ns")
        .iter_rows()
    ):
        if key not in stamps:
            yield f"id {key} of `{client}` was given up and never dispatched"
        elif limits[key] == NO_TIME:
            yield f"id {key} of `{client}` was given up, but no absence was known"
        elif not 0 <= age - limits[key] <= _allowed_lateness(run) or stamp != stamps[key] + age:
            yield (
                f"id {key} of `{client}` was given up after {in_seconds(stamp - stamps[key]):.6f}"
                f" s (it says {in_seconds(age):.6f}), not {in_seconds(limits[key]):.6f}"
            )


def _never(run: Run, limits: Mapping[int, int]) -> Iterator[str]:
    given = set(run.frame("abandoned")["id"].to_list()) | straggler_ids(run, dropped=False)
    for key, client, age in _times_out(run):
        if key not in given and age >= limits.get(key, NO_TIME) + _allowed_lateness(run):
            yield (
                f"id {key} of `{client}` was out for {in_seconds(age):.6f} s and its"
                " slot wasn't given up"
            )


def _times_out(run: Run) -> Iterator[tuple[int, str, int]]:
    """Yield id, client and ns until the update came, or else until just before the last close."""
    released = run.frame("accepted", "_seq", "id", "trainer", "interval_ns").sort("_seq")
    for key, client, (begun, ended) in released.select("id", "trainer", "interval_ns").iter_rows():
        yield key, client, ended - begun
    last_close = max(run.rounds["stamp_ns"], default=0)
    for slot in slots_of(run.dir):
        if slot.ending == "open" and not slot.is_taken:
            yield slot.id, slot.client, last_close - 1 - slot.start
