"""Decides whether a requested run is kept, resumed, extended, waited for or computed.

A stored run is reused if it has the settings of the request, suits its world (`flame.store.arms`),
and was computed from today's data and frozen weights (`flame.store.identity`). The user's code,
values and inputs must be unchanged too, and so must flame's source within a release, unless the
user declares the change harmless (`run_changes`). A run of another release is reused with a note,
unless a later release has corrected its result, or the user has asked to make it again. This
decision calls no function of an algorithm.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from math import ceil
from pathlib import Path
from typing import Literal

from flame.config.plug_in_code import CODE_LOCK
from flame.errors import ConfigError, TelemetryError
from flame.folders import LASTING_STATE
from flame.launch.final_evaluation import lacks_last_score, score_last_model
from flame.launch.folder.lease import Holder, holder, is_silent
from flame.launch.folder.leftover_processes import trace
from flame.launch.preflight.data_comparison import differences_in_data
from flame.launch.preflight.preparation import PreparedRun, prepare, with_scripts_precision
from flame.launch.preflight.trial.runner import until_a_write
from flame.launch.resumption.continuation_rules import other_precision
from flame.launch.resumption.run_changes import change_since, with_named_inputs
from flame.launch.resumption.run_request import RunRequest, StoredRuns
from flame.policies.aggregate import DpMean
from flame.runtime.storage.checkpoint import NAME as CHECKPOINT
from flame.store.arms import is_finished
from flame.store.files.caveats import accident_of
from flame.store.files.kept_versions import OF_THE_CODE, add_version
from flame.store.files.worker_reads import may_have_read
from flame.store.flame_code import CodeEdits, todays_code
from flame.store.identity import Differences, compare, draws_of
from flame.store.provenance import (
    FIRST_RECORDING,
    Origin,
    flame_edits,
    not_recorded,
    origin_of,
    record_of,
)
from flame.store.run_differences import OTHER_CODE
from flame.store.rundir import RunDir, UntrustedCode, describe_corrections
from flame.system.call_cache import memoized, one_call
from flame.system.warning import Notice
from flame.tasks.task import TaskWarning
from flame.user_code.module_search import short_digest
from flame.user_code.module_values import named

Action = Literal["keep", "resume", "extend", "wait", "compute"]
OpenTask = Callable[[RunRequest], AbstractContextManager[PreparedRun]]
UNTRUSTED = (
    "was begun with another home folder. If it is yours, stop now and allow its code with"
    f" `flame replay RUN --trust-code`; {LASTING_STATE}"
)
UNCHECKED = "counts, but its data can't be checked"
UNCOMPARED = "may have had other first weights, which can't be compared while `model` saves a file"
REFUSED = "was made with a mistake that flame now refuses"
SPENT_TWICE = "epsilon doesn't add up both runs, unless you go on with `start_from`"
KEEP = "FLAME_KEEP"
"""In this environment variable, the user lists the codes of changes that affect no result."""
UNCHANGED = "ended with the same settings, code and data"
REASONS: dict[Action, str] = {
    "keep": f"is kept, because it {UNCHANGED}",
    "resume": "is resumed, because it was cut short",
    "extend": "is extended, because it has only stopped sooner",
}


@dataclass(frozen=True)
class Decision:
    """What to do about a requested run. Its texts are sentences that lack their subject, a run.

    run: the stored run that the decision is about; None if there is none.
    is_unexpected: whether the user may not have meant the change that makes a new run necessary.
    doubts, remarks: why a new run may have other results; and what changes at most its last bits.
    uncompared: the user's variables that may have changed, but don't prevent the reuse.
    holder: the process that is making the run, if this one must wait for it.
    mark, wall_s: the code with which `FLAME_KEEP` keeps the stored run, and the time that run took.
    """

    action: Action = "compute"
    reason: str = "is computed, because no stored run has its settings"
    run: Path | None = None
    is_unexpected: bool = False
    doubts: Sequence[str] = ()
    remarks: Sequence[str] = ()
    uncompared: Sequence[str] = ()
    holder: Holder | None = None
    mark: str = ""
    wall_s: float = 0.0

    @classmethod
    def to_use(cls, action: Action, run: RunDir) -> "Decision":
        return cls(action, REASONS[action], run.path)

    @classmethod
    def to_wait(cls, folder: Path, holder: Holder) -> "Decision":
        doubt = "" if holder.is_certain else ", or was within the last minute"
        return cls("wait", f"is being made by {holder}{doubt}", folder, holder=holder)

    @classmethod
    def to_replace(cls, run: RunDir, why: str, *, is_unexpected: bool = False) -> "Decision":
        return cls("compute", f"is computed again, because it {why}", run.path, is_unexpected)

    @property
    def kept(self) -> Path | None:
        return self.run if self.action == "keep" else None

    @property
    def begun(self) -> RunDir | None:
        return StoredRuns.at(self.run) if self.run and self.action in ("resume", "extend") else None


def with_uncompared(line: str, names: Sequence[str]) -> str:
    """Add the names of the variables that weren't compared to a message on reused runs."""
    if not names:
        return line
    return f"{line}; not compared, and perhaps changed: `{'`, `'.join(dict.fromkeys(names))}`"


def notice_of(subject: str, decisions: Sequence[Decision]) -> Notice:
    """Return the message on the runs that one change makes outdated, and how to keep them."""
    first, marks = decisions[0], "".join(dict.fromkeys(each.mark for each in decisions))
    took = timedelta(seconds=ceil(sum(each.wall_s for each in decisions)))
    them = "them" if decisions[1:] else "it"
    text = (
        f"{subject} {first.reason}. {f'Computing {them} took {took}. ' if took else ''}"
        f"If the change affects no result, stop now, and keep {them} by repeating this once with"
        f" `{KEEP}={marks}` in the environment"
    )
    return Notice(text, TaskWarning if first.is_unexpected else None, is_urgent=True)


@contextmanager
def opening_task(request: RunRequest) -> Iterator[PreparedRun]:
    with prepare(request.condition, request.world) as prepared:
        yield prepared
        prepared.leave_open()


@one_call()
def decide(request: RunRequest, open_task: OpenTask | None = opening_task) -> Decision:
    """Return what to do about a requested run, given all stored runs.

    open_task: loads the data if they must be compared; None takes them to be unchanged.
    """
    refused = list[Decision]()
    for run, offer in _offers(request):
        with suppress(TelemetryError):  # a damaged run is never reused
            if (decision := judge(run, offer, request, open_task)).action != "compute":
                return decision
            refused.append(decision)
    return refused[0] if refused else Decision()


def _offers(request: RunRequest) -> Iterator[tuple[RunDir, Decision]]:
    """Yield the stored runs with how each could be reused if nothing has changed, best first."""
    offers = []
    for run in request.equal_runs():
        with suppress(TelemetryError):
            offers.append((run, _offer(run)))

    def rank(offered: tuple[RunDir, Decision]) -> tuple[int, bool, int]:
        run, offer = offered
        unsure = []
        with suppress(TelemetryError):
            unsure = compare(origin_of(run), request.origin).uncompared
        return (
            ("keep", "wait", "resume", "compute").index(offer.action),
            run.run_fp != request.fingerprint,
            len(unsure),
        )

    yield from sorted(offers, key=rank) if len(offers) > 1 else offers
    for run in request.shorter_runs():
        yield run, Decision.to_use("extend", run)


def _offer(run: RunDir) -> Decision:
    # The lease is looked at first, since its holder still writes after the verdict.
    held = holder(run.path) if run.ended else trace(run.path).holder
    if is_finished(run) and (held is None or is_silent(run.path, held)):
        return Decision.to_use("keep", run)
    if held is not None:
        return Decision.to_wait(run.path, held)
    if (run.path / CHECKPOINT).exists():
        return Decision.to_use("resume", run)
    return Decision.to_replace(run, "was cut short without a checkpoint")


def judge(
    run: RunDir, offer: Decision, request: RunRequest, open_task: OpenTask | None
) -> Decision:
    """Return `offer` with its notes if the stored run is up to date, and else why it isn't."""
    record = record_of(run)
    change = change_since(run, record, request, _doubts(run, request, record is not None))
    if run.corrections and offer.action not in ("wait", "compute"):
        return _after_correction(run, request, is_begun=offer.action != "keep")
    if request.rerun_outdated and flame_edits(run) and offer.action not in ("wait", "compute"):
        return Decision.to_replace(run, f"was {OTHER_CODE}")
    if change.why and change.mark not in os.environ.get(KEEP, "") + "".join(request.marks):
        refusal = Decision.to_replace(run, change.why, is_unexpected=not change.is_edit)
        mark = "" if offer.action in ("wait", "compute") else change.mark
        return replace(refusal, mark=mark, wall_s=run.verdict.wall_s if run.verdict else 0.0)
    if offer.action in ("wait", "compute"):
        return offer
    precision = other_precision(run, with_scripts_precision(request.world))
    if precision and offer.action != "keep":
        return Decision.to_replace(run, precision, is_unexpected=True)
    found, fault = _other_inputs(run, request, open_task) if open_task else (Differences(), "")
    fault = "" if fault == UNCOMPARED and not change.why else fault
    if found.inputs or fault:
        return Decision.to_replace(
            run, f"had {found}" if found.inputs else fault, is_unexpected=True
        )
    if offer.action != "keep" and _needs_trust(run):
        return Decision.to_replace(run, UNTRUSTED, is_unexpected=True)
    if offer.action == "keep" and open_task and lacks_last_score(run):
        # If this evaluation fails, as in a read-only folder, the run's table says so.
        with (
            suppress(OSError, ConfigError, TelemetryError),
            open_task(request) as prepared,
            until_a_write(prepared.condition, "new"),
        ):
            if score_last_model(run.path, prepared, is_kept=True):
                return Decision.to_replace(run, "had a last model with NaN outputs")
    if change.version and open_task:
        version = change.version
        add_version(run.path, with_named_inputs(version, run, request) if change.why else version)
    accident = accident_of(run) if offer.action == "keep" else None
    accident = accident and f"{accident}; delete its folder to make it again"
    return replace(
        offer,
        doubts=[*filter(None, [precision, accident])],
        remarks=found.remarks if offer.action == "keep" else (),  # a resumed run reports them
        uncompared=[*change.uncompared, *found.uncompared],
    )


def _doubts(run: RunDir, request: RunRequest, has_record: bool) -> dict[str, str]:
    """Return the reasons why a run may be outdated although no input is known to differ."""
    found, remote = {}, run.world.joining if has_record and is_finished(run) else ()
    if files := flame_edits(run).files:
        today = short_digest(ascii(todays_code().marks).encode())
        found[today] = f"was made before an edit of {CodeEdits(files=files)}"
    if workers := may_have_read(run.path, remote):
        why = f"may rest on files or variables of {named(workers)}, whose host isn't checked"
        found["workers"] = why
    if run.condition.external and not has_record:
        found["inputs"] = (
            "has no whole record of the files and variables that your code has read"
            if run.release >= FIRST_RECORDING
            else "is of a release that didn't record which files and variables your code reads"
        )
    return found


def _needs_trust(run: RunDir) -> bool:
    try:
        with CODE_LOCK:
            run.code_to_run()
    except TelemetryError as error:  # other errors are reported when the run is resumed
        return isinstance(error, UntrustedCode)
    return False


def _other_inputs(run: RunDir, request: RunRequest, open_task: OpenTask) -> tuple[Differences, str]:
    """Compare a stored run's data, weights and hosts with today's.

    Also returns any other reason not to reuse it. The data are loaded once for all runs.
    """
    of_code = {name: getattr(Origin(), name) for name in OF_THE_CODE}
    before = replace(origin_of(run), flame=(), extends=None, baseline=None, **of_code)

    def compared() -> tuple[Differences, str]:
        try:
            with open_task(request) as prepared:
                if not prepared.open_sparingly():
                    return differences_in_data(prepared.condition, before), UNCOMPARED
                found = compare(before, prepared.origin_beside(before))
                other = REFUSED if is_outdated and prepared.mistakes else ""
        except (ConfigError, TelemetryError) as error:
            return Differences(remarks=[f"{UNCHECKED}: {getattr(error, 'what', error)}"]), ""
        hosts = ", ".join(dict.fromkeys(remark.split()[0] for remark in found.remarks))
        remarks = [f"was computed on another kind of host, with other {hosts}"] if hosts else []
        return replace(found, remarks=remarks), other

    is_outdated = bool(flame_edits(run))
    has = draws_of(request.condition), request.code.sources, request.world.device, is_outdated
    found, fault = memoized(repr((before, has)), compared)
    if (missing := not_recorded(run, before)) is None:
        return found, fault
    remark = f"is of an earlier release, which didn't record {missing}"
    return replace(found, remarks=[*found.remarks, remark]), fault


def _after_correction(run: RunDir, request: RunRequest, *, is_begun: bool) -> Decision:
    is_private = isinstance(request.condition.aggregate, DpMean)
    why = describe_corrections(run.corrections) + (f"; {SPENT_TWICE}" if is_private else "")
    return Decision.to_replace(run, why, is_unexpected=is_begun or is_private)
