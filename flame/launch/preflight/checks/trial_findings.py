"""The warnings and refusals that follow from the notes of a trial. Nothing here computes."""

from collections.abc import Iterator
from inspect import get_annotations, iscode, unwrap
from math import ceil, inf
from operator import attrgetter
from statistics import fmean

from flame.config.condition import Condition
from flame.config.fleet.system_model import SystemModel
from flame.config.stop_rules import COUNTS
from flame.core.metric_direction import (
    assumed_lower,
    declared_directions,
    how_to_declare,
    is_error,
    is_unclear,
    may_be_error,
    sign_of,
)
from flame.errors import ConfigError, unknown
from flame.fleet.work_durations import traces_of_links
from flame.launch.preflight.checks.user_class_audit import hidden_functions, uncalled_functions
from flame.launch.preflight.trial.fedavg_comparison import acting_settings
from flame.launch.preflight.trial.notes import TrialNotes
from flame.launch.preflight.trial.work_counts import doubts_on_work
from flame.methods import LocalSgd
from flame.methods.algorithm import Algorithm, Scheduler
from flame.methods.backprop import Backprop
from flame.methods.bins import OnBins
from flame.methods.flower import Flower
from flame.policies.class_ancestry import acting_type
from flame.policies.partition import Uniform
from flame.policies.plugins import is_external, outside
from flame.policies.select.oort import Scored
from flame.policies.server_opt.trust_ratio import TrustRatio
from flame.policies.stop import Saturation
from flame.policies.stop.view import NO_EPSILON
from flame.roles.global_model import TAKE_ALL
from flame.runtime.compute.prefix_cache import bins_in_reach
from flame.store.files.caveats import mistimed_by
from flame.system.warning import Doubt, Notice, Refusal, ScoreCaveat, tell
from flame.tasks.task import Facts
from flame.tasks.user_task import Task

WITH_ONE_REPLY = {
    "aggregate": "pass several replies at once",
    "rate": "use `server.mean_change`, or multiply by `reply.rate`",
    "shares": "pass several replies at once, or multiply by `reply.share`",
}


def judge(condition: Condition, facts: Facts, notes: TrialNotes) -> list[str | Doubt]:
    """Return the warnings. Raises ConfigError for a setting that can't apply."""
    check_not_applied_twice(condition)
    check_outages(condition)
    metric = condition.stop.target.metric if condition.stop.target else None
    if metric is not None and notes.metrics is not None and metric not in notes.metrics:
        if metric == "epsilon":
            raise NO_EPSILON.as_error()
        raise unknown("metric", metric, notes.metrics, " in `stop.target`")
    lacks_validation = notes.metrics is not None and "validation_score" not in notes.metrics
    if lacks_validation and condition.stop.rule and condition.stop.rule_reads == "validation":
        raise ConfigError(
            "`stop.rule_reads` is `validation`, but the run has no validation rows",
            "give `eval.validation`, such as 0.1, or give the task a `validation`",
        )
    warnings = [*notes.warnings, *_wrong_steps(condition, notes), *idle_checkpointing(condition)]
    warnings += [*_undeclared_error(condition, facts), *_unused_samples(condition, facts)]
    warnings += _doubts_on_system_model(condition)
    warnings += _doubts_on_stop_rule(condition)
    if condition.has_users_method:
        warnings += _doubts_on_class(condition)
    if notes.ignores_rows:
        warnings += ignored_rows(condition)
    if notes.rounds or notes.stopped_at:
        warnings += _doubts_on_algorithm(condition, notes)
    if notes.work is not None:
        warnings += doubts_on_work(condition, notes.work, facts.samples)
    return warnings


def _undeclared_error(condition: Condition, facts: Facts) -> Iterator[str | Doubt]:
    name, stop = facts.score, condition.stop
    declared = declared_directions(condition.task, condition.method, score=name).get("score")
    if sign_of(declared, name) < 0 and (misfit := stop.error_misfit()):
        raise misfit.as_error()
    if declared is None and is_error(name):
        tell(Notice(assumed_lower(name), topic="settings"))
    elif declared is None and is_unclear(name) and (stop.rule or (stop.stall and not stop.target)):
        yield Refusal(
            f"the run would stop when `{name}` no longer improves, but flame can't tell whether"
            " that is an error",
            how_to_declare(name),
        )
    elif declared is None and may_be_error(name):
        yield ScoreCaveat(
            f"flame can't tell whether the score `{name}` is an error, and takes a higher one as"
            " better; give the task `lower_is_better = True`, or `False` if that is right"
        )


def unseen_personal_models(condition: Condition) -> Refusal | None:
    """Return the mistake of a stop rule that would judge personal models by the server's."""
    method, is_meant = condition.method, "rule_reads" in condition.stop.model_fields_set
    if not (condition.stop.rule and condition.has_personal_scores) or is_meant:
        return None
    if condition.validates_fine_tuning or condition.has_own_evaluation:
        return None
    if not method.has_personal_models:
        return Refusal(
            "`stop.rule` sees the scores of the server's model, and not those after `fine_tune`",
            "set `eval.validation: 0.1`, or write `stop.rule_reads` if you mean that model",
        )
    return Refusal(
        "`stop.rule` sees the scores of the server's model, so it may end a run whose personal"
        " models still improve",
        "remove it, or write `stop.rule_reads` if you mean that model",
    )


def _doubts_on_stop_rule(condition: Condition) -> Iterator[str | Doubt]:
    rule = condition.stop.rule
    if mistake := unseen_personal_models(condition):
        yield mistake
    if isinstance(rule, Saturation) and (every := condition.eval.every):
        first = every * (ceil(max(rule.warm_up, 1) / every) + rule.patience - 1)
        if any((getattr(condition.stop, name) or inf) <= first for name in COUNTS):
            yield (
                f"`stop.rule: saturation` can't act before round {first}, so the limit comes"
                " first; lower `stop.rule.warm_up` or `stop.rule.patience`, or let the run go on"
            )


def _unused_samples(condition: Condition, facts: Facts) -> Iterator[str | Doubt]:
    """Whoever writes `max_bins` has asked for that. A run that ends in its first lap loses none."""
    method = condition.method
    if isinstance(method, OnBins) and facts.bins != method.max_bins:
        total = sum(facts.samples.values())
        unused = total - facts.bins * method.batch_size * len(facts.samples)
        if unused > total / 2 and bins_in_reach(condition, total) > facts.bins + 1:
            yield Refusal(
                f"{unused} of {total} training samples would never be used, since each client gets"
                " only as many bins as the smallest",
                "use equal sizes, as with `partition: niid_label`, or write `method.max_bins:"
                f" {facts.bins}` if that is meant",
            )


def _doubts_on_system_model(condition: Condition) -> Iterator[str]:
    if (model := condition.system_model) is None or not is_external(model):
        return
    if type(model).apply is not SystemModel.apply and isinstance(condition.select, Scored):
        yield (
            f"`select: {condition.select.type}` knows only a client's nominal speed until it has"
            " had a job; put lasting differences into `delays` or `hardware`, and not into"
            " `system_model`"
        )


def _doubts_on_class(condition: Condition) -> Iterator[str | Doubt]:
    method, task = condition.method, condition.task
    yield from uncalled_functions(type(method))
    yield from map("; ".join, hidden_functions(method))
    if isinstance(method, Flower) and isinstance(task, Task) and task.autocast:
        yield (
            "`task.autocast` applies only to evaluations, as a Flower client trains a model of its"
            " own; use `torch.autocast` in that client"
        )


def _wrong_steps(condition: Condition, notes: TrialNotes) -> Iterator[str | Doubt]:
    """The records of the run tell of later rounds. With `hardware`, all steps are counted."""
    if condition.hardware:
        return
    mistimed = [job for job in notes.jobs if job.timed_steps is not None and job.version == 0]
    for job in mistimed[:1]:
        said = f"`{job.node}` takes {job.steps} steps, but its modelled time is that of"
        said += f" {job.timed_steps:g}"
        yield mistimed_by(job.steps, job.timed_steps or 0, said, declare_steps(condition))


def idle_checkpointing(condition: Condition) -> Iterator[str]:
    method = condition.method
    if isinstance(method, Backprop) and method.checkpointed and isinstance(condition.task, Task):
        yield (
            "`method.checkpointed` saves no memory on a `flame.Task`, whose layers flame doesn't"
            " know; remove it, and call `torch.utils.checkpoint` in your model"
        )


def ignored_rows(condition: Condition) -> Iterator[str | Doubt]:
    """Yield a warning for each setting that needs a Flower client to use the rows that it gets."""
    cause = f"the client of `method: {condition.method.type}` loads its own data"
    remedy = 'let it train on the samples `context.node_config["rows"]` of the task\'s `train`'
    if not isinstance(condition.partition, Uniform):
        yield f"`partition: {condition.partition.type}` has no effect, since {cause}; {remedy}"
    for name in ("eval.held_out", "eval.validation", "public"):
        if attrgetter(name)(condition):
            yield Refusal(
                f"{cause}, so the rows that `{name}` keeps aside aren't kept from it",
                f"{remedy}, or give `{name}: 0`",
            )


def _doubts_on_algorithm(condition: Condition, notes: TrialNotes) -> Iterator[str]:
    method, is_whole = f"`method: {condition.method.type}`", notes.stopped_at is None
    for setting, remedy in _without_effect(condition, notes) if is_whole else ():
        raise ConfigError(f"{setting} has no effect with {method}", remedy)
    for setting, why in _without_effect_so_far(condition, notes) if is_whole else ():
        yield f"{setting} has had no effect in the first rounds of {method}: {why}"
    if notes.is_fedavg and is_whole:
        settings = "`, `".join(acting_settings(condition.method))
        yield (
            f"{method} gave exactly FedAvg's results in a sample of its first rounds; unless it is"
            f" meant to differ only later or on other clients, check the use of `{settings}`"
        )
    if notes.sent_sparse:
        yield sparse_warning(condition)
    if notes.has_charged and condition.commit_order == "arrival":
        yield (
            "in arrival order the server takes the time that it really takes, so the seconds of"
            " `server.charge` aren't waited for"
        )


def declare_steps(condition: Condition) -> str:
    """Return how a method says how many steps it takes."""
    if isinstance(condition.method, Algorithm):
        return (
            "if its work differs as much, give that ratio as `work` in the `flame.Message` of"
            " `send`, or set its `steps` and take one for each batch"
        )
    return "override `units` of the method, or derive it from `flame.Algorithm`"


def sparse_warning(condition: Condition) -> str:
    """Return the warning for sparse tensors in a message or a reply."""
    return (
        f"`method: {condition.method.type}` sends sparse tensors, but they travel and count with"
        " all their zeros; send the `values()` and `indices()` of each as two tensors, or call"
        " `.to_dense()` if the zeros should count"
    )


def _without_effect(condition: Condition, notes: TrialNotes) -> Iterator[tuple[str, str]]:
    """Yield the settings that the algorithm has ignored, each with a remedy."""
    used = {each.partition(" ")[0] for each in notes.used}
    if notes.has_met_stale:  # staler ones may use it
        used.add("rate")
    if acting_type(condition.aggregate) != "mean" and "aggregate" not in used:
        remedy = "average with `server.mean` or `server.mean_change` in `combine`, or remove it"
        yield f"`aggregate: {condition.aggregate.type}`", remedy
    if acting_type(condition.rate) != "constant" and "rate" not in used:
        remedy = "use `reply.rate` or `server.mean_change` in `combine`, or remove it"
        yield f"`rate: {condition.rate.type}`", remedy
    # A scheduler may pass the weights on in a call, which a trial of one round doesn't reach.
    may_call_later = isinstance(condition.method, Scheduler) and notes.rounds == 1
    if notes.sends_weights or may_call_later:
        used.add("server_opt")
    if condition.server_opt != TAKE_ALL and "server_opt" not in used:
        remedy = "it moves `server.weights`, which `send` doesn't use; remove it"
        yield f"`server_opt: {condition.server_opt.type}`", remedy
    if condition.payload.wire_dtype == "bf16" and not notes.rounds_weights:
        remedy = "it rounds only tensors with the names of weights; remove it"
        yield "`payload.wire_dtype: bf16`", remedy


def _without_effect_so_far(condition: Condition, notes: TrialNotes) -> Iterator[tuple[str, str]]:
    """Yield the settings that only later rounds could use, each with the reason."""
    method = condition.method
    assert isinstance(method, Algorithm)
    chosen = {
        "aggregate": acting_type(condition.aggregate) != "mean" and condition.aggregate.type,
        "rate": acting_type(condition.rate) != "constant" and condition.rate.type,
        "shares": method.shares != type(method).model_fields["shares"].default and method.shares,
    }
    for setting, value in chosen.items():
        if not value or setting in notes.used:
            continue
        if any(each.startswith(setting) for each in notes.used):
            why = "it cancels in the mean of a single reply; " + WITH_ONE_REPLY[setting]
        else:
            why = f"`combine` hasn't read `reply.{setting.removesuffix('s')}`, or taken a mean"
        yield f"`{setting}: {value}`", why
    if isinstance(method, Scheduler) and condition.buffer_size > 1 and not notes.reads_goal:
        why = (
            "`schedule` hasn't read that setting, and `concurrency` limits only those at work;"
            " remove it, or read it as `server.goal`"
        )
        yield f"`buffer_size: {condition.buffer_size}`", why


# ---- Refuses a shared link whose times would be far too short.
#
# The server's link sees only the mean rates of a few parts of each transfer. So it may serve
# clients while their own links are down, and miss that they crowd when these are up.


MOST_OUTAGE = 0.2
"""The share of a trace's time. The published traces of mobile links have up to 0.11."""


def check_outages(condition: Condition) -> None:
    """Raise ConfigError if traces with outages meet a limit of the server that they can reach."""
    network = condition.network
    for way in sorted(network.traces.keys() & network.server_mbits.keys()):
        traces = traces_of_links(network)[way]
        share = fmean(trace.outage_share for trace in traces)
        while_up = fmean(trace.mean_mbit / (1 - min(trace.outage_share, 0.999)) for trace in traces)
        at_work = min(condition.concurrency, condition.clients)
        if share > MOST_OUTAGE and at_work * while_up > network.server_mbits[way]:
            raise ConfigError(
                f"`network.{way}_trace` is down for {100 * share:.0f} % of the time, which"
                f" `network.server_{way}_mbit` can't follow, so times would be far too short",
                "give the outages as `availability`, or remove the server's limit",
            )


# ---- Keeps a setting from being applied twice: by a user's subclass, and by its built-in parent.


APPLIED_BY_PARENT = {LocalSgd: "max_grad_norm", TrustRatio: "momentum"}


def check_not_applied_twice(condition: Condition) -> None:
    """Raise ConfigError if a subclass declares and reads one. It may give one another default."""
    for policy in outside(condition):
        for parent, name in APPLIED_BY_PARENT.items():
            own = [base for base in type(policy).__mro__ if base not in parent.__mro__]
            is_applied = isinstance(policy, parent) and getattr(policy, name)
            if is_applied and any(name in get_annotations(base) for base in own):
                _refuse_if_read(own, name)


def _refuse_if_read(classes: list[type], name: str) -> None:
    members = (member for base in classes for member in vars(base).values())
    functions = (unwrap(getattr(member, "fget", member)) for member in members)
    if any(_reads(getattr(function, "__code__", None), name) for function in functions):
        raise ConfigError(
            f"`{classes[0].__name__}` declares and reads `{name}`, which flame applies too",
            f"give yours another name, such as `my_{name}`; to use only flame's, don't declare it",
        )


def _reads(code: object, name: str) -> bool:
    return iscode(code) and (
        name in code.co_names or any(_reads(inner, name) for inner in code.co_consts)
    )
