"""The operations of a piece of work, by kind.

FLOPs alone predict time badly: a depthwise convolution has few and is slow. So each kind of
operation has three counts, and a device has a price for each.

`product` is linear layers, and recurrent ones other than the fused LSTM (`recurrent`). `attention`
includes batches of matrix products. `grouped` is convolutions with several groups, and `unfolded`
their backward pass for kernels wider than 3, for which CPUs lack a fast routine. `function` is exp,
GELU, softmax and the like.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, Self, get_args

OperationKind = Literal[
    "product",
    "attention",
    "recurrent",
    "convolution",
    "grouped",
    "unfolded",
    "norm",
    "pooling",
    "function",
    "random",
    "copy",
    "elementwise",
]
OPERATION_KINDS: tuple[OperationKind, ...] = get_args(OperationKind)
WITH_FLOPS = OPERATION_KINDS[:6]
"""The kinds that multiply matrices. The others are priced by their bytes and calls."""
FLOPS, BYTES, CALLS = "flops", "bytes", "calls"
AMOUNTS = (
    *(f"{kind}.{FLOPS}" for kind in WITH_FLOPS),
    *(f"{kind}.{unit}" for unit in (BYTES, CALLS) for kind in OPERATION_KINDS),
)
"""The names of all that is counted and priced, such as `product.flops`."""


@dataclass(frozen=True, slots=True)
class Counts:
    """amounts: by the names of `AMOUNTS`. A multiplication with its addition is two FLOPs.
    peak_bytes: the most memory that tensors take at one time.
    backward_flops: the part of all FLOPs that is in backward passes.
    """

    amounts: Mapping[str, float] = field(default_factory=dict)
    peak_bytes: float = 0.0
    backward_flops: float = 0.0

    @property
    def flops(self) -> float:
        return sum(self.amounts.get(name, 0.0) for name in AMOUNTS[: len(WITH_FLOPS)])

    def total(self, unit: str) -> float:
        """Return the BYTES or CALLS of all kinds."""
        return sum(amount for name, amount in self.amounts.items() if name.endswith(unit))

    def is_near(self, other: "Counts", factor: float) -> bool:
        """Whether FLOPs, bytes, calls and peak all are within a factor of the other's."""
        totals = (
            (each.flops, each.total(BYTES), each.total(CALLS), each.peak_bytes)
            for each in (self, other)
        )
        return all(max(pair) <= factor * min(pair) for pair in zip(*totals, strict=True))

    def minus(self, other: "Counts") -> "Counts":
        return self.weighted([(1, self), (-1, other)])

    def scaled(self, new: "Counts", old: "Counts", otherwise: float) -> "Counts":
        """Multiply each count by its ratio of `new` to `old`, or by `otherwise` if it has none."""

        def times(own: float, above: float, below: float) -> float:
            return own * (above / below if below else otherwise)

        amounts = {
            name: times(own, new.amounts.get(name, 0.0), old.amounts.get(name, 0.0))
            for name, own in self.amounts.items()
        }
        peak = times(self.peak_bytes, new.peak_bytes, old.peak_bytes)
        backward = times(self.backward_flops, new.backward_flops, old.backward_flops)
        return Counts(amounts, peak, backward)

    @classmethod
    def in_sequence(cls, parts: Iterable[tuple[float, "Counts"]]) -> Self:
        """Return the counts of doing each part so many times, one after another."""
        done = [(times, part) for times, part in parts if times]
        total = cls.weighted(done)
        peak = max((part.peak_bytes for _, part in done), default=0.0)
        return cls(total.amounts, peak, total.backward_flops)

    @classmethod
    def weighted(cls, terms: Iterable[tuple[float, "Counts"]]) -> Self:
        """Return a linear combination, of the peaks too. No count falls below zero."""
        amounts: dict[str, float] = {}
        peak = backward = 0.0
        for weight, term in terms:
            for name, amount in term.amounts.items():
                amounts[name] = amounts.get(name, 0.0) + weight * amount
            peak += weight * term.peak_bytes
            backward += weight * term.backward_flops
        positive = {name: amounts[name] for name in AMOUNTS if amounts.get(name, 0.0) > 0}
        return cls(positive, max(peak, 0.0), max(backward, 0.0))
