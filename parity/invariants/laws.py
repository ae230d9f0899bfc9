"""Laws that every run must satisfy by itself: `flame check`, `flame parity --validate`.

`LAWS` lists them. A law with nothing to check doesn't pass: the telemetry level was too low, or
nothing of the kind happened. What only took too long on the wall clock is reported, but breaks no
law.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

from flame.config.wording.terms import is_in_rounds
from flame.errors import TelemetryError
from flame.store.files.final_scores import NAME as FINAL
from flame.store.rundir import RunDir
from flame.system.long_loops import track
from parity.adherence.commits import check_commits, check_goals
from parity.adherence.downloads import check_downloads
from parity.adherence.merges import check_merges
from parity.adherence.selections import check_selections
from parity.adherence.update_weights import check_rates, check_staleness
from parity.derived.cycle_sizes import check_sizes, over_concurrency
from parity.derived.round_rules import wrong_refills
from parity.invariants.availability import check_beliefs, check_withholding
from parity.invariants.client_records import (
    check_alternation,
    check_answers,
    check_duplicates,
    check_lost_updates,
    check_repeats,
    check_send_times,
)
from parity.invariants.totals import check_counts, check_totals
from parity.run_pair import AT_A_BOUND, BY_RULES, Run
from parity.rungs.abandon_timeout import check_abandon_times
from parity.rungs.clock import check_clock_order
from parity.rungs.outcome import check_wall_ceiling
from parity.rungs.preconditions import check_required_fields
from parity.rungs.stamps import check_stamps
from parity.rungs.update_accounting import check_accounting, check_overlaps
from parity.single_run_checks import CheckResult

GAP_S = 60.0
REACHED = 0.85


@dataclass(frozen=True, slots=True)
class Invariant:
    """One invariant.

    says: what must be true.
    kinds: kinds of records that the check needs.
    has_rung: whether a pair has another rung for it than `parity.rungs.invariants`.
    """

    name: str
    says: str
    check: Callable[[Run], CheckResult]
    kinds: tuple[str, ...] = ()
    has_rung: bool = False


@dataclass(frozen=True, slots=True)
class Ruling:
    """The result of a law for one run. broke: the error that the check itself raised."""

    law: Invariant
    result: CheckResult
    broke: str | None = None

    @property
    def holds(self) -> bool | None:
        """True if the run satisfies the law, False if not, None if there was nothing to check."""
        if self.result.faults:
            return False
        return True if self.result.n else None


def check_run(run: RunDir) -> list[Ruling]:
    """Check a run against all laws. Raises TelemetryError when the run can't be read."""
    evidence = Run(run.world.kind, run)
    return [_ruling(law, evidence) for law in track(LAWS, "checking laws", len(LAWS))]


def check_laws(run: Run, laws: Iterable[Invariant]) -> CheckResult:
    """Check a run against some laws, as a gate does. Each fault begins with the name of its law."""
    # A gate compares a loss or score that isn't finite like any other.
    wanted = [law for law in laws if law.name != "evaluations"]
    results = {law.name: law.check(run) for law in wanted if all(map(run.writes, law.kinds))}
    faults = [f"`{name}`: {fault}" for name, result in results.items() for fault in result.faults]
    return CheckResult(sum(result.n for result in results.values()), faults)


def _ruling(law: Invariant, run: Run) -> Ruling:
    if not all(map(run.writes, law.kinds)):
        return Ruling(law, CheckResult(0, note=f"it needs more than `level: {run.level}` records"))
    try:
        return Ruling(law, law.check(run))
    except TelemetryError:
        raise
    except Exception as error:  # a bug in the check, or a field that the run doesn't have
        return Ruling(law, CheckResult(0), f"{type(error).__name__}: {error}")


def used_names(run: RunDir) -> dict[str, list[str]]:
    """Return the policies, clocks and tiers that the run used, as its telemetry has them."""
    telemetry = run.telemetry
    columns = {
        "clock": ("run_meta", "_clock"),
        "tier": ("run_meta", "tier"),
        "pacing": ("run_meta", "pacing"),
        "device": ("run_meta", "device"),
        "code": ("run_meta", "code"),
        "select": ("selection", "policy"),
        "rate": ("agg_round", "rate_policy"),
        "commit": ("agg_round", "reason"),
        "K": ("agg_round", "goal"),
        "C": ("agg_round", "concurrency"),
        "threshold": ("agg_round", "threshold"),
        "payload": ("dispatch", "payload"),
        "judged": ("accepted", "reason"),
    }
    if all(map(is_in_rounds, run.acting.phases.values())):
        del columns["commit"], columns["threshold"]
    return {
        name: [str(value) for value in telemetry.frame(kind)[column].drop_nulls().unique().sort()]
        for name, (kind, column) in columns.items()
    }


def _ending(run: Run) -> CheckResult:
    verdict, ends = run.verdict, run.frame("run_end")
    if verdict is None:
        return CheckResult(1, ["it has no verdict: it is still running, or it crashed"])
    faults = (
        [] if verdict.verdict in BY_RULES else [f"it ended as {verdict.verdict}: {verdict.reason}"]
    )
    faults += [] if verdict.reason else ["its verdict has no reason"]
    has_diverged_last = verdict.verdict == "DIVERGED" and (run.dir.path / FINAL).exists()
    if ends.height != 1:
        faults.append(f"{ends.height} run_end records instead of one")
    elif ends["verdict"][0] != verdict.verdict and not has_diverged_last:
        faults.append(f"run_end says {ends['verdict'][0]}, verdict.json {verdict.verdict}")
    return CheckResult(1, faults)


def _closes(run: Run) -> CheckResult:
    cycles = run.rounds["cycle"].to_list()
    faults = [
        f"cycle {cycle} is followed by {after}"
        for cycle, after in pairwise(cycles)
        if after != cycle + 1
    ]
    if run.verdict is not None and run.verdict.cycles != len(cycles):
        faults.append(
            f"the verdict counts {run.verdict.cycles} cycles, the telemetry has {len(cycles)}"
        )
    return CheckResult(len(cycles), faults)


def _progress(run: Run) -> CheckResult:
    """Check that a commit opens the next bin and model version, and other cycles an iteration."""
    rows = run.rounds.select(
        "cycle", "bin", "round", "iteration", "model_version", "committed"
    ).rows(named=True)
    faults = []
    for row, after in pairwise(rows):
        next_version = row["model_version"] + row["committed"]
        next_iteration = 0 if row["committed"] else row["iteration"] + 1
        if (after["model_version"], after["iteration"]) != (next_version, next_iteration):
            faults.append(
                f"cycle {after['cycle']} is version {after['model_version']}, iteration"
                f" {after['iteration']}"
            )
        if (row["round"], row["bin"]) > (after["round"], after["bin"]):
            faults.append(
                f"cycle {after['cycle']} goes back to lap {after['round']}, bin {after['bin']}"
            )
    return CheckResult(len(rows), faults)


def _concurrency(run: Run) -> CheckResult:
    return CheckResult(run.frame("dispatch").height, [*over_concurrency(run), *wrong_refills(run)])


def _clock(run: Run) -> CheckResult:
    faults: list[str] = []
    n = 0
    for kind, column in (
        ("agg_round", "_t_ns"),
        ("agg_round", "stamp_ns"),
        ("accepted", "_t_ns"),
        ("accepted", "interval_ns"),
    ):
        frame = run.frame(kind).sort("_seq")
        values = frame[column].list.last() if column == "interval_ns" else frame[column]
        back = [
            f"{kind}.{column} fell from {one} to {two}"
            for one, two in pairwise(values.drop_nulls())
            if two < one
        ]
        n, faults = n + values.len(), [*faults, *back]
    return CheckResult(n, faults)


def _budget(run: Run) -> CheckResult:
    verdict, stop = run.verdict, run.condition.stop
    if verdict is None or verdict.verdict not in AT_A_BOUND:
        return CheckResult(0)
    budgets = {
        "cycles": stop.cycles,
        "commits": stop.rounds,
        "accepts": stop.accepts,
        "virtual_s": stop.runtime_s,
    }
    shares = [getattr(verdict, name) / budget for name, budget in budgets.items() if budget]
    short = max(shares) < REACHED and not verdict.reason
    return CheckResult(
        1, [f"it reached {max(shares):.0%} of its budget and gives no reason"] if short else []
    )


def _gaps(run: Run) -> CheckResult:
    walls = run.rounds["wall_s"].drop_nulls().to_list()
    gaps = [after - before for before, after in pairwise(walls)]
    limit = max(GAP_S, 20 * median(gaps)) if gaps else GAP_S
    return CheckResult(
        len(gaps),
        late=[
            f"{gap:.1f} s of wall time before close {number + 1}"
            for number, gap in enumerate(gaps)
            if gap > limit
        ],
    )


def _evaluations(run: Run) -> CheckResult:
    """Check that losses and scores are finite. The telemetry writes others as null."""
    rows = run.frame("agg_eval").select("version", "loss", "score")
    faults = [
        f"version {version}: loss {loss}, score {score}"
        for version, loss, score in rows.iter_rows()
        if loss is None or score is None
    ]
    return CheckResult(rows.height, faults)


LAWS: tuple[Invariant, ...] = (
    Invariant("ending", "the run ended by its own rules, and gives a reason", _ending),
    Invariant(
        "fields",
        "all fields that the condition requires exist",
        check_required_fields,
        has_rung=True,
    ),
    Invariant("closes", "the server's closes are numbered without a gap", _closes),
    Invariant(
        "progress", "the server's counters and model versions advance as they should", _progress
    ),
    Invariant("clock", "clocks and simulated times never go back", _clock),
    Invariant("vclock", "the virtual clock never goes back", check_clock_order, has_rung=True),
    Invariant(
        "dues",
        "each update counts exactly at its due",
        check_stamps,
        ("dispatch", "accepted"),
        has_rung=True,
    ),
    Invariant(
        "residence",
        "a client has at most one job at a time",
        check_overlaps,
        ("dispatch", "accepted"),
        has_rung=True,
    ),
    Invariant(
        "belief", "no client is chosen that is known to be away", check_beliefs, ("dispatch",)
    ),
    Invariant(
        "withheld",
        "an update of a client that is away is withheld until it is back",
        check_withholding,
        ("dispatch", "accepted"),
        has_rung=True,
    ),
    Invariant(
        "given_up",
        "slots are given up when `abandon_s` or `dropouts: free` says",
        check_abandon_times,
        ("dispatch", "accepted"),
    ),
    Invariant(
        "once",
        "no job is dispatched, answered or counted twice",
        check_duplicates,
        ("dispatch", "task_send"),
    ),
    Invariant("sizes", "K and C change only at a close, and are allowed", check_sizes),
    Invariant(
        "concurrency",
        "slots are free when `refill` says, and at most C are in use",
        _concurrency,
        ("dispatch",),
    ),
    Invariant(
        "conservation",
        "each close has K updates, and none is lost or counted twice",
        check_accounting,
        ("dispatch", "accepted"),
        has_rung=True,
    ),
    Invariant(
        "alternation",
        "each client answers before it gets the next job",
        check_alternation,
        ("task_recv", "task_send"),
    ),
    Invariant(
        "punctual",
        "updates are sent when finished and due, at most 0.05 s later",
        check_send_times,
        ("task_send",),
    ),
    Invariant(
        "answers", "every accepted update was sent", check_answers, ("task_send", "accepted")
    ),
    Invariant(
        "lost", "no update is lost on its way", check_lost_updates, ("task_send", "dispatch")
    ),
    Invariant("repeats", "only a loss or a restart repeats a message", check_repeats, ("comm",)),
    Invariant(
        "counts", "running totals agree with the single records", check_counts, ("accepted",)
    ),
    Invariant("rolled_up", "means and totals agree with the single records, to 1e-9", check_totals),
    Invariant(
        "select", "selections follow `select`", check_selections, ("selection",), has_rung=True
    ),
    Invariant(
        "payload", "downloads follow `payload.down`", check_downloads, ("dispatch",), has_rung=True
    ),
    Invariant(
        "staleness",
        "updates are aged and accepted as `staleness` says",
        check_staleness,
        ("accepted",),
        has_rung=True,
    ),
    Invariant("rate", "the weights of updates follow `rate`", check_rates, has_rung=True),
    Invariant("cohort", "K follows `buffer_size` and `sizes`", check_goals, has_rung=True),
    Invariant(
        "new_model",
        "the server makes a new model when its rules say so",
        check_commits,
        has_rung=True,
    ),
    Invariant(
        "merge",
        "the recorded weights entered the model",
        check_merges,
        ("accepted",),
        has_rung=True,
    ),
    Invariant("evaluations", "losses and scores are finite", _evaluations),
    Invariant("budget", "the run used its budget, or gives a reason", _budget),
    Invariant("gaps", "no pause is longer than 60 s and 20 times the median", _gaps),
    Invariant(
        "ceiling",
        "the run ended before the ceiling of wall time",
        check_wall_ceiling,
        has_rung=True,
    ),
)
