"""Tries a user's method before the run, in its first true rounds.

They are simulated by the run's own roles, on the clients' whole data, and leave no file. So the
method meets exactly what the run will give it. Its first piece of work and its server's steps are
computed twice, to see that they are functions of their arguments.

An algorithm has two rounds, since the second begins with what the first has kept. While older work
is still out, it has more, until a stale reply has been combined.
"""

from collections import Counter
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from time import perf_counter

from flame.config.condition import Condition
from flame.config.fleet.faults import Faults
from flame.config.rounds import step_misfit, waits_for_all
from flame.config.stop_rules import StopRules
from flame.core.computations import (
    CalledCombine,
    Combine,
    CombineResult,
    Evaluate,
    Evaluated,
    PlannedWork,
    Request,
    Result,
    Work,
    Worked,
)
from flame.core.time import in_seconds
from flame.errors import ConfigError
from flame.launch.preflight.checks.trial_findings import ignored_rows
from flame.launch.preflight.trial.fedavg_comparison import acting_settings, fedavg_agrees
from flame.launch.preflight.trial.notes import JobNote, SavingJob, TrialNotes
from flame.launch.preflight.trial.system_model import with_checked_model
from flame.methods import Flower
from flame.methods.algorithm import Algorithm, Scheduler
from flame.policies.commit import AggGoal
from flame.policies.plugins import outside
from flame.roles.client import clients
from flame.roles.job_messages import AlgorithmMessageBuilder
from flame.roles.server import ServerRole
from flame.roles.stop_rules import metrics_of
from flame.runtime.compute.executors import Finished, OnDemand, Ticket
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.result_comparison import PURE, first_difference, function_of
from flame.runtime.simulation import Simulation
from flame.runtime.storage.journal import NoJournal
from flame.system.tracebacks import hint_on_devices, user_line
from flame.tasks.device import MPS_VARIES
from flame.tasks.generators import GeneratorWatch
from flame.tasks.surrogate import Surrogate
from flame.tasks.task_views import with_rows
from flame.telemetry.writer import NoTelemetry

ROUNDS, MOST_ROUNDS = 2, 8
COMPARED_JOBS = 3
"""Of each round, so many are compared with FedAvg's, until one differs."""


def needs_rounds(condition: Condition, learner: Learner) -> bool:
    """Whether the method is a user's, and this host has the data to try it."""
    method, has_all_data = condition.method, len(learner.at_hand) == condition.clients
    if isinstance(condition.task, Surrogate) or not has_all_data:  # a surrogate runs no method
        return False
    if isinstance(method, Algorithm):
        return type(method) is not Algorithm
    return condition.has_users_method


def try_first_rounds(condition: Condition, learner: Learner, notes: TrialNotes) -> ServerRole:
    """Return the server as the rounds have left it. Raises ConfigError if the method fails."""
    if not learner.task.is_repeatable:
        notes.results.discard()
    if not isinstance(condition.method, Algorithm):
        return _simulate(condition, learner, notes)
    from flame.methods.algorithm.lost_writes import on_trial

    with on_trial(condition.method) as guards:
        notes.is_fedavg = bool(acting_settings(condition.method))
        try:
            server = _simulate(condition, learner, notes)
        finally:  # they count also if the rounds are stopped
            notes.warnings += guards.warnings
    if guards.has_side_effects:  # then the run's own calls must have them too
        notes.results.discard()
    notes.reads_goal = guards.reads_goal
    orders = server.orders
    assert isinstance(orders, AlgorithmMessageBuilder)
    notes.sends_weights = orders.sends_weights
    notes.is_fedavg &= not orders.has_controls
    notes.sent_sparse |= orders.sent_sparse
    return server


def _simulate(condition: Condition, learner: Learner, notes: TrialNotes) -> ServerRole:
    short, computer = _first_rounds(condition), _Computer(condition, learner, notes)
    try:
        server = computer.server = ServerRole(short, learner.facts, "summary")
        if learner.form_counter is not None:
            server.count_with(learner.form_counter)
        roles = clients(short, learner.facts, "summary")
        Simulation(server, roles, computer, NoJournal(), NoTelemetry()).run()
    except ConfigError, ArithmeticError:
        raise
    except Exception as error:  # user code may raise anything
        who = computer.running or _deciding(condition)
        line = user_line(error, outside(condition))
        hint = f"fix {line}" if line else "no line of yours raised this; check what it returns"
        raise ConfigError(
            f"{who} fails on `task: {condition.task.type}`: {type(error).__name__}: {error}",
            hint + hint_on_devices(error),
        ) from error
    if server.misfit:  # any other cause of a crash is raised in a trial
        raise server.misfit.as_error()
    return server


def _deciding(condition: Condition) -> str:
    """Name the user's code that runs in the server."""
    method = f"`method: {condition.method.type}`"
    if isinstance(condition.method, Scheduler):
        return f"`schedule` or `send` of {method}"
    if isinstance(condition.method, Algorithm):
        return f"`send` of {method}"
    return f"a policy, or the server's step of {method},"


def _first_rounds(condition: Condition) -> Condition:
    method, evaluates = condition.method, condition.has_own_evaluation
    changes: dict[str, object] = {
        "stop": StopRules(rounds=1),
        "eval": condition.eval.model_copy(update={"every": int(evaluates)}),
        "faults": Faults(),
    }
    if not isinstance(method, Algorithm):  # a gate may take dozens of cycles to commit
        changes["commit"] = (AggGoal(),)
    else:
        changes["stop"] = StopRules(rounds=min(MOST_ROUNDS, condition.stop.rounds or MOST_ROUNDS))
    return with_checked_model(condition).model_copy(update=changes)


@dataclass
class _Computer:
    """An executor that lets errors through, and takes notes.

    running: the function that is being computed.
    """

    condition: Condition
    learner: Learner
    notes: TrialNotes
    running: str | None = None
    server: ServerRole = field(init=False)
    _calls: Counter[tuple[str, bool]] = field(default_factory=Counter)
    _generators: GeneratorWatch = field(default_factory=GeneratorWatch)

    def submit(self, task: Request) -> Ticket:
        method = self.condition.method
        if isinstance(method, Algorithm):
            self._check_send()
            has_own_send = type(method).send is not Algorithm.send
            if self.notes.is_fedavg and has_own_send and isinstance(task, PlannedWork):
                model = self.server.model.downloads.full().tensors
                self.notes.is_fedavg = task.given == model and task.plan.steps is None
        return OnDemand(partial(self._compute, task))

    def _check_send(self) -> None:
        if drawn := self._generators.finding(_deciding(self.condition)):
            raise ConfigError(
                drawn, "pass `generator=server.generator` to torch's random functions"
            )

    def _compute(self, request: Request) -> Finished:
        method, notes = self.condition.method, self.notes
        self.running = function_of(request, method)
        call = self.running, notes.rounds > 0
        self._calls[call] += 1
        result, seconds = self._timed(request)
        if self._calls[call] == 1 and not isinstance(request, Evaluate):
            again, seconds = self._timed(request)  # the first time has also filled caches
            self._check_repeat(request, result, again)
        finished = Finished(result, None, seconds, self.learner.moved())
        is_sampled = self._calls[call] <= COMPARED_JOBS and isinstance(request, Work | Combine)
        if notes.is_fedavg and is_sampled:
            notes.is_fedavg = fedavg_agrees(method, self.learner, request, result)
        if isinstance(request, Work) and isinstance(result, Worked):
            self._note_job(request, result, seconds)
            notes.results.keep(request, finished)
        elif isinstance(request, Combine) and isinstance(result, CombineResult):
            self._note_combined(request, result)
        elif isinstance(result, Evaluated):
            notes.metrics = [*metrics_of(result, self.learner.facts.score)]
        self.running, self._generators = None, GeneratorWatch()
        return finished

    def _timed(self, request: Request) -> tuple[Result, float]:
        self.learner.gradients.clear()
        started = perf_counter()
        return self.learner.run(request), perf_counter() - started

    def _check_repeat(self, request: Request, first: Result, second: Result) -> None:
        if (part := first_difference(first, second)) is None:
            return
        what = f"{self.running} isn't a function of its arguments: computed twice, {part} differs"
        # Some kernels of GPUs round at random, and a Flower client runs unchanged.
        is_strict = self.learner.facts.device == "cpu" and not self.notes.rounds
        if is_strict and not isinstance(self.condition.method, Flower):
            with suppress(Exception):  # a further call may fail, and the refusal stands anyway
                from flame.launch.preflight.trial.nondeterminism_locator import differing_lines

                what = "\n  ".join([what, *differing_lines(partial(self._timed, request))])
            raise ConfigError(what, PURE)
        warning = f"{what}, so this run can't be repeated; {PURE}"
        if self.learner.facts.device == "mps":
            warning = f"this run can't be repeated bit for bit, since {MPS_VARIES}"
        self.notes.warnings.append(warning)
        self.notes.has_differed = True
        self.notes.results.discard()

    def _note_job(self, work: Work, worked: Worked, seconds: float) -> None:
        notes, condition = self.notes, self.condition
        if not notes.jobs and isinstance(condition.method, Flower) and any(ignored_rows(condition)):
            notes.ignores_rows = self._is_same_on_half(work, worked)
        notes.jobs.append(JobNote.of(work, worked, seconds / (self.learner.units(work) or 1)))
        travelled = [*work.given.values(), *worked.sent.values()]
        notes.rounds_weights |= any(tensor.dtype == "bfloat16" for tensor in travelled)
        notes.sent_sparse |= worked.sent_sparse
        if worked.effort and waits_for_all(condition) and not condition.hardware:
            self._note_saving(work, worked)

    def _note_saving(self, work: Work, worked: Worked) -> None:
        member, notes = self.server.roster.members[work.node], self.notes
        if (row := member.row) is None:
            return
        done = self.server.workloads.done(member.profile, row.plan, worked.effort, row.order)
        if done.time < (notes.saving.charged if notes.saving else 1):
            notes.saving = SavingJob(work, done.time, row.order.work if row.order else 1)

    def _is_same_on_half(self, work: Work, worked: Worked) -> bool:
        """Whether a client's update stays the same when it gets only half of its rows."""
        rows, halved = self.learner.task.rows(work.node), copy(self.learner)
        halved.task = with_rows(halved.task, rows[: len(rows) // 2])
        try:
            other = halved.run(work)
        except Exception:  # then it has read them
            return False
        return isinstance(other, Worked) and other.sent == worked.sent

    def _note_combined(self, request: Combine, combined: CombineResult) -> None:
        notes, version = self.notes, request.progress.model_version
        notes.used.update(combined.used)
        notes.has_charged |= combined.charged_ns > 0
        notes.has_met_stale |= any(reply.version < version for reply in request.replies)
        if request.is_round:
            self._note_round(request.stamp)
        elif isinstance(request, CalledCombine):
            if not notes.has_steps and (misfit := step_misfit(self.condition)):
                raise misfit.as_error()  # the trial itself has another `stop`
            notes.has_steps = True

    def _note_round(self, stamp: int) -> None:
        """End the trial with this round, unless a later one can show more."""
        notes, is_work_out = self.notes, bool(self.server.roster.open)
        notes.rounds = rounds = notes.rounds + 1
        if notes.has_steps:
            notes.round_size = self.server.accepts / rounds, in_seconds(stamp) / rounds
        if rounds >= ROUNDS and (notes.has_met_stale or not is_work_out):
            enough = {"stop": StopRules(rounds=rounds)}
            self.server.condition = self.server.condition.model_copy(update=enough)

    def counts(self) -> dict[str, int]:
        return {}

    def close(self) -> None: ...
