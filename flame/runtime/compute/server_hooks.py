"""Runs the server's functions of a `flame.Algorithm`: `start`, `combine` and `evaluate`."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from math import isfinite, nan
from typing import Any

from flame.config.checks.dp_accounting import noise_seed
from flame.config.condition import Condition
from flame.core.computations import (
    CalledCombine,
    Combine,
    CombineResult,
    Evaluated,
    EvaluateServer,
    ServerLog,
)
from flame.core.metric_direction import SERVER_SCORE, SERVER_VALIDATION
from flame.core.rng import derive
from flame.core.tensor import Tensor, digest_of
from flame.core.time import seconds
from flame.errors import ConfigError
from flame.fleet.message_costs import FormCounter, ModelledClients
from flame.fleet.work_durations import Workloads
from flame.methods import method
from flame.methods.algorithm import Algorithm
from flame.methods.algorithm.lost_writes import Lost, report, watched
from flame.methods.algorithm.replies import Round
from flame.methods.algorithm.server import ScoredRows, Server, Tools
from flame.methods.algorithm.server_state import StateArrays, Stored, whole
from flame.methods.algorithm.wire_format import Wire
from flame.policies.aggregate.unused_rates import RateWatch
from flame.policies.server_log import logging_to
from flame.runtime.compute.evaluation import validation_sets
from flame.tasks.generators import keep_generators
from flame.tasks.task import FROZEN, OpenTask
from flame.vectors import vector


class ServerHooks:
    """Calls the algorithm's server functions in the process that has loaded the model and data."""

    def __init__(
        self,
        condition: Condition,
        task: OpenTask,
        wire: Wire,
        workloads: Workloads,
        counter: FormCounter | None,
    ) -> None:
        self._clients = ModelledClients(condition, workloads, task.facts.samples)
        self._clients.count_with(counter)
        assert isinstance(condition.method, Algorithm)
        self._condition, self._algorithm, self._task = condition, condition.method, task
        self._arrays = StateArrays()
        self._wire, self._tools = wire, Tools.of(task, condition.task)

    def combine(self, request: Combine) -> CombineResult:
        """Call the algorithm's `start` or `combine`, or the function that a `server.call` names."""
        condition, version = self._condition, request.progress.model_version
        step, arguments, place = request.function, (), [version]
        if isinstance(request, CalledCombine):  # a version may have many calls
            arguments, place = request.call.arguments, [version, request.progress.iteration]
        # The secret seed of privacy noise is made only here, because requests are recorded.
        contents = ((reply.rate, digest_of(reply.sent).encode()) for reply in request.replies)
        rules = method.Server(
            vector(request.given["theta"]),
            condition.clients,
            request.progress,
            noise_seed(condition, request.seed, contents),
            condition.aggregate,
            condition.expected_uploads,
            watch := RateWatch(),
        )
        algorithm = self._algorithm.at_version(version)
        self._task.start_request(derive(condition.seed, step, *place))
        this_round = Round(request, self._wire, rules, self._tools.device)
        server = self._server(request.given, request.state, version, request.stamp, this_round)
        replies = [] if this_round.is_start else [this_round.replies()]
        logged: ServerLog = {}
        with self._task.autocasting(), logging_to(logged):
            returned = watched(algorithm, step, server.look(step), server, *replies, *arguments)
        if returned is not None:
            raise ConfigError(
                f"`{step}` of `method: {algorithm.type}` returns a value, which would be ignored",
                "assign it to `server.weights` or `server.state`",
            )
        self._report_doubt(step)
        used = sorted(this_round.used)
        weights, state = server.stored()
        if not (request.is_round or this_round.is_start) and weights != request.given:
            raise ConfigError(
                f"`{step}` changes `server.weights`, but its call is no round",
                "keep its result in `server.state`, or give `server.call` `is_round=True`",
            )
        charged = (seconds(server.charged_s), server.charged_bytes)
        ignores = False if this_round.has_applied_rates else watch.finding
        return CombineResult(
            weights, state, *charged, used, server_log=logged or None, ignores_rates=ignores
        )

    def evaluate(self, request: EvaluateServer, evaluated: Evaluated) -> Evaluated:
        """Add the metrics of the algorithm's own `evaluate` to flame's evaluation of the model."""
        tested = ScoredRows()
        with keep_generators():  # the validation below gets the same random numbers
            own = self._own_numbers(request, tested)
        name = self._task.facts.score
        if "validation_score" in evaluated.metrics:
            if tested.were_used:
                own = self._validated(request) | own
            if "score" not in own and f"validation_{name}" in own:
                own.setdefault("validation_score", own[f"validation_{name}"])
            if "score" in own or name in own:
                own.setdefault(SERVER_SCORE, evaluated.score)
            if "validation_score" in own:
                replaced = evaluated.metrics["validation_score"]
                own[SERVER_VALIDATION] = nan if replaced is None else replaced
        score = own.pop("score", None)
        if score is None:
            score = own.pop(name, None)
        elif name != "score":  # this entry tells readers that the algorithm replaced the score
            own.setdefault(name, evaluated.score)
        loss = own.pop("loss", None)
        metrics = {name: value if isfinite(value) else None for name, value in own.items()}
        return replace(
            evaluated,
            score=evaluated.score if score is None else score,
            loss=evaluated.loss if loss is None else loss,
            metrics=evaluated.metrics | metrics,
        )

    def _validated(self, request: EvaluateServer) -> dict[str, float]:
        rows = ScoredRows(partial(validation_sets, self._task, self._condition))
        return {
            f"validation_{name}": value
            for name, value in self._own_numbers(request, rows).items()
            if not name.startswith("validation_")
        }

    def _own_numbers(self, request: EvaluateServer, rows: ScoredRows) -> dict[str, float]:
        """Call the algorithm's `evaluate`, on a new `server` that no earlier call has changed."""
        server = self._server(
            request.weights, request.state, request.version, request.stamp, scored=rows
        )
        look = server.look("evaluate", is_thorough=False)
        with self._task.autocasting():
            own = _numbers(watched(self._algorithm, "evaluate", look, server))
        for lost in server.finish():
            report(self._algorithm, "evaluate", lost)
        self._report_doubt("evaluate")
        return own

    def frozen(self, state: Stored) -> dict[str, Tensor]:
        """Return the frozen weights that the server's state holds, for its model to use."""
        found = whole(state, self._wire.frozen)
        return {FROZEN + name: values for name, values in found.items()}

    def _report_doubt(self, function: str) -> None:
        if self._clients.take_doubt() is not None:
            what = "asks `server.cost` for a message that wasn't counted, and gets a similar one's"
            report(self._algorithm, function, Lost(what, "ask in `send`, with the whole message"))

    def _server(
        self,
        weights: Stored,
        state: Stored,
        version: int,
        stamp: int,
        round: Round | None = None,
        scored: ScoredRows | None = None,
    ) -> Server:
        return Server(
            self._wire,
            weights,
            state,
            version=version,
            stamp=stamp,
            models=self._clients,
            arrays=self._arrays,
            clients=self._condition.clients,
            seed=self._condition.seed,
            tools=self._tools,
            round=round,
            scored=scored,
        )


def _numbers(returned: Any) -> dict[str, float]:
    remedy = 'return a dict of single numbers, such as `{"success": 0.3}`'
    if not isinstance(returned, Mapping):
        raise ConfigError(f"`evaluate` returns a `{type(returned).__name__}`", remedy)
    try:
        return {str(name): float(value) for name, value in returned.items()}
    except (TypeError, ValueError, RuntimeError) as error:
        raise ConfigError(f"`evaluate` returns what isn't a number: {error}", remedy) from None
