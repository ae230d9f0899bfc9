"""A testbed as `flame calibrate` fits it, or as a user writes it (docs/hosts.md#forecasts)."""

from collections.abc import Mapping
from typing import Annotated, Literal, Self

from pydantic import Field, field_validator, model_validator

from flame.config.condition import Condition
from flame.config.fleet.delays import PerPass, tokens_of
from flame.errors import ConfigError, Misfit
from flame.methods.cost import Cost
from flame.policies.policy import Frozen

Amount = Annotated[float, Field(ge=0, le=1e9, strict=True)]
Rate = Annotated[float, Field(ge=1e-6, le=1e9, strict=True)] | None
"""Mbit/s; None for no limit."""
Weight = Annotated[float, Field(ge=1e-3, le=1e3, strict=True)]
Count = Annotated[int, Field(gt=0, le=10**15)]
Size = Annotated[int | float, Field(gt=0, le=1e15)]
Span = tuple[Size, Size]
Unit = Literal["pass", "step"]


class Server(Frozen):
    """The server's host.

    down_mbit, up_mbit: its link, which all transfers share.
    down_unevenness, up_unevenness: standard deviation of the logarithm of a transfer's share.
    update_s: from the arrival of an update to the jobs that follow.
    commit_s: what a commit adds to that.
    upkeep_s: other work for each update, such as checkpoints, which delays only the next update.
    eval_s: one evaluation, beside all this.
    message_s: what each message takes in the broker and in flame, whatever its size and its line.
    """

    down_mbit: Rate = None
    up_mbit: Rate = None
    down_unevenness: Annotated[Amount, Field(le=2)] = 0.0
    up_unevenness: Annotated[Amount, Field(le=2)] = 0.0
    update_s: Amount = 0.0
    commit_s: Amount = 0.0
    upkeep_s: Amount = 0.0
    eval_s: Amount = 0.0
    message_s: Amount = 0.0


class Worker(Frozen):
    """A worker's host. Its clients take turns on its device and its link.

    unit_s: one unit of work.
    down_weight, up_weight: its share of the server's link, against those of the others.
    down_stall_s, up_stall_s: what its connection loses in a run, on average, when slow start first
        overshoots the line and packets are lost. It has no effect without `slow_start`.
    down_mbit, up_mbit: the bandwidth of its link in Mbit/s; None for no limit.
    delay_s: the latency of a message, one way.
    """

    unit_s: Amount
    down_mbit: Rate = None
    up_mbit: Rate = None
    delay_s: Amount = 0.0
    down_weight: Weight = 1.0
    up_weight: Weight = 1.0
    down_stall_s: Amount = 0.0
    up_stall_s: Amount = 0.0


class SlowStart(Frozen):
    """How TCP holds back messages on lines with a `delay_s`.

    first_bytes: what a new or rested connection sends before it waits for an answer.
    down_idle, up_idle: the window is halved whenever the sender was idle for so many timeouts, each
        a round trip and 0.2 s. None if it is kept, as with BBR.
    """

    first_bytes: Annotated[int, Field(ge=100, le=10**12, strict=True)] = 14_480
    down_idle: Weight | None = 1.5
    up_idle: Weight | None = 1.5


class Work(Frozen):
    """How the time of a job follows from a device's `unit_s`.

    unit: `pass`, a forward pass of 8 samples, of `tokens` each if they are texts; or `step`, the
        method's own unit.
    setup: units that each job takes on top of its work.
    per_step: passes that each step takes on top of those of its samples.
    growth: time grows with this power of the parameters; None if that is unknown.
    spread: factors on the time, each as likely as the others.
    trainers: factors for clients that are slower or faster than the others of their worker.
    tokens: the length of each text in a `pass`.
    parameters: the size of the model that was measured.
    """

    unit: Unit = "step"
    tokens: Count | None = None
    setup: Amount = 0.0
    per_step: Amount = 0.0
    parameters: Count | None = None
    growth: Annotated[float, Field(ge=0, le=3)] | None = None
    spread: Annotated[tuple[Amount, ...], Field(min_length=1)] = (1.0,)
    trainers: Mapping[str, Amount] = {}

    @model_validator(mode="after")
    def _check_per_step(self) -> Self:
        if self.per_step and self.unit == "step":
            raise Misfit(
                '`per_step` has no effect unless `"unit": "pass"`', "set that, or raise `unit_s`"
            )
        return self

    def units(self, condition: Condition, samples: int, step_s: float) -> float:
        """Return the units of a job. Raises ConfigError if the method can't tell.

        step_s: the condition's modelled time of a step, for work that `method.seconds` limits.
        """
        method = condition.method
        steps = method.units(samples, step_s)
        if self.unit == "step":
            return steps
        if (cost := method.unit_cost(samples)) is None:
            raise ConfigError(
                f"the testbed's devices were measured in passes, but `{method.type}` doesn't say"
                " how many it makes",
                "give the method a `unit_cost`, or calibrate with a run of it",
            )
        extra = method.extra_cost(samples) or Cost(0)
        step = self.passes(condition, cost) + self.per_step
        return steps * step + self.passes(condition, extra)

    def passes(self, condition: Condition, cost: Cost) -> float:
        return PerPass(tokens=self.tokens).passes(cost, tokens_of(condition.task))

    def size_factor(self, parameters: int) -> float:
        return float((parameters / (self.parameters or parameters)) ** (self.growth or 0.0))


class Measured(Frozen):
    """What the runs of a calibration covered. A forecast beyond it says so, and widens its range.

    batch_size, parameters: the lowest and the highest.
    units: the same for the work of an average job.
    down_bytes, up_bytes: the same for the largest message of a run.
    busy_workers: the most that had a job at once.
    error: share by which each range is widened, for what the model leaves out.
    own_error: the largest share by which the testbed missed one of its own runs. It takes the
        place of `error` if it is larger.
    fitted: a copy of the fitted values, by which a forecast notices changes. Don't edit it.
    """

    batch_size: Span | None = None
    parameters: Span
    units: Span
    down_bytes: Span
    up_bytes: Span
    busy_workers: Count
    error: Annotated[Amount, Field(le=1)] = 0.03
    own_error: Amount = 0.0
    fitted: Mapping[str, tuple[int | float | None, ...]]

    @field_validator("batch_size", "parameters", "units", "down_bytes", "up_bytes")
    @classmethod
    def _check_order(cls, span: Span | None) -> Span | None:
        if span is not None and span[0] > span[1]:
            raise ValueError("the lowest value must come first")
        return span


class Testbed(Frozen):
    """Hosts and links. Only `workers` and their `unit_s` are required:

        {"testbed": {"server": {"up_mbit": 40}, "workers": {"w0": {"unit_s": 0.2, "up_mbit": 5}}}}

    `down` is towards the workers. Rates count the bytes of messages, about 5 % below those of the
    line; None is no limit. A calibrated file also has `clients`, which `delays.registry` reads.

    workers: client i is on worker i modulo their number, as in a real run.
    warnings: texts that each forecast repeats.
    server: the server's host and link.
    work: how the time of a job follows from a worker's `unit_s`.
    slow_start: how TCP holds messages back; None if it never does.
    measured: what the calibration covered; None if that is unknown.
    """

    __test__ = False  # for pytest, which collects classes by their names

    server: Server = Server()
    workers: Annotated[Mapping[str, Worker], Field(min_length=1)]
    work: Work = Work()
    slow_start: SlowStart | None = None
    measured: Measured | None = None
    warnings: tuple[str, ...] = ()

    @model_validator(mode="after")
    def _check_names(self) -> Self:
        if self.workers.keys() != {f"w{number}" for number in range(len(self.workers))}:
            raise ValueError("the workers must be named w0, w1, and so on, without a gap")
        return self
