"""Computations: what a Compute effect requests, and the results.

Requests are pure: the result depends only on the fields below and on the condition. So a lost
result can be computed again, ahead of time, or in another process, with the same bits.
"""

from dataclasses import dataclass, field, replace
from math import nan
from typing import Any, Literal

from flame.core.progress import Progress
from flame.core.tensor import Tensor
from flame.core.work_plan import Effort, Plan

Scored = Literal["personal", "shared"]
"""Which model is scored: the client's own, or the shared one."""


@dataclass
class Work:
    """The work of one client.

    seed: source of all randomness.
    given: what the client was sent: `theta` (p,), and what the method sends with it.
    kept: the client's memory; empty for most methods.
    """

    node: str
    version: int
    bin: int
    seed: int
    given: dict[str, Tensor]
    kept: dict[str, Tensor] = field(default_factory=dict)
    kind: Literal["work"] = "work"


@dataclass(kw_only=True)
class PlannedWork(Work):
    """Work whose assignment has a plan. stamp: when it was assigned.

    Journals have a hash of each request, so these fields can't be added to `Work` itself.
    """

    plan: Plan
    stamp: int


@dataclass
class Worked:
    """The result of a client's work.

    sent: the upload, as it is sent.
    samples: number of samples it stands for; 0, with a loss of NaN, if `_model` has diverged.
    loss: mean training loss.
    utility: Oort's U.
    norm: of the pseudo-gradient.
    passes, steps, probes: the cost of the work.
    kept: the client's new memory.
    accuracy: training accuracy; None unless the selector needs it.
    held_out: score of the client's model on samples that it keeps aside; None if it keeps none.
    scored: which model that is.
    metrics: the method's own numbers; None if it has none.
    timed_steps: the steps that its modelled time stands for, if `steps` contradicts them.
    sent_sparse: whether a tensor of the upload was sparse before it was packed.
    held_out_samples: the number of samples behind `held_out`, with `eval.per_client`.
    validation: score of a personal model on the client's validation samples.
    effort: what a user's loop did; None if that is one pass over each of its batches.
    coded_bytes: as in the `Payload` of its upload.
    _model: the personal model. orjson skips a name with an underscore, so journals don't have it.
    """

    sent: dict[str, Tensor]
    samples: int
    loss: float
    utility: float
    norm: float
    passes: int = 1
    steps: int = 1
    probes: int = 0
    kept: dict[str, Tensor] = field(default_factory=dict)
    accuracy: float | None = None
    held_out: float | None = None
    scored: Scored | None = None
    metrics: dict[str, float | None] | None = None
    kind: Literal["worked"] = "worked"
    timed_steps: float | None = None
    sent_sparse: bool = False
    held_out_samples: int | None = None
    validation: float | None = None
    effort: Effort | None = None
    _model: dict[str, Tensor] | None = field(default=None, compare=False)
    coded_bytes: int | None = None


@dataclass
class Evaluate:
    """Request the loss and scores of a model on the evaluation rows."""

    version: int
    weights: dict[str, Tensor]
    kind: Literal["evaluate"] = "evaluate"


@dataclass(kw_only=True)
class EvaluateServer(Evaluate):
    """Also request the scores of an algorithm's `evaluate`, given the state of its server."""

    state: dict[str, Tensor]
    stamp: int


@dataclass
class Evaluated:
    """The result of an evaluation on `samples` rows.

    score: the task's main metric; higher is better.
    metrics: others, by name; None if undefined.
    client_scores: of each client on its own test set, with `eval.per_client`.
    """

    loss: float
    score: float
    samples: int
    metrics: dict[str, float | None] = field(default_factory=dict)
    kind: Literal["evaluated"] = "evaluated"
    client_scores: list[float | None] | None = None


NAN_OUTPUTS = "nan_outputs"
"""The metric that marks an evaluation in which the model's outputs were NaN."""


def without_scores(evaluated: Evaluated) -> Evaluated:
    """Return what is left of an evaluation of NaN outputs, in which argmax still finds a class."""
    metrics = dict.fromkeys(evaluated.metrics) | {NAN_OUTPUTS: 1.0}
    return Evaluated(nan, nan, evaluated.samples, metrics)


@dataclass
class Ask:
    """Request the losses of clients at one model, for a selector.

    given: what each client would be sent, including `theta` (p,).
    rows: number of samples per client, drawn with `seed`; None for all.
    """

    nodes: list[str]
    given: dict[str, Tensor]
    seed: int
    rows: int | None = None
    kind: Literal["ask"] = "ask"


@dataclass(kw_only=True)
class AskArrived(Ask):
    """Request the losses on the samples that have arrived. samples: their number, by client."""

    samples: dict[str, int]


@dataclass
class ClientLoss:
    """The loss of one client. loss: mean; utility: Oort's U, for as many samples as its
    usual assignment trains on.
    """

    node: str
    loss: float
    utility: float


@dataclass
class Asked:
    """The losses of the clients that were asked."""

    losses: list[ClientLoss]
    kind: Literal["asked"] = "asked"


@dataclass
class Replied:
    """One accepted update of an algorithm.

    client: number of its client.
    rate: its discount for staleness.
    given, sent: the message and the reply, as they travelled.
    """

    client: int
    version: int
    samples: int
    staleness: float
    rate: float
    loss: float
    given: dict[str, Tensor]
    sent: dict[str, Tensor]
    # Journals have a hash of each request, which leaves out the names that begin like these.
    _duration_ns: int = 0
    _steps: int = 0


@dataclass
class Combine:
    """Request the server's step of an algorithm; without replies, its start.

    progress: before the commit.
    seed: for the noise of the aggregation rule.
    given, state: the server's weights, and its other tensors.
    """

    progress: Progress
    stamp: int
    seed: int
    given: dict[str, Tensor]
    state: dict[str, Tensor]
    replies: list[Replied]
    kind: Literal["combine"] = "combine"

    @property
    def function(self) -> str:
        """The name of the algorithm's function that it runs."""
        return "combine" if self.replies else "start"

    @property
    def is_round(self) -> bool:
        return bool(self.replies)


@dataclass(frozen=True)
class Call:
    """What a scheduler has asked for with `server.call`."""

    function: str
    arguments: tuple[Any, ...]
    is_round: bool
    waits: bool


@dataclass(kw_only=True)
class CalledCombine(Combine):
    """Run the function of a `server.call` as if it were `combine`. It may have no replies."""

    call: Call

    @property
    def function(self) -> str:
        return self.call.function

    @property
    def is_round(self) -> bool:
        return self.call.is_round


ServerLog = dict[str, tuple[float | None, int, int]]
"""For each column of `flame.log`: the sum of its values, or None if that isn't finite, their
number, and how many weren't zero.
"""


@dataclass
class CombineResult:
    """The server after its step.

    charged_ns, charged_bytes: what the algorithm has declared for the step.
    used: the settings that have had an effect on it: `aggregate`, `rate`; and `server_opt` if a
        call has read the weights, which that has moved.
    ignores_rates: as `RateWatch.finding`; False also if the algorithm has applied them itself.
    """

    weights: dict[str, Tensor]
    state: dict[str, Tensor]
    charged_ns: int
    charged_bytes: int
    used: list[str]
    kind: Literal["combined"] = "combined"
    server_log: ServerLog | None = None
    ignores_rates: bool | None = None


Request = Work | Evaluate | Ask | Combine
Result = Worked | Evaluated | Asked | CombineResult


def weights_of(task: Request) -> dict[str, Tensor]:
    """Return the tensors that tasks of one model version share, and that need travel only once."""
    return task.weights if isinstance(task, Evaluate) else task.given


def with_weights(task: Request, weights: Any) -> Request:
    if isinstance(task, Evaluate):
        return replace(task, weights=weights)
    return replace(task, given=weights)
