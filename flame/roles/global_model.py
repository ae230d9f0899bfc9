"""Holds the server's model and the method's state, and builds the clients' downloads."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from flame.config.condition import Condition
from flame.config.upload_format import padded
from flame.core.computations import (
    CalledCombine,
    Combine,
    CombineResult,
    Evaluate,
    EvaluateServer,
    Replied,
)
from flame.core.messages import Payload
from flame.core.progress import Progress
from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.methods import BUILT_IN
from flame.methods.algorithm import Algorithm
from flame.methods.method import Bag, Server
from flame.methods.uploads import averaged_buffers, mixed_buffers, unaveraged_buffer
from flame.policies.aggregate.unused_rates import RateWatch
from flame.policies.class_ancestry import acting_type
from flame.policies.payload import MergedUpload, travelling
from flame.policies.server_opt import Sgd, StepView
from flame.roles.active_policies import ActivePolicies
from flame.roles.cycle import AcceptedUpload, Cycle, as_drawn
from flame.roles.roster import Assignment
from flame.vectors import Layout, Vector, distance, finite, norm, tensor, vector

TAKE_ALL = Sgd(lr=1.0)
"""With this server optimizer, the new weights are exactly those that `combine` has made."""
SPOT_STRIDE = 2_654_435_761
"""The step between the weights that successive rounds record. As a prime, it reaches them all."""


class GlobalModel:
    """The server's model, which each commit replaces by its next version.

    weights: the trainable weights `theta` (p,), and `buffers` (b,) if the task has any.
    memory: the state that the method keeps at the server.
    state: the state that a `flame.Algorithm` keeps there.
    fault: says what became non-finite in the last commit; None if nothing did.
    last_spot: at one coordinate, the last aggregated update, and the weight before and after it.
    step_norm, norm: the norms of the last change of the weights, and of the weights after it; None
        unless the run records them.
    first_norm: the first norm of the weights that wasn't 0. Their growth is measured against it.
    """

    _buffers = Layout((), ())

    def __init__(
        self,
        condition: Condition,
        init: Mapping[str, Tensor],
        layout: Layout,
        buffers: Layout | None = None,
    ) -> None:
        self._buffers = buffers or self._buffers
        self._condition, self._method = condition, condition.method
        self.weights = dict(init)
        self.memory: Bag = {}
        self.state: dict[str, Tensor] = {}
        self.is_combined = isinstance(self._method, Algorithm)
        self.downloads = Downloads(condition, self.weights | self._first_beside(), layout)
        self.fault: str | None = None
        self.last_spot: tuple[float, float, float] | None = None
        self.step_norm: float | None = None
        self.norm: float | None = None
        self.first_norm = 0.0
        self.rate_watch = RateWatch()
        is_mean = acting_type(condition.aggregate) == "mean"
        self._has_spots = is_mean and acting_type(self._method) in BUILT_IN

    def spot(self, delta: Vector, at: Progress) -> float | None:
        """Return one value of an update, with which `flame check` verifies the aggregation."""
        return _value_at(delta, at) if self._has_spots else None

    def _beside(self, at: Progress) -> Bag:
        beside = self._method.beside(self.memory, at)
        if beside is self.memory:  # by default, the memory mustn't replace the model's arrays
            return {name: values for name, values in beside.items() if name not in self.weights}
        return beside

    def _first_beside(self) -> dict[str, Tensor]:
        try:
            beside = self._beside(Progress())
        except KeyError:  # the method reads an entry that only the first commit makes
            return {}
        return {name: tensor(values) for name, values in beside.items()}

    def evaluation(self, version: int, stamp: int) -> Evaluate:
        """Return the request to evaluate the current model."""
        if self.is_combined:
            return EvaluateServer(version, dict(self.weights), state=self.state, stamp=stamp)
        return Evaluate(version, dict(self.weights))

    def request(self, cycle: Cycle, policies: ActivePolicies, stamp: int) -> Combine:
        """Return the request to run an algorithm's `combine` on the updates, or its `start`."""
        seed = self._condition.seed
        if policies.accountant is not None and cycle.pool:
            seed = policies.accountant.count_commit()
        replies = [*map(self._replied, as_drawn(cycle.pool))]
        parts = cycle.progress, stamp, seed, dict(self.weights), self.state, replies
        return Combine(*parts) if cycle.call is None else CalledCombine(*parts, call=cycle.call)

    def _replied(self, upload: AcceptedUpload) -> Replied:
        row, update = upload.row, upload.update
        assert row.order is not None
        assert update is not None
        return Replied(
            self._condition.nodes.index(row.node),
            row.version,
            upload.samples,
            float(upload.staleness),
            float(upload.rate),
            update.loss,
            row.order.payload.tensors,
            update.payload.tensors,
            upload.stamp - row.queued_ns - row.stamp,
            row.order.steps,
        )

    def start(self, combined: CombineResult) -> None:
        """Take over the weights and the state that an algorithm's `start` has made."""
        self.weights, self.state = dict(combined.weights), combined.state
        self.downloads.replace(self.weights)

    def adopt(
        self,
        combined: CombineResult,
        cycle: Cycle,
        cohort: Sequence[AcceptedUpload],
        policies: ActivePolicies,
    ) -> float:
        """Make the next model from the result of `combine`, through the server's optimizer.

        Returns the norm of the change that `combine` has made.
        """
        at, theta = cycle.progress, vector(self.weights["theta"])
        step = theta - vector(combined.weights["theta"])
        self.weights, self.state = dict(combined.weights), combined.state
        if policies.server_opt != TAKE_ALL:
            view = StepView(at, len(cycle.pool), float(theta.size))
            self.weights["theta"] = policies.step(theta, step, view)
        self.fault = _non_finite(vector(self.weights["theta"]), step, cohort, at)
        self._measure_step(theta)
        cycle.commit()
        self.downloads.put(at, [], self.weights)
        return norm(step)

    def commit(
        self,
        cycle: Cycle,
        cohort: Sequence[AcceptedUpload],
        policies: ActivePolicies,
        seed: Callable[[Assignment], int],
    ) -> float:
        """Aggregate the collected updates, and let the server optimizer change the weights.

        seed: returns the seed with which a job was computed.

        Returns the norm of the aggregated update.
        """
        at, pool, method = cycle.progress, as_drawn(cycle.pool), self._method
        theta = vector(self.weights["theta"])
        condition = self._condition
        server = Server(
            theta,
            condition.clients,
            at,
            policies.accountant.commit(pool) if policies.accountant else condition.seed,
            condition.aggregate,
            condition.expected_uploads,
            self.rate_watch,
        )
        if cycle.sums is None:
            aggregate, self.memory = method.merge(pool, self.memory, server)
        else:
            aggregate, totals = cycle.sums.take_mean(pool[0].delta.dtype)
            if totals:
                whole = replace(pool[0], delta=aggregate, sent=totals)
                self.memory = method.merge([whole], self.memory, server)[1]
        aggregate = _like_theta(aggregate, theta, method.type)
        view = StepView(at, len(pool), method.effective_probes(theta.size))
        moved = self.weights["theta"] = policies.step(theta, aggregate, view)
        self.fault = _non_finite(vector(moved), aggregate, cohort, at)
        self._measure_step(theta)
        if self._has_spots:
            after = _value_at(vector(moved), at)
            self.last_spot = _value_at(aggregate, at), _value_at(theta, at), after
        if "buffers" in pool[0].sent:
            self.weights["buffers"] = tensor(self._merged_buffers(pool, policies, view))
        cycle.commit()
        beside = self._beside(cycle.progress)
        merged = (
            [MergedUpload(seed(each.row), each.rate, each.sent) for each in pool]
            if self.downloads.notes_commits
            else []
        )
        sent = self.weights | {name: tensor(values) for name, values in beside.items()}
        self.downloads.put(at, merged, sent)
        return norm(aggregate)

    def _merged_buffers(
        self, pool: Sequence[AcceptedUpload], policies: ActivePolicies, view: StepView
    ) -> Vector:
        method, before = self._method, vector(self.weights["buffers"])
        if method.mixes_buffers:
            merged = mixed_buffers(method, pool, before, policies.server_opt, view).copy()
        else:
            merged = averaged_buffers(method, pool, before).copy()
        is_robust = acting_type(self._condition.aggregate) != "mean"
        sizes = [each.samples * bool(each.rate * method.share(each)) for each in pool]
        for name, part, _ in self._buffers.slices():
            values = [each.sent["buffers"][part] for each in pool]
            is_integer = name in self._buffers.integers
            found = unaveraged_buffer(values, sizes, is_integer=is_integer, is_robust=is_robust)
            if found is not None:
                merged[part] = found
        return merged

    def _measure_step(self, before: Vector) -> None:
        if self._condition.records_norms and not self.fault:
            after = vector(self.weights["theta"])
            self.step_norm, self.norm = distance(after, before), norm(after)
            self.first_norm = self.first_norm or norm(before)
        else:
            self.step_norm = self.norm = None


def _value_at(values: Vector, at: Progress) -> float:
    """Return one value of a vector, at a coordinate that changes with each model version."""
    return values.item((at.model_version + 1) * SPOT_STRIDE % values.size)


def _like_theta(aggregate: Vector, theta: Vector, method: str) -> Vector:
    """Check the shape of the aggregated update, and convert it to the dtype of the weights.

    A wider dtype would pass to the model, and make every message larger.
    """
    if np.shape(aggregate) != theta.shape:
        raise ConfigError(
            f"`merge` of `method: {method}` returns a step of the shape {np.shape(aggregate)}",
            f"return a vector with the model's {theta.size} values, and the server's memory",
        )
    return np.asarray(aggregate, theta.dtype)


# ---- A client is sent the current weights, or notes from which it repeats the last commits.
#
# The condition's payload rule chooses from these, given the version that a client has. Weights are
# kept in the dtype in which they are sent. A payload is made once for all clients with the same
# version.
#
# Weights of earlier versions are kept until the next step (`drop_old_weights`): one event may
# commit several versions, and the session layer needs the full weights of each version that it sent
# a difference for (`weights`).


class Downloads:
    """Builds the payloads with which clients get the current model.

    weights: the first weights `theta`, and the arrays that the method sends with them.
    """

    def __init__(self, condition: Condition, weights: Mapping[str, Tensor], layout: Layout) -> None:
        self.version, self._condition = 0, condition
        self._rule, self._wire = condition.payload.down, condition.payload.wire_dtype
        self._terms = condition.terms(layout)
        self._full: dict[int, Payload] = {}
        self._notes: dict[int, Any] = {}
        self._made: dict[int | None, Payload] = {}
        self._store(weights)

    @property
    def notes_commits(self) -> bool:
        """Whether the payload rule needs the updates of each commit, so clients can repeat it."""
        return self._rule.keeps > 0

    def payload(self, held: int | None) -> Payload:
        """Return the payload for a client that was last sent version `held`."""
        if held not in self._made:
            self._made[held] = padded(self._condition, self._rule.payload(held, self))
        return self._made[held]

    def put(
        self, at: Progress, uploads: Sequence[MergedUpload], weights: Mapping[str, Tensor]
    ) -> None:
        """Store the new weights after a commit.

        at: the run's progress before the commit.
        uploads: the updates that the commit has aggregated.
        """
        if self.notes_commits:
            self._notes[at.model_version] = self._rule.note(at, uploads, self._terms)
            self._notes.pop(at.model_version - self._rule.keeps, None)
        self.version = at.model_version + 1
        self._made.clear()
        self._store(weights)

    def replace(self, weights: Mapping[str, Tensor]) -> None:
        """Store other weights for the current version, before any were sent."""
        self._made.clear()
        self._store(weights)

    def drop_old_weights(self) -> None:
        while len(self._full) > 1 + self._rule.keeps_weights:
            del self._full[min(self._full)]

    # ---- for payload rules

    def full(self) -> Payload:
        """Return the weights of the current version."""
        return self._full[self.version]

    def notes(self, held: int) -> Sequence[Any] | None:
        """Return what a client needs to repeat the commits since the version `held`.

        Returns None if some of these commits are no longer kept.
        """
        wanted = range(held, self.version)
        return (
            [self._notes[version] for version in wanted]
            if all(version in self._notes for version in wanted)
            else None
        )

    # ---- for the session layer

    def weights(self, version: int) -> Payload:
        """Return the full weights of a version. Raises KeyError if they are no longer kept."""
        return self._full[version]

    def _store(self, weights: Mapping[str, Tensor]) -> None:
        tensors = {name: travelling(values, self._wire) for name, values in weights.items()}
        self._full[self.version] = padded(self._condition, Payload("full", tensors))


def _non_finite(
    moved: Vector, aggregate: Vector, cohort: Sequence[AcceptedUpload], at: Progress
) -> str | None:
    """Say whether G or theta isn't finite, and after whose updates; None if both are."""
    who = ", ".join(upload.row.node for upload in cohort)
    for name, values in (("G", aggregate), ("theta", moved)):
        if not finite(values):
            return f"{name} is not finite after the cohort {who} ({at})"
    return None
