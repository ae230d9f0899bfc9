"""Rules that may end a run before its limits, from its evaluations."""

from typing import Annotated

from flame.policies.plugins import slot
from flame.policies.stop.saturation import Saturation
from flame.policies.stop.view import ScoredRound, StopRule, StopView

EarlyStop = Annotated[Saturation, *slot("stop rule", StopRule)]

__all__ = ["Saturation", "ScoredRound", "StopRule", "StopView"]
