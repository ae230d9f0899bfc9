"""Modelled delays: the duration of a unit of work, from one of four sources."""

from dataclasses import replace
from typing import Self

from pydantic import NonNegativeFloat, PositiveFloat, PositiveInt, model_validator

from flame.errors import Misfit
from flame.methods.cost import Cost
from flame.methods.method import Method
from flame.policies.policy import Frozen

SOURCES = ("values", "lognormal", "registry", "ai_benchmark")
"""Keys of `Delays` that exclude each other."""
ONE_SECOND = {"values": (1.0,)}


class Lognormal(Frozen):
    """Delays from a lognormal distribution.

    The defaults are fitted to the modelled delays of the 300 clients of the original FluxTune.

    mean: the mean of the delay's logarithm.
    sd: the standard deviation of that logarithm.
    low: the shortest delay, in seconds.
    high: the longest delay, in seconds.
    """

    mean: float = 2.25
    sd: PositiveFloat = 0.735
    low: PositiveFloat = 2.0
    high: PositiveFloat = 56.0


class AiBenchmark(Frozen):
    """Delays from the measured speed of phones.

    reference_s: delay of the phone with the median score, in seconds. Twice the score halves it.
    path: the JSON file of the phones' scores.
    score: the name of the score to read from it.
    """

    path: str
    reference_s: PositiveFloat = 10.0
    score: str = "CPU_F_AI_Score"


class PerPass(Frozen):
    """Lets time follow work: a delay is that of one forward pass of a reference batch.

    batch_size: samples in that batch.
    tokens: the length of each of its samples; None for the task's.
    backward: what a backward pass costs, in forward passes.
    jvp: what a forward-mode pass costs, in forward passes.
    """

    batch_size: PositiveInt = 8
    tokens: PositiveInt | None = None
    backward: PositiveFloat = 2.0
    jvp: PositiveFloat = 2.0

    def passes(self, cost: Cost, tokens: int | None) -> float:
        """Return a cost in forward passes of the reference batch. tokens: of the task's samples."""
        length = tokens / self.tokens if tokens and self.tokens else 1.0
        count = cost.forward + self.backward * cost.backward + self.jvp * cost.jvp
        return count * length * cost.samples / self.batch_size


def tokens_of(task: object) -> int | None:
    """Return the task's setting `tokens`, if it has one."""
    tokens = getattr(task, "tokens", None)
    return tokens if isinstance(tokens, int) else None


class Delays(Frozen):
    """Modelled seconds per unit of work, from one source.

    values: a list; client i gets entry i modulo its length.
    registry: a file of delays (formats: `flame.config.registry`).
    ai_benchmark: a JSON file of scores.
    reuse: whether clients may share the entries of a registry that is too short.
    floor: shorter delays are raised to this, before `factor` divides them.
    factor: divides all delays. It also divides the times from `hardware`.
    per_pass: makes the delays those of one forward pass, instead of one step or job. Time
        then grows with samples and tokens, and every pass goes through the whole network.
    computing_s: seconds that one forward pass takes to compute; a backward or forward-mode pass
        counts twice. Work lasts as long as the longer of its delay and its passes.
    lognormal: draw the delay of each client from this distribution.
    """

    values: tuple[PositiveFloat, ...] | None = None
    lognormal: Lognormal | None = None
    registry: str | None = None
    ai_benchmark: AiBenchmark | None = None
    reuse: bool = False
    floor: NonNegativeFloat = 0.0
    factor: PositiveFloat = 1.0
    per_pass: PerPass | None = None
    computing_s: PositiveFloat | None = None

    @model_validator(mode="after")
    def _one_source(self) -> Self:
        if sum(getattr(self, source) is not None for source in SOURCES) != 1:
            named = f"{', '.join(f'`{source}`' for source in SOURCES[:-1])} and `{SOURCES[-1]}`"
            raise Misfit(
                f"exactly one of {named} must be set", "set one, and remove the others with `null`"
            )
        if self.values == ():
            raise Misfit("`values` is empty", "give one delay in seconds per client")
        if self.reuse and self.registry is None:
            raise Misfit("`reuse: true` has no effect without `registry`", "use `reuse: false`")
        return self

    def misfit(self, method: Method, task: object) -> Misfit | None:
        """Say why the work of this method on this task can't be counted; None if it can."""
        if self.per_pass is None and self.computing_s is None:
            return None
        if method.unit_cost((self.per_pass or PerPass()).batch_size) is None:
            name = "per_pass" if self.per_pass else "computing_s"
            return Misfit(
                f"`delays.{name}` needs the number of passes that `method` takes, which is unknown",
                "define `unit_cost` of the method, `measured_probes` of the perturbation or `cost`"
                f" of the estimator (docs/own-algorithm.md), or set `{name}: null`",
            )
        if self.per_pass and self.per_pass.tokens is not None and tokens_of(task) is None:
            return Misfit(
                "`delays.per_pass.tokens` has no effect on a task without `tokens`", "remove it"
            )
        return None

    def shortest_s(self, method: Method) -> float:
        """Return the least time that a delay can stand for."""
        return max(self.floor / self.factor, self._computing_s(method))

    def _computing_s(self, method: Method) -> float:
        """Return the computing time of what a delay stands for; 0 without `computing_s`."""
        if self.computing_s is None or self.per_pass is not None:
            return self.computing_s or 0.0
        usual = PerPass()
        cost = method.unit_cost(usual.batch_size)
        assert cost is not None  # `misfit` refuses the others
        return self.computing_s * usual.passes(replace(cost, samples=usual.batch_size), None)
