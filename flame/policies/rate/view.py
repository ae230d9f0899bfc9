"""The interface of a rate."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from numpy.typing import NDArray

from flame.vectors import Vector


@dataclass(slots=True)
class RateView:
    """One update when it is accepted.

    staleness: in the condition's unit.
    utility: Oort's U, as reported by the client; 0 if that isn't finite.
    delta: the upload (p,).
    running: (p,) rate-weighted sum of this cycle's earlier updates, in canonical order; None before
        the first one, and if `wants_running` is false.
    client: the name of the client that has uploaded it, such as `t3`.
    sent: the upload's arrays besides `delta`, by name. They are read-only.
    """

    staleness: float
    utility: float
    delta: Vector
    running: Vector | None = None
    client: str = ""
    sent: Mapping[str, NDArray[Any]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Weight:
    """The weight of one update.

    value: at most 1.
    parts: its factors, for telemetry.
    gated: whether it was reduced because of its direction.
    """

    value: float
    parts: dict[str, float] = field(default_factory=dict)
    gated: bool = False


class RateRule(Protocol):
    """Base class of a rate."""

    @property
    def type(self) -> Any:
        """Its name."""

    @property
    def wants_running(self) -> bool:
        """Whether `RateView.running` must be computed."""
        ...

    def weigh(self, view: RateView) -> Weight:
        """Return the weight of an update."""
        ...


class RatedUpload(Protocol):
    """One accepted update of a closed cycle. rate: as returned by `weigh`."""

    delta: Vector
    staleness: float
    rate: float


class CohortRate(ABC):
    """A rate that compares the updates of a cycle with one another when it closes."""

    @abstractmethod
    def weigh_cohort(self, cohort: Sequence[RatedUpload]) -> list[float]:
        """Return the final rate of each update."""
