"""Counts the work of a condition before its run, and says what follows from the counts."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from flame.config.condition import Condition
from flame.config.fleet.delays import ONE_SECOND, Delays
from flame.core.computations import PlannedWork, Work
from flame.errors import ConfigError
from flame.fleet.client_costs import ClientCosts
from flame.hardware.counted_work import CountedWork, LoopCounts
from flame.hardware.counts import Counts
from flame.hardware.device import GIGA
from flame.launch.preflight.trial.notes import SavingJob, TrialNotes
from flame.methods.algorithm import Algorithm
from flame.policies.plugins import is_built_in
from flame.policies.select import CohortRule
from flame.roles.server import ServerRole
from flame.runtime.compute.learner import Learner
from flame.system.warning import Doubt
from flame.user_code.used_names import UsedNames

if TYPE_CHECKING:
    from flame.counting.client_work import FormMeter
    from flame.counting.user_loops import TrialAssignment


class TrialCounter:
    """Counts plain steps before the trial's rounds, and a user's method after them."""

    def __init__(self, condition: Condition, learner: Learner) -> None:
        from flame.counting.client_work import WorkCounter

        self._condition, self._learner = condition, learner
        self._counter = WorkCounter(condition, learner.task)
        self._plain = self._counter.plain()
        self._meter: FormMeter | None = None

    def for_rounds(self) -> tuple[CountedWork, "FormMeter | None"]:
        """Return steps that stand in for a user's, and what counts a message for `server.cost`.

        These steps need no memory, so all clients fit.
        """
        step = self._plain.loops[0].step
        counts = tuple(tuple(replace(each, peak_bytes=0) for each in row) for row in step.counts)
        work = replace(self._plain, loops=(LoopCounts(replace(step, counts=counts)),), loop_of={})
        if self._has_messages:
            work = replace(work, forms={}, form_loops={})
            self._meter = form_counter(self._condition, work, lambda: self._learner)
        return work, self._meter

    @property
    def _has_messages(self) -> bool:
        return self._condition.has_users_method and isinstance(self._condition.method, Algorithm)

    def for_run(self, trial: ServerRole | None, is_repeatable: bool) -> CountedWork:
        """is_repeatable: whether computing a job once more leaves the later ones as they are."""
        from flame.counting.job_meter import is_counted_by_running

        condition, learner, work = self._condition, self._learner, self._plain
        if trial is None and condition.has_users_method and is_counted_by_running(condition):
            raise ConfigError(
                f"the work of `method: {condition.method.type}` is counted in a trial round, which"
                " needs the data of all clients on this host",
                "give `delays` in place of `hardware` and `count_work`",
            )
        if is_counted_by_running(condition):
            vary = trial is not None and trial.orders.vary
            assignment = partial(_assignment, condition, learner, trial)
            work = self._counter.by_running(work, learner, assignment, vary)
        if self._has_messages:
            asked = self._meter.counted if self._meter else []
            loops = {loop.signature: loop for loop in (*(loop for _, loop in asked), *work.loops)}
            examples = (*(form for form, _ in asked), *work.examples)
            work = replace(work, examples=examples, forms={}, form_loops=loops)
            work = replace(work, is_by_round=may_read_public_later(condition))
        if is_repeatable and learner.facts.device == "cpu":
            return replace(work, is_audited=True)
        why = "jobs would be metered on the CPU" if is_repeatable else "a job can't be repeated"
        return replace(work, notes=(*work.notes, f"the counted work isn't audited, since {why}"))


def may_read_public_later(condition: Condition) -> bool:
    """Whether the round may decide if a client reads public samples, which no message shows."""
    if not (condition.public and isinstance(condition.method, Algorithm)):
        return False
    bases = type(condition.method).__mro__
    used = UsedNames(base for base in bases if not (is_built_in(base) or base in Algorithm.__mro__))
    return "public_batches" in used and ("version" in used or "time_s" in used)


def form_counter(
    condition: Condition,
    work: CountedWork | None,
    open_learner: Callable[[], Learner],
    run: Path | None = None,
) -> "FormMeter | None":
    """Return what counts the new messages of a run; None if it has none to count."""
    if work is None or work.forms is None:
        return None
    from flame.counting.client_work import FormMeter  # imports torch

    return FormMeter(condition, work, open_learner, run)


def _assignment(
    condition: Condition, learner: Learner, trial: ServerRole | None, node: str
) -> "TrialAssignment":
    """Return what a client would be sent after the trial's rounds, once all its data are there."""
    from flame.counting.user_loops import TrialAssignment

    if trial is None:
        return TrialAssignment(Work(node, 0, 0, 0, dict(learner.facts.init)))
    stamp, version = trial.inbox.frontier, trial.cycle.progress.model_version
    order = trial.orders.preview(trial.roster.devices[node], stamp)
    parts, plan = (node, version, 0, 0, order.payload.tensors), order.payload.plan
    if plan is not None and condition.streaming is not None:
        plan = replace(plan, samples=None)
    work = Work(*parts) if plan is None else PlannedWork(*parts, {}, plan=plan, stamp=stamp)
    return TrialAssignment(work, order.work, trial.orders.form_of(order))


def doubts_on_work(
    condition: Condition, work: CountedWork, samples: Mapping[str, int]
) -> Iterator[str]:
    """Yield what a reader of the run's costs should know. Raises ConfigError if too few fit."""
    costs = ClientCosts(condition, work)
    too_small = costs.too_small(samples)
    _check_enough_fit(condition, too_small)
    yield from doubts_on_counts(costs, samples)
    if not condition.hardware:
        return
    given = condition.delays.model_copy(update={"factor": 1.0})
    if given != Delays.model_validate(ONE_SECOND) and not condition.network.of_devices:
        yield "of `delays` only `factor` has an effect, since `hardware` gives the time of the work"
    if too_small:
        share = sum(samples[node] for node in too_small) / sum(samples.values())
        yield (
            f"{len(too_small)} of {len(samples)} clients are left out, with {share:.0%} of the"
            f" samples: their work needs {_memory_of(too_small)}, which their devices don't have"
        )


def doubts_on_counts(costs: ClientCosts, samples: Mapping[str, int]) -> Iterator[str]:
    """Yield what wasn't counted, and how the work is unlike that which devices were fitted to."""
    yield from costs.work.notes
    node = next(iter(samples))
    step = costs.step(node, samples[node])
    firsts = dict(zip(costs.names, costs.work.devices, strict=True))
    by_doubt: dict[str, list[str]] = {}
    for name, group in firsts.items():
        if doubt := group[0].doubt(step):
            by_doubt.setdefault(doubt, []).append(f"`{name}`")
    for doubt, names in by_doubt.items():
        yield (
            f"times on {', '.join(names)} are uncertain: {doubt}; take them as rough, or measure"
            " your own device with `flame hardware`"
        )
    without = [name for name, group in firsts.items() if not all(each.watts for each in group)]
    if 0 < len(without) < len(firsts):
        yield f"`hardware` gives no joules, since `{without[0]}` has no `watts`"


def _memory_of(clients: Mapping[str, Counts]) -> str:
    peaks = [counts.peak_bytes / GIGA for counts in clients.values()]
    least, most = f"{min(peaks):.3g}", f"{max(peaks):.3g}"
    return f"{most} GB" if least == most else f"{least} to {most} GB"


def _check_enough_fit(condition: Condition, too_small: Mapping[str, Counts]) -> None:
    fitting = condition.clients - len(too_small)
    needed = 1 if isinstance(condition.select, CohortRule) else condition.buffer_size
    if too_small and fitting < needed:
        fewer = f"lower `buffer_size` to {fitting}, " if fitting else ""
        raise ConfigError(
            f"the work of `{condition.name}` needs {_memory_of(too_small)}, which {fitting} of"
            f" the {condition.clients} devices have, but `buffer_size` is {condition.buffer_size}",
            f"{fewer}lower `method.batch_size`, train fewer weights, or give larger devices;"
            " `flame hardware price` shows what fits where",
        )


def verify_saving(
    condition: Condition, learner: Learner, job: SavingJob, notes: TrialNotes
) -> list[str]:
    """Note whether the meter refutes the saving of a job. Returns warnings."""
    unverified = "the saving of clients that do less isn't verified, since"
    if notes.has_differed or not learner.task.is_repeatable:
        return [f"{unverified} a job can't be repeated"]
    if learner.facts.device != "cpu":
        return [f"{unverified} jobs would be metered on the CPU"]
    from flame.counting.saving_check import wrong_saving  # imports torch

    try:
        wrong = wrong_saving(condition, learner, *job)
    except ConfigError as error:  # the run doesn't need the counts
        return [f"{unverified} {error.what}"]
    if wrong and wrong.is_refuted:
        notes.refuted_saving = wrong.warning
    return [wrong.warning] if wrong else []


def verify_passes(
    condition: Condition, learner: Learner, trial: ServerRole | None
) -> list[str | Doubt]:
    """Return warnings if `delays.per_pass` charges other passes than the model or method has."""
    cost = condition.method.unit_cost(1)
    has_model = hasattr(learner.task, "on_device") and learner.task.is_repeatable
    if not has_model or cost is None or not (cost.backward or trial):
        return []
    from flame.counting.client_work import WorkCounter
    from flame.counting.job_meter import is_counted_by_running
    from flame.counting.per_pass_check import wrong_passes, wrong_price_of_backward

    try:
        counter = WorkCounter(condition, learner.task)
        gradient = counter.gradient()
        found: list[str | Doubt] = []
        if cost.backward:
            found += wrong_price_of_backward(condition, gradient)
        if trial is not None and is_counted_by_running(condition):
            sent = _assignment(condition, learner, trial, condition.nodes[0])
            step, size = counter.step(learner, sent.work), counter.grid.sizes[-1]
            if step is not None:
                own = condition.model_copy(update={"method": learner.method_of(sent.work)})
                found += wrong_passes(own, gradient, step, size, sent.declared_work)
    except ConfigError as error:  # the run doesn't need the counts
        return [f"the passes of `delays.per_pass` aren't verified, since {error.what}"]
    return found
