"""The learner: runs the method of a condition on its task.

It answers the requests `Work`, `Evaluate`, `Ask` and `Combine`. Each must be a pure function, but
methods and models may use the global random generators (dropout does). So these are seeded for each
request.
"""

import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from copy import copy
from dataclasses import replace
from functools import cached_property, partial
from math import isfinite
from pathlib import Path
from time import perf_counter
from typing import TYPE_CHECKING

import numpy as np

from flame.config.checks.collapse import collapses
from flame.config.condition import Condition
from flame.config.fleet.devices import Workloads, unit_delays
from flame.config.plug_in_code import pickle_with_code
from flame.config.rounds import cancels_work
from flame.config.uploads import uploads_of
from flame.core.compute import (
    Ask,
    AskArrived,
    Combine,
    Evaluate,
    Evaluated,
    EvaluateServer,
    PlannedWork,
    Request,
    Result,
    Scored,
    Work,
    Worked,
)
from flame.core.rng import derive
from flame.core.tensor import Tensor
from flame.core.time import in_seconds
from flame.errors import ConfigError
from flame.hardware.work import CountedWork
from flame.methods.algorithm import Algorithm
from flame.methods.algorithm.wire import Wire
from flame.methods.baselines.fedbn import FedBn
from flame.methods.baselines.fedrep import FedRep
from flame.methods.bins import OnBins
from flame.methods.forward_gradient import ForwardGradient
from flame.methods.forward_gradient.estimators import CentralDifference
from flame.methods.forward_gradient.rounding import rounding_warnings
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Bag, Given, Method
from flame.methods.uploads import UNSENT
from flame.policies.aggregate import DpMean
from flame.policies.payload.wire import travelling
from flame.policies.plugins import outside
from flame.policies.server_log import IN_EVALUATION, ON_CLIENT, LoggingTo
from flame.policies.utility_readers import possible_readers
from flame.runtime.books.spent import spent_before
from flame.runtime.books.trained import read_start
from flame.runtime.compute import evaluating
from flame.runtime.compute.answers import check_arrays, check_form, check_specs, timed_steps
from flame.runtime.compute.asking import client_losses
from flame.runtime.compute.comparing import function_of
from flame.runtime.compute.utility import trained_utility, utility_of
from flame.system.heap import Trimmer
from flame.system.tracebacks import hint_on_devices, user_line
from flame.tasks.accuracy import Tally
from flame.tasks.device import choose_device
from flame.tasks.grad_mode import with_gradients
from flame.tasks.gradients import GradientCache
from flame.tasks.surrogate import Surrogate
from flame.tasks.task import FROZEN, PLAIN, TRIED, Facts, OpenTask, Rows, Setting
from flame.tasks.torch_mode import TorchMode
from flame.tasks.toy import Toy
from flame.tasks.views import only_arrived, pooled, with_rows
from flame.tensors.results import as_results
from flame.vectors import Vector, from_bfloat16, mean, norm, tensor, vector

if TYPE_CHECKING:
    from flame.config.fleet.message_prices import FormCounter
    from flame.runtime.compute.serving import Serving


class Learner:
    """task: an opened task to reuse, for a condition that differs only in its policies.
    hosted: as in `Setting`.
    shared: a folder through which the processes of a run share frozen weights.
    work: as the run has counted it.
    matmul_precision: as in `World`.
    """

    @with_gradients()
    def __init__(
        self,
        condition: Condition,
        *,
        prefix_cache: bool = True,
        device: str = "cpu",
        task: OpenTask | None = None,
        hosted: Sequence[str] | None = None,
        shared: Path | None = None,
        work: CountedWork | None = None,
        matmul_precision: str | None = None,
    ) -> None:
        """Raises ConfigError if data, model or device is missing or doesn't match, ArithmeticError
        if the method can't work on the task.
        """
        self._condition, method = condition, condition.method
        setting = setting_of(condition, device, prefix_cache=prefix_cache, hosted=hosted)
        self.trial_warnings: list[str] = []
        where, tf32 = task.facts.device if task else setting.device, condition.tf32 != "off"
        self._mode = TorchMode(
            where, condition.threads, tf32, self.trial_warnings, matmul_precision
        )
        self.may_be_cancelled = cancels_work(condition)
        started = perf_counter()
        opened = task or self._mode.compute(partial(condition.task.open, setting), opening=True)
        self.opening_s = perf_counter() - started
        if shared is not None:
            opened.share_frozen(shared)
        self.at_hand = hosted if hosted is not None and opened.has_client_data else condition.nodes
        """The trainers whose data this process has."""
        self._tried = next(iter(self.at_hand), None)
        self.task = task or self._hold_out(opened)
        self.gradients = GradientCache(self.task)
        self._trimmer = Trimmer()
        facts = self.task.facts
        if condition.frozen_weights != "loaded":
            facts = replace(facts, frozen={})
        if condition.start_from is not None:
            init = read_start(condition.start_from, facts, opened, self.trial_warnings.append)
            facts = replace(facts, init=init, spent=spent_before(condition))
        self.facts: Facts = replace(facts, bins=method.bins(min(facts.samples.values())))
        self._first = self._arrays(facts.init)
        self.use_work(work)
        self._uploads = uploads_of(condition, facts)
        self._is_users_method = condition.has_users_method
        if self._is_users_method:
            condition.check_compression(facts.layout)
            check_specs(self._uploads)
        if facts.buffers and method.trains and isinstance(condition.aggregate, DpMean):
            raise ConfigError(
                "the model has buffers that are uploaded with `delta`, such as the statistics of"
                " batch norm, but `aggregate: dp` doesn't protect them",
                "use a model without buffers, for example with group norm",
            )
        selectors = [phase.select for phase in condition.phases.values()]
        self._wants_accuracy = any(getattr(each, "wants_accuracy", False) for each in selectors)
        is_corrected = condition.participation != "legacy"
        self._counts_trained = is_corrected and bool(possible_readers(condition.phases.values()))
        if self._tried is not None:
            self._mode.compute(partial(self._check, self._tried))

    def _check(self, client: str) -> None:
        condition = self._condition
        if self._wants_accuracy:
            what = f"`select: {condition.select.type}` needs the training accuracy of trainers"
            self._check_classes(self.task, client, what, "another selector")
        if not isinstance(condition.task, Surrogate):  # the surrogate doesn't run the method
            is_tried_later = self._is_users_method or isinstance(condition.method, Algorithm)
            # On a GPU this also finds kernels that aren't deterministic, in time for a warning.
            if ([*outside(condition)] or self.facts.device != "cpu") and not is_tried_later:
                self._try_task(client)
            condition.method.check(self.task, client)
            self.trial_warnings += rounding_warnings(condition.method, self.task, client)
            if condition.streaming is not None and isinstance(condition.method, LocalSgd):
                at_first = partial(condition.streaming.arrived, stamp=0, fewest=1)
                self.trial_warnings += condition.method.streaming_risks(self.task, client, at_first)

    @property
    def notes(self) -> tuple[str, ...]:
        """Notes for the pre-flight check, such as a cache that can't be used."""
        if self._condition.kernels != PLAIN and self.facts.kernels is None:
            idle = f"`kernels` has no effect with `task: {self._condition.task.type}`"
            return (*self.task.notes, idle)
        return self.task.notes

    def collapses(self) -> list[str]:
        """Return a warning for each way in which the condition makes its algorithm another one."""
        has_norms = bool(self.facts.layout.norms or self.facts.buffers)
        return collapses(self._condition, self.facts.samples, has_norms)

    def start_from(self, weights: dict[str, Tensor]) -> None:
        """Replace the initial weights, before any work."""
        self.facts, self._first = replace(self.facts, init=weights), self._arrays(weights)

    def use_work(self, work: CountedWork | None, counter: "FormCounter | None" = None) -> None:
        """Take the counted work, from which times follow if the condition has `hardware`.

        counter: for a trial. In a run, what `combine` computes may not depend on what was counted
            in this process before.
        """
        self.form_counter = counter
        self.facts = replace(self.facts, work=work)
        self._unit_delays = unit_delays(self._condition, self.facts.samples, work)
        self._workloads = Workloads(self._condition, work)
        vars(self).pop("_serving", None)  # it has the former times

    def work_on(self, task: OpenTask, work: Work) -> Worked:
        """Do a piece of work on another form of the task, such as one whose work is counted."""
        return self._pack_answer(self._answer(task, work), work)

    def run(self, request: Request) -> Result:
        """Answer a request.

        Raises ArithmeticError if a tangent is missing.
        """
        return self._mode.compute(partial(self.respond, request))

    def threads(self) -> AbstractContextManager[None]:
        """Give torch the condition's threads, and its other switches."""
        return self._mode.switched()

    def with_method(self, method: Method) -> "Learner":
        """Return a learner on the same task, for a method with the same uploads."""
        other = copy(self)
        other._condition = self._condition.model_copy(update={"method": method})
        vars(other).pop("_serving", None)  # it has the former method
        return other

    def units(self, work: Work) -> float:
        """Return the amount of a piece of work, as in `Method.units`."""
        samples, unit_s = self._workload(work)
        if isinstance(work, PlannedWork) and work.plan.duration_ns:
            return in_seconds(work.plan.duration_ns) / unit_s
        return self._condition.method.units(samples, unit_s)

    def scope(self, work: Work) -> tuple[OpenTask, int, int]:
        """Return the task as a piece of work finds it, and the samples and steps that it has."""
        (samples, unit_s), method = self._workload(work), self._condition.method
        task = pooled(self.task) if method.pools_samples else self.task
        if self._condition.streaming is not None:
            task = self._arrived(task, {work.node: samples})
        if not isinstance(method, LocalSgd):
            return task, samples, 1
        planned = work.plan.steps if isinstance(work, PlannedWork) else None
        return task, samples, planned or method.count_steps(samples, unit_s)

    def _workload(self, work: Work) -> tuple[int, float]:
        """Return the samples that its trainer has, and the modelled seconds of a unit of work."""
        if isinstance(work, PlannedWork) and work.plan.samples is not None:
            return work.plan.samples, self._workloads.unit_s(work.node, work.plan.samples)
        return self.facts.samples[work.node], self._unit_delays[work.node]

    def _arrived(self, task: OpenTask, counts: Mapping[str, int]) -> OpenTask:
        streaming = self._condition.streaming
        is_shuffled = streaming is not None and streaming.order == "shuffled"
        return only_arrived(task, counts, self._condition.seed if is_shuffled else None)

    def respond(self, request: Request) -> Result:
        """Like `run`, for a caller that is inside `threads`."""
        self._trimmer.trim_if_grown()
        if isinstance(request, Evaluate):
            self.task.start_request(derive(self._condition.seed, "evaluate"))
            with LoggingTo(IN_EVALUATION):
                return self._evaluate(request)
        if isinstance(request, Combine):
            return self._serving.combine(request)
        if isinstance(request, Ask):
            self.task.start_request(request.seed)
            asked = self.task
            if isinstance(request, AskArrived):
                asked = self._arrived(asked, request.samples)
            theta = self._load(self.task, request.given).pop("theta")
            return client_losses(asked, request, theta, self._counted_samples)
        return self._answer_of_task(request) or self._work(request)

    def _counted_samples(self, node: str, samples: int) -> int:
        """Return how many of a trainer's samples the utility of its usual assignment counts."""
        method = self._condition.method
        if not self._counts_trained or not isinstance(method, LocalSgd | OnBins):
            return samples
        unit_s = self._workloads.unit_s(node, samples)
        steps = method.count_steps(samples, unit_s) if isinstance(method, LocalSgd) else 1
        return min(samples, steps * method.batch_size)

    def _answer_of_task(self, work: Work) -> Worked | None:
        """Return the task's own answer as it travels; None if the method is to run."""
        answer, wire = self.task.answer(work), self._condition.payload.wire_dtype
        if answer is not None:
            sent = {name: travelling(each, wire) for name, each in answer.sent.items()}
            answer.sent = as_results(sent)
        return answer

    def moved(self) -> dict[str, float]:
        """Seconds that the last request spent on moving values: `to_device`, `to_host`."""
        return self.task.moved()

    def counts(self) -> dict[str, int]:
        """Return cache hits and misses (`prefix_hits`, `prefix_misses`, ...)."""
        return self.task.counts() | self.gradients.counts()

    def _hold_out(self, task: OpenTask) -> OpenTask:
        """Let trainers keep the shares `eval.held_out` and `eval.validation` aside."""
        settings, client = self._condition.eval, self._tried
        if client is None:
            return evaluating.keep_aside(task, self._condition)
        if settings.held_out and len(task.held_out(client)):
            raise ConfigError(
                "`eval.held_out` has no effect: the task has a test set for each client",
                "remove it",
            )
        for name in ("held_out", "validation"):
            if getattr(settings, name) and type(task).score_rows is OpenTask.score_rows:
                what = f"`eval.{name}` needs the accuracy of trainers' models"
                self._check_classes(task, client, what, f"`eval.{name}: 0`")
        evaluating.check_measures(task, self._condition, client)
        return evaluating.keep_aside(task, self._condition)

    def _evaluate(self, request: Evaluate) -> Evaluated:
        weights = request.weights
        if isinstance(request, EvaluateServer):
            weights = weights | self._serving.frozen(request.state)
        model = self._arrays(weights)
        evaluated = evaluating.evaluate(self.task, self._condition, weights, model)
        if isinstance(request, EvaluateServer):
            return self._serving.evaluate(request, evaluated)
        return evaluated

    @cached_property
    def _serving(self) -> "Serving":
        from flame.runtime.compute.serving import Serving

        assert isinstance(self._uploads, Wire)
        return Serving(
            self._condition, self.task, self._uploads, self._workloads, self.form_counter
        )

    def _isolated(self, request: Request) -> AbstractContextManager[None]:
        if not self._is_users_method:
            return nullcontext()
        return self.task.isolated(function_of(request, self._condition.method))

    def _work(self, work: Work) -> Worked:
        tally = Tally() if self._wants_accuracy else None
        with self._isolated(work):
            answer = self._answer(tally.watch(self.task) if tally else self.task, work)
            worked = self._pack_answer(answer, work)
        if tally is not None:
            worked.accuracy = tally.accuracy
        own = answer.model or self._personal_model(self._as_scored(work, answer), worked)
        if own is not None:
            worked = replace(worked, _model=self._pack_model(own))
        if answer.held_out is not None and isfinite(answer.held_out):
            worked.held_out, worked.scored = answer.held_out, "personal"
        else:
            worked = self._score(work, worked, own)
        if worked.held_out is not None and self._condition.eval.per_client:
            worked.held_out_samples = len(self.task.held_out(work.node))
        if self._condition.eval.validation and self._condition.method.has_personal_models:
            worked.validation = self._validate(work, answer, own)
        return worked

    def _as_scored(self, work: Work, answer: Answer) -> Work:
        """Return the work with the shared weights that belong to the trainer's personal ones.

        FedBN trains both together, so its norms don't fit the weights that were sent.
        """
        method = self._condition.method
        if not isinstance(method, FedBn) or self._condition.eval.measuring == "legacy":
            return work
        theta = self._arrays(work.given)["theta"]
        trained = theta - method.delta(answer.sent, work.seed, self.facts.layout, theta)
        return replace(work, given={**work.given, "theta": tensor(trained)})

    def _validate(self, work: Work, answer: Answer, own: Bag | None) -> float | None:
        """Return the score of a personal model on its trainer's validation samples."""
        score, rows = answer.validation, self.task.validation_rows(work.node)
        if score is None and len(rows) and own:
            self.task.start_request(work.seed)
            score = self.task.score_rows(rows, own)
        return score if score is not None and isfinite(score) else None

    def _personal_model(self, work: Work, worked: Worked) -> Bag | None:
        if not self._condition.method.has_personal_models or "theta" not in work.given:
            return None
        given, memory = self._arrays(work.given), self._arrays(worked.kept)
        return self._condition.method.personal_model(self.facts.layout, given, memory)

    def _pack_model(self, own: Bag) -> dict[str, Tensor]:
        """A model that names no buffers is scored with those that its work has left."""
        names = [name for name in own if name in self.facts.init or name.startswith(FROZEN)]
        parts = {"buffers": self.task.buffers()} | {name: own[name] for name in names}
        return {name: tensor(each) for name, each in parts.items() if each is not None}

    def _score(self, work: Work, worked: Worked, own: Bag | None) -> Worked:
        """Add the score on the samples that the trainer keeps aside, if there are any."""
        rows = self.task.held_out(work.node)
        if not len(rows) or "theta" not in work.given:
            return worked
        scored: Scored = "shared" if own is None else "personal"
        self.task.start_request(work.seed)
        score = self.task.score_rows(rows, own or self._arrays(work.given))
        return replace(worked, held_out=score, scored=scored) if isfinite(score) else worked

    def _arrays(self, given: Mapping[str, Tensor]) -> dict[str, Vector]:
        dtype = self.facts.layout.dtype
        return {name: vector(from_bfloat16(each, dtype)) for name, each in given.items()}

    def _load(self, task: OpenTask, given: Mapping[str, Tensor]) -> dict[str, Vector]:
        """Convert the received tensors, and load the buffers into the task."""
        arrays = self._arrays(given)
        if "buffers" in arrays:
            task.set_buffers(arrays.pop("buffers"))
        return arrays

    def _answer(self, task: OpenTask, work: Work) -> Answer:
        task.start_request(work.seed)
        method, received = self._condition.method, self._arrays(work.given)
        arrays = self._first | received  # an algorithm needn't send the model
        if "buffers" in arrays:
            task.set_buffers(arrays.pop("buffers"))
        theta = arrays.pop("theta")
        memory = {name: vector(each) for name, each in work.kept.items() if name != UNSENT}
        # A view of the task counts or stacks what it computes, so it must compute everything.
        gradients = self.gradients if task is self.gradients.task else None
        samples, unit_s = self._workload(work)
        if self._condition.streaming is not None:
            task = self._arrived(task, {work.node: samples})
        given = Given(
            work.node,
            work.version,
            work.bin,
            work.seed,
            theta,
            received if isinstance(method, Algorithm) else arrays,
            memory,
            unit_s,
            self._first,
            gradients,
            self._condition.local_step != "same",
            self._condition.nodes.index(work.node),
        )
        given.old_log = self._condition.eval.measuring == "legacy"
        given._old_effort = self.facts.work is not None and self.facts.work.has_old_efforts
        if isinstance(work, PlannedWork):
            given.plan, given.time_s = work.plan, in_seconds(work.stamp)
            if work.plan.steps and isinstance(method, LocalSgd) and method.draws_work:
                method = method.with_steps(work.plan.steps, samples)
        if isinstance(method, Algorithm):
            given.frozen = self.facts.frozen
        with LoggingTo(ON_CLIENT):
            answer = method.at_version(work.version).work(task, given)
        if self._is_users_method:
            check_form(answer, method)
        buffers = task.buffers()
        if buffers is not None and "buffers" in self._uploads.specs:
            answer = replace(answer, sent={**answer.sent, "buffers": buffers})
        if self._is_users_method and not isinstance(method, Algorithm):
            check_arrays(answer, self._uploads)
        if answer.norm is None and "delta" not in answer.sent:
            delta = method.delta(answer.sent, work.seed, self.facts.layout, theta)
            answer = replace(answer, norm=norm(delta))
        return answer

    def _pack_answer(self, answer: Answer, work: Work) -> Worked:
        """Create the reply."""
        losses, samples = answer.losses.astype(np.float64), answer.samples or len(answer.losses)
        if self._counts_trained and isinstance(method := self._condition.method, LocalSgd):
            utility = trained_utility(answer, method, allowed_steps=self.scope(work)[2])
        else:
            utility = utility_of(samples, losses)
        length = norm(answer.sent["delta"]) if answer.norm is None else answer.norm
        sent = self._uploads.add_unsent(answer.sent, work.kept)
        packed = self._uploads.pack(sent)
        kept = {name: tensor(each) for name, each in answer.memory.items()}
        kept = as_results(kept | self._uploads.unsent(sent, packed))
        cost = (answer.passes, answer.steps, answer.probes)
        own = {name: float(x) if isfinite(x) else None for name, x in answer.metrics.items()}
        worked = Worked(
            packed, samples, mean(losses), utility, length, *cost, kept, metrics=own or None
        )
        if self._is_users_method:
            plan = work.plan if isinstance(work, PlannedWork) else None
            device = self._workload(work)
            worked.timed_steps = timed_steps(self._condition.method, answer.steps, *device, plan)
            worked.sent_sparse, worked.effort = answer.sent_sparse, answer.effort
            worked.coded_bytes = answer.coded_bytes
        return worked

    def _check_classes(self, task: OpenTask, client: str, what: str, otherwise: str) -> None:
        """Raise ConfigError if the task has no accuracy. what: the setting that needs it."""
        try:
            rows = task.rows(client)[:TRIED]
            task.objective(rows).hits(vector(task.facts.init["theta"]))
        except (AttributeError, NotImplementedError) as error:
            raise ConfigError(
                f"{what}, but `task: {self._condition.task.type}` has none: {error}",
                f"use a task with classes, or {otherwise}",
            ) from None

    def _try_task(self, client: str) -> None:
        """Run one of flame's methods on a few samples of a user's task. Raises ConfigError.

        A user's method is tried in a whole round (`flame.launch.preflight.trial.first_round`).
        """
        condition, method = self._condition, self._condition.method
        count = method.batch_size if isinstance(method, OnBins) else TRIED
        task = with_rows(self.task, self.task.rows(client)[:count])
        work = Work(client, 1, 0, 0, dict(self.facts.init))
        try:
            self.work_on(task, work)
        except (ConfigError, ArithmeticError):
            raise
        except Exception as error:  # user code may raise anything
            if isinstance(error, ValueError) and "value per channel" in str(error):
                method.check(self.task, client)  # it knows which batch has a single sample
            who = f"`work` of `method: {method.type}`"
            what = f"{who} fails on `task: {condition.task.type}`: {type(error).__name__}: {error}"
            line = user_line(error, outside(condition))
            hint = f"fix {line}" if line else "no line of yours raised this; try another `method`"
            raise ConfigError(what, hint + hint_on_devices(error)) from error

    # ---- the prefix cache, filled before a run

    def warm(self) -> None:
        """Fill the prefix cache on disk for all runs of this condition."""
        keep = getattr(self.task, "warm", None)
        if keep is not None:
            self._mode.compute(partial(keep, self._bins(), partial(_start_share, self._condition)))

    def fill(self, share: int, shares: int) -> None:
        """Fill one of `shares` parts of the cache."""
        with self.threads():
            self.task.fill(self._bins(), share, shares)  # type: ignore[attr-defined]

    def _bins(self) -> list[Rows]:
        """Return the samples of every bin that the run can use."""
        method, clients = self._condition.method, self._condition.nodes
        if not isinstance(method, OnBins):
            return []
        reach = bins_in_reach(self._condition, self.facts.bins)
        return [
            method.bin(self.task, client, number) for number in range(reach) for client in clients
        ]


def setting_of(
    condition: Condition, device: str, *, prefix_cache: bool, hosted: Sequence[str] | None = None
) -> Setting:
    """Return what the task is opened with."""
    method = condition.method
    return Setting(
        condition.seed,
        condition.nodes,
        condition.partition,
        condition.eval.rows,
        method.batch_size if isinstance(method, OnBins) else None,
        choose_device(device_for(condition, device)),
        prefix_cache,
        condition.eval.batch_size,
        hosted,
        condition.threads,
        condition.kernels,
        condition.inference,
        condition.eval.measuring,
        needs_last_layer=isinstance(method, FedRep) and condition.last_layer == "applied",
        has_users_method=condition.has_users_method,
        replay_steps=condition.replay_steps,
        train_batch=getattr(method, "batch_size", None),
        is_forward_only=_is_forward_only(method),
    )


def _is_forward_only(method: Method) -> bool:
    if isinstance(method, ForwardGradient):
        return isinstance(method.estimator, CentralDifference)
    return isinstance(method, Algorithm) and not method.backward_passes


def device_for(condition: Condition, asked: str) -> str:
    """Return the `device` setting for the task. Raises ConfigError if it has no effect."""
    if not isinstance(condition.task, Surrogate | Toy):
        return asked
    if asked not in ("cpu", "auto"):
        raise ConfigError(
            f"`device: {asked}` has no effect with `task: {condition.task.type}`",
            "use `device: cpu`",
        )
    return "cpu"


def bins_in_reach(condition: Condition, bins: int) -> int:
    """Return how many bins a run can use before its stop rules end it.

    That is one more than it can commit, and at most one lap.
    """
    stop, smallest = condition.stop, min(sizes.goal for sizes in condition.possible_sizes)
    bounds = [stop.commits, stop.cycles, stop.accepts // smallest if stop.accepts else None]
    return min([bins, *(bound + 1 for bound in bounds if bound is not None)])


def _start_share(condition: Condition, share: int, shares: int) -> "subprocess.Popen[bytes]":
    """Start a process that fills a part of the cache (`flame.runtime.compute.warm`)."""
    command = [sys.executable, "-m", "flame.runtime.compute.warm", str(share), str(shares)]
    child = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    assert child.stdin is not None
    child.stdin.write(pickle_with_code(condition))
    child.stdin.close()
    return child
