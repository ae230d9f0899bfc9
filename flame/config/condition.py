"""The condition: everything that determines what a run computes.

How the run is carried out (broker, workers, cache, telemetry level) is in
`flame.config.world.World`. Unknown keys are errors. Defaults of some fields depend on the method.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, partial
from inspect import Parameter, Signature
from itertools import pairwise
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self, Unpack

from pydantic import (
    Field,
    NonNegativeFloat,
    NonNegativeInt,
    PositiveFloat,
    PositiveInt,
    ValidationInfo,
    field_validator,
    model_validator,
)

from flame.config import rounds
from flame.config.baselines import UNNAMED, AlgorithmWarning, method_by_name, with_baseline
from flame.config.changes import Change, conditions_by_cycle
from flame.config.checks.privacy import leak
from flame.config.checks.ranges import ANY_NUMBERS, range_misfit
from flame.config.errors import explaining
from flame.config.fleet.delays import ONE_SECOND, SOURCES, Delays
from flame.config.fleet.faults import Faults
from flame.config.fleet.offline import OfflineWork
from flame.config.fleet.speed import SpeedVariation
from flame.config.fleet.streaming import Streaming
from flame.config.fleet.system_model import SystemModelChoice
from flame.config.fleet.wan import Wan
from flame.config.layers import OF_FILE
from flame.config.stops import StopRules
from flame.config.wording.naming import algorithm_name
from flame.core.limits import MAX_TRAINERS
from flame.core.population import Names
from flame.core.time import seconds
from flame.errors import ConfigError, plain_values, without_flags
from flame.hardware.fleet import Hardware
from flame.methods import Algorithm, Flower, ForwardGradient, MethodChoice, Spec
from flame.methods.baselines.personal import Personal
from flame.methods.compression import Full, Int8, TopK, UpRule
from flame.methods.forward_gradient.replay import Replay
from flame.methods.uploads import ANY_MODEL
from flame.migrations.condition import AcceptsOldSettings
from flame.migrations.settings import stored_condition
from flame.policies.aggregate import Aggregate, Mean
from flame.policies.commit import Commit, Variance
from flame.policies.partition import Partition, Uniform
from flame.policies.payload import AlwaysFull, Delta, DownRule, OncePerVersion, Terms, WireDtype
from flame.policies.plugins import UNLOADED, outside, slot
from flame.policies.policy import Frozen
from flame.policies.rate import CohortRate, Constant, Rate
from flame.policies.select import All, Asks, CohortRule, Random, Select, WithReplacement
from flame.policies.server_opt import ServerOpt, Sgd
from flame.policies.sizes import DynamicSizes, Sizes, Static
from flame.policies.staleness import Accept, Staleness, Unit
from flame.policies.traits import DpSafe
from flame.policies.usual_names import STORED_NAMES, as_stored, concurrency_note
from flame.system.warning import warn_user
from flame.tasks import TaskChoice
from flame.tasks.surrogate import Surrogate
from flame.tasks.toy import Toy
from flame.vectors import Layout

if TYPE_CHECKING:
    from flame.config.condition_arguments import ConditionArguments


class Availability(Frozen):
    """When trainers are available (docs/devices.md#availability). By default always.

    trace: a generator, or `file`.
    eval_only: whether a device that is fit only for evaluation counts as `offline` or `online`. The
        second suits methods without a backward pass.
    time_scale: divides all times, also `abandon_s` and `notice_s`.
    abandon_s: seconds after which a slot is given up; None for never. Its update may still be taken
        later.
    notice_s: seconds after which a server with `awareness: notified` learns of a change. It knows
        who is online at the start, and notices cost no bytes.
    offline_work: a trainer that goes offline during its work may `continue` it, `pause` it, or
        `lose` it and begin again when it is back. If no session is long enough for that, it gets no
        more work. `dropouts: drop` loses paused work too.
    path: the file of traces, for `trace: file`.
    reuse: whether clients may share the traces of a file that has too few.
    key: the trace to read from a file: `2st` (the default), `3st_50` or `3st_75` for phones, or the
        name of one of the original's synthetic traces.
    skip_s: the seconds to leave out at the start of a file. By default that is 300 in a JSON file
        of phones, and otherwise 0.
    """

    trace: Literal[
        "syn_0", "syn_10", "syn_20", "syn_50", "phone_2st", "phone_3st_50", "phone_3st_75", "file"
    ] = "syn_0"
    path: str | None = None
    key: str | None = None
    skip_s: NonNegativeFloat | None = None
    reuse: bool = False
    time_scale: PositiveFloat = 1.0
    abandon_s: PositiveFloat | None = None
    offline_work: OfflineWork = "continue"
    notice_s: NonNegativeFloat = 0.0
    eval_only: Literal["offline", "online"] = "offline"

    @model_validator(mode="after")
    def _check_all(self) -> Self:
        if self.trace == "file" and self.path is None:
            raise ValueError("`trace: file` needs `path`; set it, such as `path: traces.json`")
        odd = next((name for name in OF_FILE if getattr(self, name) not in (None, False)), None)
        if self.trace != "file" and odd is not None:
            raise ValueError(
                f"`{odd}` has no effect with `trace: {self.trace}`; give `trace: file`, or leave"
                f" `{odd}` out"
            )
        return self

    @property
    def abandon_ns(self) -> int | None:
        """Stamp time after which a slot is given up, in ns; None for never."""
        return None if self.abandon_s is None else seconds(self.abandon_s / self.time_scale)


class Evaluation(Frozen):
    """How the model is evaluated.

    blocks: whether new assignments wait for the evaluation.
    held_out: fraction of its samples that each trainer keeps aside, to score the model that it
        uses. A personal model is scored after each assignment of its trainer.
    held_out_after: a shared model is scored for all trainers after each `evaluation`, or by each
        trainer after its `assignment`, as it was sent. Runs of earlier releases have `legacy`,
        which is `assignment`.
    per_client: record the score of each client on its test set, and the mean of the worst and of
        the best tenth (rounded up), the population variance, and the mean weighted by samples.
    validation: fraction of its samples that each trainer keeps aside as validation data. They
        replace those of the task's `validation`. Personal models give `personal_validation`.
    train_set: also evaluate the model on the training samples of all trainers, without `augment`.
        Each counts once, even if its trainer never trained or `streaming` hasn't brought it yet.
    initial: also evaluate the model before the first round. That takes no virtual time, and no
        stop rule looks at it. For a `flame.Algorithm`, it is the model that `start` leaves.
    final: also score the last model, on all test rows. That takes no virtual time, and no stop
        rule looks at it. With `rows`, only the final values of tables have it, and no curve.
    batch_size: samples that a torch model evaluates at a time; None to choose by their size.
    measuring: stored runs have `legacy`. It evaluates in larger batches and client by client,
        ignores the task's `validation`, and counts each `client.log(loss=...)` as a step. It
        scores FedBN with the shared weights as sent, and drops the metrics of Flower clients.
    rows: the size of a fixed subset of the test set; None for all of it.
    every: the rounds (commits) between two evaluations; 0 for never.
    seconds: the simulated duration of an evaluation.
    """

    rows: DpSafe[PositiveInt | None] = None
    every: DpSafe[NonNegativeInt] = 1
    seconds: DpSafe[NonNegativeFloat] = 0.0
    blocks: DpSafe[bool] = False
    held_out: DpSafe[Annotated[float, Field(ge=0, lt=1)]] = 0.0
    held_out_after: DpSafe[Literal["evaluation", "assignment", "legacy"]] = "evaluation"
    batch_size: DpSafe[PositiveInt | None] = None
    per_client: DpSafe[bool] = False
    validation: DpSafe[Annotated[float, Field(ge=0, lt=1)]] = 0.0
    train_set: DpSafe[bool] = False
    initial: DpSafe[bool] = False
    measuring: DpSafe[Literal["current", "legacy"]] = "current"
    final: DpSafe[bool] = False

    @model_validator(mode="after")
    def _check_shares(self) -> Self:
        if self.held_out + self.validation >= 1:
            raise ValueError(
                f"`held_out: {self.held_out}` and `validation: {self.validation}` leave nothing to"
                " train on; lower them"
            )
        return self


class Population(Frozen):
    """When trainers join and leave, in seconds of stamp time, by name. The others are there all the
    time.

    joins: the second at which a client joins, by its name, such as `{t3: 60}`.
    leaves: the second at which a client leaves for good, by its name.
    """

    joins: dict[str, PositiveFloat] = {}
    leaves: dict[str, PositiveFloat] = {}


class Limits(Frozen):
    """Time limits and the like (docs/experiments.md#interrupted-runs).

    ready_wait_s: longest wait for all trainers at the start, and for a restarted worker.
    min_trainers: start with so many if the others aren't there after `ready_wait_s`; None for all.
    heartbeat_s: time between two heartbeats.
    grace_s: time without a packet after which a worker is silent.
    resend_s: time after which a worker is asked about an unconfirmed assignment; it doubles up to
        three times.
    respawns: how often a worker, the broker or the aggregator is started again.
    session_expiry_s: how long a run's own broker keeps messages for a client that is away.
    max_rejects: updates without a close after which the run is STARVED; None for 10 C.
    chunk_bytes: largest part in which a message is sent. MQTT packets have at most 256 MiB.
    compute_s: longest wall time for the work of one trainer.
    """

    ready_wait_s: DpSafe[PositiveFloat] = 120.0
    min_trainers: DpSafe[PositiveInt | None] = None
    heartbeat_s: DpSafe[PositiveFloat] = 2.0
    grace_s: DpSafe[PositiveFloat] = 15.0
    compute_s: DpSafe[PositiveFloat] = 3600.0
    resend_s: DpSafe[PositiveFloat] = 5.0
    respawns: DpSafe[NonNegativeInt] = 3
    max_rejects: DpSafe[PositiveInt | None] = None
    chunk_bytes: DpSafe[Annotated[PositiveInt, Field(lt=1 << 28)]] = 2 << 20
    session_expiry_s: DpSafe[PositiveInt] = 3600


class Payloads(Frozen):
    """What is sent, and how.

    down: what a trainer is sent with an assignment.
    up: how updates are compressed.
    wire_dtype: precision of vectors in both directions. The server's own weights aren't rounded,
        nor are slopes, the updates of `fedasync` and `feddyn`, or SCAFFOLD's change of control.
    """

    down: Annotated[
        AlwaysFull | Delta | OncePerVersion | Replay,
        *slot("payload rule", DownRule, "flame.policies.payload.DownRule"),
    ] = AlwaysFull()
    up: DpSafe[
        Annotated[
            Full | Int8 | TopK,
            *slot("upload rule", UpRule, "flame.methods.compression.UpRule"),
        ]
    ] = Full()
    wire_dtype: DpSafe[WireDtype] = "f32"


def _method_default(field: str, otherwise: Any) -> Callable[[dict[str, Any]], Any]:
    """Return a default factory that reads the default from the condition's method."""

    def default(data: dict[str, Any]) -> Any:
        return getattr(data.get("method"), "defaults", {}).get(field, otherwise)

    return default


def _default_goal(data: dict[str, Any]) -> Any:
    return _method_default("goal", min(10, data.get("trainers", 10)))(data)


def _default_delays(data: dict[str, Any]) -> Any:
    """With `hardware` they have no effect, and mustn't make baselines differ."""
    return ONE_SECOND if data.get("hardware") else _method_default("delays", ONE_SECOND)(data)


def _default_select(data: dict[str, Any]) -> Any:
    """Draw at random unless all trainers always have a slot: `all` would take the same ones."""
    has_slots_for_all = data.get("trainers", 0) <= data.get("concurrency", 0)
    is_static = isinstance(data.get("sizes"), Static)
    return _method_default("select", All() if has_slots_for_all and is_static else Random())(data)


class Condition(AcceptsOldSettings):
    """All settings that decide the result of a run.

    This one is FedAvg on your own task:

        flame.Condition(
            task=MyTask(),  # your model and data: a `flame.Task`
            baseline="fedavg",  # a built-in algorithm; or `method=` your `flame.Algorithm`
            method={"lr": 0.1, "epochs": 1},  # the clients' training
            clients=100,
            clients_per_round=10,
            partition={"type": "dirichlet", "alpha": 0.5},  # how the data are split
            hardware="phones",  # the clients' devices
            stop={"rounds": 50},
            seed=1,
        )

    Most runs need no other setting.

    task: the model and the data: your `flame.Task`, or a built-in task.
    baseline: a built-in [algorithm](../algorithms.md), such as `fedavg`. It gives its settings
        unless you set them. Any other name only labels the run; without one, the run is named after
        its method.
    method: what a client computes: a method's name, your `flame.Algorithm`, or options for the
        baseline's method, such as `{"lr": 0.1, "epochs": 2}`.
    clients: the number of clients, N.
    clients_per_round: the clients that train in a round. It sets both `buffer_size` and
        `concurrency`, but a `concurrency` beside it wins. In a baseline, a column or a filter it
        means `buffer_size` alone.
    buffer_size: the updates that the server collects for a round, K. Give it together with
        `concurrency` to an asynchronous algorithm such as FedBuff. Fewer than ten clients all count
        by default.
    concurrency: the clients that train at the same time, C.
    partition: how the training data are split among the clients; by default IID.
    network: the latency and bandwidth of the clients' links. By default, transfers take no time.
    stop: when the run ends, such as `{"rounds": 50}`.
    eval: how often the model is evaluated, and on which samples.
    seed: the source of all randomness: initial weights, partition, selection and training.
    start_from: the initial weights: safetensors (`flame export model`), a `state_dict` from
        `torch.save`, or the folder or file of an adapter of peft. None for the task's own.
    changes: policies that change during the run.
    kernels: faster products with frozen weights on the CPU, where a trial finds them right and
        faster. `float32` changes the last digits, `int16` the fourth, and `bfloat16` the third.
        `fused` computes small convolutions with their pooling instead, and changes the last digits.
    local_step: all methods train a torch module with the `same` step. `by_hook` repeats earlier
        releases, whose runs have `legacy`: a subclass's hooks trained in float32, and with any
        correction of the gradient, unused parameters decayed.
    merging: `unchecked` lets a `merge` of your own widen the model's dtype, or replace it by memory
        named `theta`, and doesn't call `beside` before the first round. Stored runs have `legacy`.
    inference: what a `flame.Task` doesn't declare is `verified` against its loss. `by_shape`
        guesses as earlier releases did, whose runs have `legacy`, and sends no frozen parameters.
    last_layer: FedRep's default head is the layer that the model has `applied` last. Earlier
        releases took the one that is `listed` last, and their runs have `legacy`.
    tf32: `on` lets a GPU of NVIDIA round the inputs of convolutions and RNNs to 10 bits, which is
        faster. Stored runs on a GPU have `legacy`, which does that too.
    replay_steps: repeat the training steps of a small model from a recording of torch's kernels,
        which is faster. With `false`, the model's own code runs in every step.
    frozen_weights: those in an algorithm's message or `server.state` are `loaded` into the model.
        Earlier releases `ignored` them. Their runs have `legacy`, and store a state in one piece.
    accounting: `legacy` counts costs as releases up to 0.10 did, and their runs have it
        (docs/upgrading.md). Work and passes then count when a job ends, an engagement ends with
        its slot, a client that a scheduler holds waits for free, one that is offline or gone pays
        for waiting, and all jobs of a client in one round have the same `speed_variation`.
    forward_mode: runs stored up to release 0.9 have `legacy` where a device was charged for all
        perturbations in one pass, although no `chunk` was given.
    departures: runs stored up to release 0.10 have `legacy` where a synchronous round may have
        starved because trainers were gone for good. Today it closes with those who are left.
    participation: runs stored up to release 0.8 have `legacy` where they may have had another
        utility of Oort, forecast of REFL, dropout or end of a trace file.
    loop: whether free slots are filled when a cycle opens (`sync`), or at once (`async`).
    refill: when a slot of an asynchronous loop is free again: when the cycle of its update closes
        (`at_close`), or as soon as the update has come (`at_arrival`), so that C always train.
        `at_arrival_distinct` does that too, but the trainer waits for the close, so that the
        updates of a cycle come from distinct trainers.
    over_select: a synchronous round asks so many times K trainers, rounded up, and closes with the
        first K. A `concurrency` above K says directly how many are asked, and wins.
    deadline_s: a synchronous round closes at the latest so long after its first assignment, with
        the updates that have come.
    stragglers: those still at work when a synchronous round closes. `drop`: their work is
        cancelled; the default with `over_select` or `deadline_s`. `carry`: they hold no slot, and
        their updates are added to the K of a later round. `keep`: they hold their slots, and count
        towards a later K.
    dropouts: a trainer that is late because it was away. `wait` for its update, or `drop` it.
        `free` gives its slot to another trainer as soon as the server knows of the absence
        (`awareness`). Its update may still count when it is back. With `drop`, a trainer that
        leaves during its upload is a dropout too. Otherwise an upload that has begun arrives.
    selectors: `simplified` makes Oort blind to transfers and to the sizes of unexplored trainers.
        Asking for losses then costs only time, and those chosen download the model again. `legacy`
        is the same, for stored runs.
    buffers: the uploaded buffers of the model are merged `by_method`, or by their `mean`, as in
        earlier releases, whose runs have `legacy`. These differ for `fedasync`.
    hardware: the clients' devices (docs/devices.md): names such as `phones`, or files, which they
        get in turn or by shares. The time of their work then follows from the model, in place of
        `delays`.
    count_work: count FLOPs and memory, as `hardware` does, but leave the time to `delays`.
    record_norms: record `step_norm` and `model_norm` for each commit. Runs of forward gradients
        always do, and so do those with `stop.norm_growth`.
    awareness: whether the selector knows who is available: at once (`oracular`), or after
        `availability.notice_s` (`notified`).
    select: how clients are selected.
    sizes: whether K and C adapt during the run.
    staleness: which updates are too old to be accepted.
    staleness_unit: what staleness counts: the new models since the client got its own (`version`),
        the closed cycles (`cycle`), or simulated seconds (`stamp`).
    rate: the weight of an update, such as a discount for its staleness. It is no learning rate.
    commit: the rules by which the server makes a new model; the first that matches counts.
    aggregate: how the updates are combined: by their mean, a robust rule, or with differential
        privacy.
    server_opt: the server's optimizer, with its learning rate.
    payload: what is sent to the clients, and how their updates are compressed.
    delays: the seconds that each client needs for a unit of work, if there is no `hardware`.
    speed_variation: lets the speed of each client vary from job to job.
    system_model: your own model of the time, links and power of each job, a `flame.SystemModel`.
    availability: when clients are online; by default always.
    population: the clients that join or leave during the run.
    streaming: lets the samples of each client arrive over time.
    faults: lost, doubled or late messages, and crashes.
    threads: the threads of torch in each process, for one large model. Their number changes the
        last bits.
    commit_order: whether updates count in the order of their simulated times (`stamp`), so that a
        real run equals its simulation, or in that of their `arrival`.
    pacing: `absolute` goes with `commit_order: stamp`, and `relative` with `arrival`.
    limits: timeouts and retries, mostly of real runs.
    trainers: another name of `clients`, under which it is stored.
    goal: another name of `buffer_size`, under which it is stored.
    wan: another name of `network`, under which it is stored.
    timing: stored runs have `legacy` if their release may have modelled a wrong time.
    """

    baseline: DpSafe[str] = UNNAMED
    seed: DpSafe[Annotated[int, Field(ge=0, lt=1 << 63)]] = 1

    task: DpSafe[TaskChoice] = Toy()
    start_from: DpSafe[str | None] = None
    partition: DpSafe[Partition] = Uniform()
    trainers: DpSafe[PositiveInt] = 10
    method: DpSafe[MethodChoice] = ForwardGradient()
    goal: DpSafe[PositiveInt] = Field(default_factory=_default_goal)
    loop: DpSafe[Literal["sync", "async"]] = Field(default_factory=_method_default("loop", "sync"))
    over_select: DpSafe[rounds.OverSelect] = 1.0
    concurrency: DpSafe[PositiveInt] = Field(default_factory=rounds.default_concurrency)
    sizes: DynamicSizes = Static()
    hardware: DpSafe[Hardware | None] = None
    delays: DpSafe[Delays] = Field(default_factory=_default_delays, validate_default=True)
    speed_variation: DpSafe[SpeedVariation | None] = None
    system_model: DpSafe[SystemModelChoice | None] = None
    count_work: DpSafe[bool] = False
    record_norms: DpSafe[bool] = False
    wan: DpSafe[Wan] = Wan()
    faults: DpSafe[Faults] = Faults()
    streaming: DpSafe[Streaming | None] = None
    population: DpSafe[Population] = Population()
    availability: DpSafe[Availability] = Availability()
    awareness: DpSafe[Literal["none", "oracular", "notified"]] = "none"

    refill: DpSafe[rounds.Refill] = Field(default_factory=rounds.default_refill)
    deadline_s: DpSafe[rounds.Deadline | None] = None
    stragglers: DpSafe[rounds.Stragglers] = Field(default_factory=rounds.default_stragglers)
    dropouts: DpSafe[rounds.Dropouts] = "wait"
    select: Select = Field(default_factory=_default_select)
    selectors: DpSafe[Literal["published", "simplified", "legacy"]] = "published"
    staleness: DpSafe[Staleness] = Accept()
    staleness_unit: DpSafe[Unit] = "version"
    rate: Rate = Field(default_factory=_method_default("rate", Constant()))
    commit: tuple[Commit, ...] = Field(
        default_factory=_method_default("commit", (Variance(threshold=0.1),))
    )
    payload: Payloads = Payloads()
    aggregate: Aggregate = Mean()
    server_opt: DpSafe[ServerOpt] = Field(
        default_factory=_method_default("server_opt", Sgd(lr=0.01))
    )

    commit_order: DpSafe[Literal["stamp", "arrival"]] = "stamp"
    pacing: DpSafe[Literal["absolute", "relative"]] = "absolute"
    eval: Evaluation = Evaluation()
    stop: StopRules
    changes: DpSafe[tuple[Change, ...]] = ()
    threads: DpSafe[Annotated[int, Field(ge=1, le=1024)]] = 1
    kernels: DpSafe[Literal["plain", "float32", "bfloat16", "int16", "fused"]] = "plain"
    buffers: DpSafe[Literal["by_method", "mean", "legacy"]] = "by_method"
    local_step: DpSafe[Literal["same", "by_hook", "legacy"]] = "same"
    merging: DpSafe[Literal["checked", "unchecked", "legacy"]] = "checked"
    inference: DpSafe[Literal["verified", "by_shape", "legacy"]] = "verified"
    last_layer: DpSafe[Literal["applied", "listed", "legacy"]] = "applied"
    tf32: DpSafe[Literal["off", "on", "legacy"]] = "off"
    replay_steps: DpSafe[bool] = True
    frozen_weights: DpSafe[Literal["loaded", "ignored", "legacy"]] = "loaded"
    timing: DpSafe[Literal["corrected", "legacy"]] = "corrected"
    departures: DpSafe[Literal["corrected", "legacy"]] = "corrected"
    participation: DpSafe[Literal["corrected", "legacy"]] = "corrected"
    forward_mode: DpSafe[Literal["corrected", "legacy"]] = "corrected"
    accounting: DpSafe[Literal["corrected", "legacy"]] = "corrected"
    limits: Limits = Limits()

    if TYPE_CHECKING:

        def __init__(self, **fields: Unpack[ConditionArguments]) -> None: ...

    else:

        def __init__(self, **fields: Any) -> None:
            """Raises ConfigError for what can't be a condition."""
            fields = with_baseline(as_stored(plain_values(fields)))
            with without_flags(), explaining(type(self), fields):
                super().__init__(**fields)
            if note := concurrency_note(fields, self.loop):
                warn_user(note, AlgorithmWarning)

        __init__.__pydantic_base_init__ = (
            True  # `model_validate` doesn't call this, and raises ValidationError
        )

    @field_validator("method", mode="before")
    @classmethod
    def _name_method(cls, value: Any) -> Any:
        return method_by_name(value)

    @field_validator("delays", mode="before")
    @classmethod
    def _allow_factor_alone(cls, value: Any, info: ValidationInfo) -> Any:
        """With `hardware`, delays need no source."""
        if not isinstance(value, Mapping):
            return value
        if info.data.get("hardware") and not value.keys() & SOURCES:
            return {**ONE_SECOND, **value}
        # After a validator, strict validation no longer takes a JSON list for a tuple.
        values = value.get("values")
        return {**value, "values": tuple(values)} if isinstance(values, list) else value

    @field_validator("task", "partition", "select", "rate", "server_opt", mode="before")
    @classmethod
    def _complete_default(cls, value: Any, info: ValidationInfo) -> Any:
        """Settings without a `type` change the default policy, as they do in a run-set."""
        if not isinstance(value, Mapping) or "type" in value:
            return value
        field = cls.model_fields[str(info.field_name)]
        if field.default_factory and "method" not in info.data:  # it follows an invalid method
            return value
        default = field.get_default(call_default_factory=True, validated_data=info.data)
        return {**default.model_dump(), **value}

    @model_validator(mode="after")
    def _check_all(self, info: ValidationInfo) -> Self:
        if info.context == UNLOADED:
            return self
        k, c, n = self.goal, self.concurrency, self.trainers
        if n > MAX_TRAINERS:
            raise ValueError(f"`trainers` is {n:,}, and the limit is {MAX_TRAINERS:,}; use fewer")
        if info.context != ANY_NUMBERS and (misfit := range_misfit(self)) is not None:
            raise ValueError(misfit)
        if k > c and not rounds.goal_may_exceed_slots(self):
            raise ValueError(
                f"a round needs {k} updates (`clients_per_round`, `buffer_size` or `goal`), but"
                f" `concurrency` is {c}, so it could never close; lower the first to {c}"
                f" (`--agg-goal {c}`), or raise the second to {k} (`--concurrency {k}`)"
            )
        if k > n:
            raise ValueError(
                f"a round needs {k} updates (`clients_per_round`, `buffer_size` or `goal`), but"
                f" `clients` (or `trainers`) is {n}, so it could never close; lower the first to"
                f" {n} (`--agg-goal {n}`), or raise the second to {k} (`--trainers {k}`)"
            )
        if not k <= (least := self.limits.min_trainers or n) <= n:
            raise ValueError(
                f"`limits.min_trainers` = {least} isn't between K = {k} and N = {n}; use {k}"
            )
        if (self.commit_order == "arrival") != (self.pacing == "relative"):
            raise ValueError(
                f"`commit_order: {self.commit_order}` can't be combined with `pacing:"
                f" {self.pacing}`; use `stamp` with `absolute` (exact tier), or `arrival` with"
                " `relative` (fidelity tier)"
            )
        if not self.commit:
            raise ValueError(
                "`commit` is an empty list: no cycle would ever commit; give one, such as `commit:"
                " [agg_goal]`"
            )
        behind = next(
            (later.type for rule, later in pairwise(self.commit) if rule.type == "agg_goal"), None
        )
        if behind is not None:
            raise ValueError(
                f"`commit` has `{behind}` after `agg_goal`, which commits at every close; remove"
                " one of the two"
            )
        if self.commit_order == "arrival" and self.eval.blocks:
            raise ValueError(
                "`eval.blocks` delays assignments in stamp time, but in arrival order stamps are"
                " measured; set `eval.blocks: false`"
            )
        self._check_parts()
        largest = max(sizes.goal for sizes in self.possible_sizes)
        if self.limits.max_rejects is not None and self.limits.max_rejects < largest:
            raise ValueError(
                f"`limits.max_rejects` is {self.limits.max_rejects}, but a cycle takes K ="
                f" {largest} updates to close; use at least {largest}"
            )
        if isinstance(self.select, CohortRule):
            self._check_cohorts(self.select)
        self._check_aggregation()
        self._check_question()
        self._check_payload()
        self._check_changes(info)
        self._check_population()
        return self

    def _check_changes(self, info: ValidationInfo) -> None:
        for cycle, changed in self.phases.items():
            if cycle and info.context != ANY_NUMBERS and (misfit := range_misfit(changed)):
                raise ValueError(f"the change at cycle {cycle} is invalid: {misfit}")

    def _check_parts(self) -> None:
        misfit = (
            self.sizes.misfit(self.start, self.trainers)
            or self.faults.misfit(self.nodes)
            or rounds.scheduler_misfit(self)
            or rounds.deadline_misfit(self)
            or rounds.dropouts_misfit(self)
            or rounds.pooling_misfit(self)
            or self.delays.misfit(self.method, self.task)
            or (self.stop.error_misfit() if self.lower_is_better else None)
        )
        if misfit is not None:
            raise ValueError(misfit)

    def _check_aggregation(self) -> None:
        goals = [sizes.goal for sizes in self.possible_sizes]
        fewest = self.goal if isinstance(self.select, WithReplacement) else min(goals)
        misfit = self.aggregate.misfit(fewest) or leak(self)
        if misfit is not None:
            raise ValueError(misfit)
        if self.method.needs_mean and self.aggregate.type != "mean":
            raise ValueError(
                f"`aggregate: {self.aggregate.type}` uses only one vector of each update, but"
                f" `method: {self.method.type}` needs more of it; use `aggregate: mean`, or"
                " another method, such as `local_sgd`"
            )
        if isinstance(self.rate, CohortRate) and max(goals) == 1:
            raise ValueError(
                f"`rate: {self.rate.type}` compares the updates of a cycle, but with `goal: 1`"
                " there is only one; raise `goal`, or give `rate: fedbuff`"
            )

    def _check_question(self) -> None:
        if not isinstance(self.select, Asks) or not self.select.asks:
            return
        select = f"`select: {self.select.type}`"
        if isinstance(self.task, Surrogate):
            raise ValueError(
                f"{select} asks trainers for the losses of their samples, but `task: surrogate` has"
                " none; use `task: toy`"
            )
        if isinstance(self.method, Personal):
            raise ValueError(
                f"{select} needs losses of the server's model, but a part of that is never trained"
                f" by `method: {self.method.type}`; use a selector that needs reported losses"
                " only, such as `oort`"
            )

    def _check_payload(self) -> None:
        misfit = self.payload.down.misfit(self.terms(Layout((), ())), self.payload.wire_dtype)
        if misfit is not None:
            raise ValueError(misfit)
        if isinstance(self.payload.down, Replay) and self.aggregate.type != "mean":
            raise ValueError(
                f"`aggregate: {self.aggregate.type}` can't be combined with `payload.down: replay`,"
                " in which trainers compute the mean themselves; use `down: once_per_version`"
            )
        if self.streaming is not None and isinstance(self.method, Flower):
            raise ValueError(
                "`streaming` has no effect with `method: flower`, whose clients load their own"
                " data; remove it"
            )
        if isinstance(self.method, Algorithm):
            self._check_algorithm()
        # A user's `upload` may look at the true layout, so the learner checks that.
        if not self.has_users_method and (misfit := self._refused_compression(ANY_MODEL)):
            raise ValueError(misfit)
        if isinstance(self.task, Surrogate) and (
            self.method.remembers
            or self.method.upload(Layout(("theta",), ((1,),))).keys() != {"delta"}
        ):
            raise ValueError(
                f"`task: surrogate` sends only `delta`, but `method: {self.method.type}`"
                " sends or remembers more; use `task: toy`"
            )

    @property
    def clients(self) -> int:
        """The setting that is stored as `trainers`."""
        return self.trainers

    @property
    def clients_per_round(self) -> int:
        """The setting that is stored as `goal`."""
        return self.goal

    @property
    def buffer_size(self) -> int:
        """The setting that is stored as `goal`."""
        return self.goal

    @property
    def network(self) -> Wan:
        """The setting that is stored as `wan`."""
        return self.wan

    @property
    def name(self) -> str:
        """What tables and legends call the run: its `baseline`, or else its algorithm, such as
        `fedprox` or `fedavg+median`.
        """
        return algorithm_name(self) if self.baseline == UNNAMED else self.baseline

    @property
    def lower_is_better(self) -> bool | None:
        """What its algorithm, or else its task, declares of the score; None if neither does.

        A stored condition lacks their classes, so ask the run's records instead.
        """
        declared = (getattr(part, "lower_is_better", None) for part in (self.method, self.task))
        return next((each for each in declared if isinstance(each, bool)), None)

    @property
    def counts_work(self) -> bool:
        """Whether a run counts the operations and the memory of its clients."""
        return self.count_work or self.hardware is not None

    @property
    def records_norms(self) -> bool:
        """Whether each commit records the norms of its step and of the model."""
        is_asked = self.record_norms or self.stop.norm_growth is not None
        return is_asked or isinstance(self.method, ForwardGradient)

    @property
    def has_users_method(self) -> bool:
        """Whether the method's class is from outside flame."""
        return any(policy is self.method for policy in outside(self))

    def _check_algorithm(self) -> None:
        if self.payload.down.type != "always_full":
            raise ValueError(
                f"`payload.down: {self.payload.down.type}` has no effect with `method:"
                f" {self.method.type}`, since an algorithm's `send` decides what a client gets;"
                " set `payload: {down: always_full}`, and to compress downloads, define `send` and"
                " return a `flame.Message` with `coded_bytes`"
            )

    def check_compression(self, layout: Layout) -> None:
        """Raise ConfigError if `payload.up` can't compress the uploads for this model."""
        if (misfit := self._refused_compression(layout)) is not None:
            what, _, remedy = misfit.partition("; ")
            raise ConfigError(what, remedy)

    def _refused_compression(self, layout: Layout) -> str | None:
        """Releases have run any rule without error feedback, so that one only gets a warning."""
        return self.compression_misfit(layout) if self.payload.up.remembers else None

    def compression_misfit(self, layout: Layout) -> str | None:
        """Say why `payload.up` doesn't fit the uploads for this model; None if it does."""
        if self.payload.up == Full():
            return None
        sent, up = self.method.upload(layout).get("delta"), self.payload.up.type
        if isinstance(self.task, Surrogate):
            what = "`task: surrogate` answers with whole vectors"
        elif isinstance(self.method, Personal) or sent != Spec(layout.dtype, (layout.size,)):
            what = (
                f"`method: {self.method.type}` doesn't send a complete `delta` that may be rounded"
            )
        else:
            return None
        return f"{what}, so `payload.up: {up}` can't be used; give `up: full`"

    def _check_cohorts(self, select: CohortRule) -> None:
        kind = f"`select: {select.type}`"  # type: ignore[attr-defined]
        if self.loop != "sync" or self.sizes.type != "static":
            field = f"loop: {self.loop}" if self.loop != "sync" else f"sizes: {self.sizes.type}"
            raise ValueError(
                f"{kind} decides how many trainers take part in a cycle, but so does `{field}`; use"
                " `loop: sync` with `sizes: static`"
            )
        if isinstance(select, WithReplacement) and self.method.needs_mean and self.method.remembers:
            raise ValueError(
                f"{kind} counts an update twice, but the server of `method: {self.method.type}`"
                " follows each trainer's state, which changes once; use `select: random`"
            )
        expected = self.expected_uploads
        if expected < 1:
            raise ValueError(
                f"{kind} selects {expected:.2g} of {self.trainers} clients on average; raise"
                f" `select.rate` to at least 1/{self.trainers}"
            )

    def _check_population(self) -> None:
        joins, leaves = self.population.joins, self.population.leaves
        for node in sorted({*joins, *leaves}.difference(self.nodes if joins or leaves else ())):
            raise ValueError(
                f"`population` lists `{node}`, which isn't one of the {self.trainers} trainers; "
                f"use {self.nodes[0]} to {self.nodes[-1]}"
            )
        for node in sorted(joins.keys() & leaves.keys()):
            if leaves[node] <= joins[node]:
                raise ValueError(
                    f"`population` lets `{node}` leave at {leaves[node]:g} s and join at"
                    f" {joins[node]:g} s; let it join before it leaves"
                )

    @cached_property
    def nodes(self) -> Names:
        """Names of the trainers."""
        return Names(self.trainers)

    def terms(self, layout: Layout) -> Terms:
        """Return what payload rules need to know."""
        return Terms(self.method, self.server_opt, layout)

    @property
    def phases(self) -> dict[int, Self]:
        """The conditions that apply from a cycle on, by that cycle; the first is 0. They differ
        only in policies.
        """
        if not self.changes:
            return {0: self}
        if isinstance(self.payload.down, Replay) and any(
            "server_opt" in change.fields for change in self.changes
        ):
            raise ValueError(
                "a change of `server_opt` can't be combined with `payload.down: replay`, in which"
                " trainers repeat the server's steps themselves; use `down: once_per_version`"
            )
        make = partial(self.strict, context=ANY_NUMBERS)
        return {0: self} | conditions_by_cycle(self, self.changes, make)

    @property
    def external(self) -> list[str]:
        """Names of all classes from outside of flame, also of those in `changes`. Imports none."""
        later = conditions_by_cycle(self, self.changes, self.stored)
        return sorted({policy.type for each in (self, *later.values()) for policy in outside(each)})

    @classmethod
    def strict(cls, plain: Mapping[str, Any], context: Any = None) -> Self:
        """Create a condition from plain values without converting types: "10" isn't a number, and
        neither is NaN.

        Raises ValidationError.
        """
        return cls.model_validate_json(json.dumps(plain), strict=True, context=context)

    @classmethod
    def stored(cls, plain: Mapping[str, Any]) -> Self:
        """Read the condition of a finished run, also from older versions.

        Imports no external code.
        """
        return cls.model_validate(stored_condition(plain), context=UNLOADED)

    @property
    def notice_ns(self) -> int:
        """Stamp time after which the aggregator knows that a trainer has come or gone, in ns."""
        given = self.availability
        return seconds(given.notice_s / given.time_scale) if self.awareness == "notified" else 0

    @property
    def start(self) -> Sizes:
        """K and C of the first cycle."""
        return Sizes(self.goal, rounds.first_concurrency(self))

    @property
    def possible_sizes(self) -> Sequence[Sizes]:
        """All values that K and C can have."""
        if isinstance(self.select, WithReplacement):
            return [Sizes(size, size) for size in range(1, self.goal + 1)]
        if isinstance(self.select, CohortRule):
            return [Sizes(size, size) for size in range(1, self.trainers + 1)]
        return self.sizes.possible(self.start, self.trainers)

    @property
    def remembers(self) -> bool:
        """Whether trainers keep something between answers."""
        return self.method.remembers or self.payload.up.remembers

    @property
    def expected_uploads(self) -> float:
        """Average number of uploads per cycle."""
        select = self.select
        if isinstance(select, WithReplacement):
            return self.goal
        return select.expected(self.trainers) if isinstance(select, CohortRule) else self.goal

    @property
    def tier(self) -> str:
        """`exact` in stamp order, `fidelity` in arrival order."""
        return "exact" if self.commit_order == "stamp" else "fidelity"

    def max_rejects(self, slots: int) -> int:
        """Number of released updates without a closed cycle after which the run ends as starved.

        slots: C, or the number of assignments out, if that is larger.
        """
        return self.limits.max_rejects or 10 * slots


def _signature() -> Signature:
    """Name each setting for `help()` and notebooks. Defaults that aren't plain show as `...`."""
    parameters = [Parameter("self", Parameter.POSITIONAL_ONLY)]
    for name in (*STORED_NAMES, *Condition.model_fields):
        default = Condition.model_fields[STORED_NAMES.get(name, name)].default
        shown = default if isinstance(default, str | int | float | None) else ...
        parameters.append(Parameter(name, Parameter.KEYWORD_ONLY, default=shown))
    return Signature([*parameters, Parameter("fields", Parameter.VAR_KEYWORD)])


Condition.__init__.__signature__ = _signature()  # type: ignore[attr-defined]
