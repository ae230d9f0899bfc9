"""How the local learning rate changes from round to round."""

from math import cos, pi
from typing import Annotated, Literal

from pydantic import Field, NonNegativeInt, PositiveInt

from flame.policies.policy import Frozen, Listed

LEAST = 1e-8
"""The smallest factor. Some methods divide by the learning rate."""


class LrSchedule(Frozen):
    """warmup: rounds in which the rate rises linearly to `lr`, before it starts to fall."""

    warmup: NonNegativeInt = 0

    def factor(self, version: int) -> float:
        """Return the share of `lr` for training on a model version; the first is 0."""
        if version < self.warmup:
            return (version + 1) / (self.warmup + 1)
        return max(LEAST, self._fallen(version - self.warmup))

    def _fallen(self, rounds: int) -> float:
        raise NotImplementedError


class Annealing(LrSchedule):
    """Falls to `final` times `lr` within so many `rounds`, and stays there.

    rounds: the rounds within which the rate falls.
    final: the last rate, as a fraction of `lr`.
    """

    type: Literal["cosine", "linear"]
    rounds: PositiveInt
    final: Annotated[float, Field(ge=0, le=1)] = 0.0

    def _fallen(self, rounds: int) -> float:
        done = min(1.0, rounds / self.rounds)
        left = (1 + cos(pi * done)) / 2 if self.type == "cosine" else 1 - done
        return self.final + (1 - self.final) * left


class StepDecay(LrSchedule):
    """Multiplies the rate by `gamma` after `every` so many rounds.

    gamma: the factor on the rate.
    every: the rounds between two decays.
    """

    type: Literal["step"]
    gamma: Annotated[float, Field(gt=0, le=1)]
    every: PositiveInt = 1

    def _fallen(self, rounds: int) -> float:
        return self.gamma ** (rounds // self.every)


class MultiStep(LrSchedule):
    """Multiplies the rate by `gamma` after each of the `milestones`.

    milestones: numbers of rounds, in which those of `warmup` count too.
    gamma: the factor on the rate.
    """

    type: Literal["multistep"]
    milestones: Annotated[Listed[PositiveInt], Field(min_length=1)]
    gamma: Annotated[float, Field(gt=0, le=1)]

    def _fallen(self, rounds: int) -> float:
        return self.gamma ** sum(each <= rounds + self.warmup for each in self.milestones)


class InverseDecay(LrSchedule):
    """After t rounds the rate is `lr` / (1 + t / `every`) ** `power`.

    every: the rounds after which the rate has halved, with a `power` of 1.
    power: the exponent of the decay.
    """

    type: Literal["inverse"]
    every: PositiveInt = 1
    power: Annotated[float, Field(gt=0, le=2)] = 1.0

    def _fallen(self, rounds: int) -> float:
        return float((1 + rounds / self.every) ** -self.power)


ScheduleChoice = Annotated[
    Annealing | StepDecay | MultiStep | InverseDecay, Field(discriminator="type")
]
