"""The interface of a payload rule, and the precision of vectors on the wire.

The rule decides what a client is sent, given the version it has. If that is less than the weights,
the rule has two parts: `payload` at the server, and `follow` at the client, which recovers the
weights.
"""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal, Protocol

from numpy.typing import NDArray

from flame.core.messages import Payload
from flame.core.progress import Progress
from flame.core.tensor import Tensor
from flame.policies.policy import Policy
from flame.vectors import Layout, to_bfloat16


@dataclass(frozen=True, slots=True)
class Terms:
    """What both sides know: the condition's method and server optimizer, and the layout of
    theta.
    """

    method: Any
    server_opt: Any
    layout: Layout


@dataclass(frozen=True, slots=True)
class MergedUpload:
    """One upload of a commit.

    seed: of the work that produced it.
    rate: its weight after the discount for staleness.
    sent: all uploaded arrays.
    """

    seed: int
    rate: float
    sent: Mapping[str, NDArray[Any]]


class Shelf(Protocol):
    """What can be sent now."""

    version: int

    def full(self) -> Payload:
        """Return the weights of the current version."""
        ...

    def weights(self, version: int) -> Payload:
        """Return the weights of one of the last `keeps_weights` versions."""
        ...

    def notes(self, held: int) -> Sequence[Any] | None:
        """Return the rule's notes on each commit since version `held`; None if some are no longer
        kept.
        """
        ...


class DownRule(Policy):
    """Base class of a payload rule.

    keeps: number of commits whose notes are kept.
    keeps_weights: number of earlier versions whose weights are kept.
    """

    keeps: ClassVar[int] = 0
    keeps_weights: ClassVar[int] = 0

    @abstractmethod
    def payload(self, held: int | None, shelf: Shelf) -> Payload:
        """Return what to send. held: the last version sent to this client; None if there is
        none.
        """

    def note(self, at: Progress, uploads: Sequence[MergedUpload], terms: Terms) -> Any:
        """Return what to remember about a commit, to send it to clients later."""

    def follow(
        self, held: Mapping[str, Tensor], payload: Payload, at: tuple[int, int], terms: Terms
    ) -> dict[str, Tensor]:
        """Return the weights that result from a payload other than `full` and `none`.

        at: version and bin of the result.

        Raises ValueError if it can't.
        """
        raise ValueError(f"unknown kind of payload: `{payload.kind}`")

    def misfit(self, terms: Terms, wire_dtype: str) -> str | None:
        """Return why it can't be used with these, as `reason; remedy`; None if it can."""
        return None


# ---- The precision of vectors on the wire. Computation always uses the original dtype.


WireDtype = Literal["f32", "bf16"]


def travelling(values: Tensor, wire: WireDtype) -> Tensor:
    """Return a vector as it is sent: unchanged, or rounded to bfloat16.

    Simulated runs round in the same way.
    """
    return to_bfloat16(values) if wire == "bf16" and values.dtype.startswith("float") else values
