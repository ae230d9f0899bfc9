"""A device: what it pays for counted work, how much memory it has, and the power that it draws."""

from collections.abc import Mapping
from functools import cached_property
from typing import Literal, Self

from pydantic import NonNegativeFloat, PositiveFloat, model_validator

from flame.errors import Misfit
from flame.hardware.counts import (
    AMOUNTS,
    BYTES,
    CALLS,
    FLOPS,
    WITH_FLOPS,
    Counts,
    OperationKind,
)
from flame.policies.policy import Frozen

GIGA = 1e9
RATES = {FLOPS: "gflop_s", BYTES: "gb_s", CALLS: "call_us"}
"""The key in a file for the price of each count."""
MOSTLY_ASSUMED = 0.25
"""A note says if a larger share of a step's time comes from prices that weren't measured."""
FAR_OUTSIDE = 10.0
"""And if a step is so many times shorter or longer than all that the prices were fitted to."""


class OperationPrice(Frozen):
    """The time of one kind of operation is the sum of three parts.

    gflop_s: billions of FLOPs a second.
    gb_s: billions of bytes a second, read or written.
    call_us: microseconds for each call.
    """

    gflop_s: PositiveFloat | None = None
    gb_s: PositiveFloat | None = None
    call_us: NonNegativeFloat | None = None


class Watts(Frozen):
    """The power of the whole device in each of its states.

    computing: while it trains or evaluates.
    sending, receiving: during an upload, and during a download.
    waiting: while it waits for its turn to send, or for its update to be combined.
    """

    computing: NonNegativeFloat
    sending: NonNegativeFloat
    receiving: NonNegativeFloat
    waiting: NonNegativeFloat

    def joules(
        self, receiving_s: float, computing_s: float, sending_s: float, waiting_s: float = 0.0
    ) -> float:
        transfers = self.receiving * receiving_s + self.sending * sending_s
        return transfers + self.computing * computing_s + self.waiting * waiting_s


class Link(Frozen):
    """The usual connection of a device, which it has if a condition gives no `network`.

    down_mbit, up_mbit: its bandwidths in Mbit/s.
    seconds: the latency of one way.
    """

    down_mbit: PositiveFloat
    up_mbit: PositiveFloat
    seconds: NonNegativeFloat = 0.0


class PriceFit(Frozen):
    """What the prices were fitted to.

    step_s: the shortest and the longest of the measured steps.
    assumed: the prices that these steps didn't settle, such as `recurrent.gflop_s`.
    caveat: how the steps differ from training in float32. Each run repeats it.
    """

    step_s: tuple[PositiveFloat, PositiveFloat]
    assumed: tuple[str, ...] = ()
    caveat: str | None = None


class DeviceModel(Frozen):
    """prices: by kind of operation. Those under `all` apply where a kind has none of its own.
    speed: divides all times.
    memory_gb: what training may use, in billions of bytes; None for no limit.
    watts, link: None if they are unknown.
    share: its weight among the devices of one file.
    sources: where the numbers come from, by the key that they stand under.
    """

    name: str
    prices: dict[OperationKind | Literal["all"], OperationPrice]
    speed: PositiveFloat = 1.0
    memory_gb: PositiveFloat | None = None
    watts: Watts | None = None
    share: PositiveFloat = 1.0
    fit: PriceFit | None = None
    sources: dict[str, str] = {}
    link: Link | None = None

    @model_validator(mode="after")
    def _check_prices(self) -> Self:
        for kind, price in self.prices.items():
            if price.gflop_s is not None and kind not in (*WITH_FLOPS, "all"):
                raise Misfit(
                    f"`prices.{kind}.gflop_s` has no effect, as no FLOPs are counted for that kind",
                    "give its `gb_s`",
                )
        for amount in AMOUNTS:
            if self.rate(amount) is None and not amount.endswith(CALLS):
                key = price_key(amount)
                raise Misfit(
                    f"`prices.{key}` is missing",
                    f"give it, or `prices.all.{key.partition('.')[2]}`",
                )
        return self

    def rate(self, amount: str) -> float | None:
        """Return the price of an amount as the file has it."""
        kind, _, rate = price_key(amount).partition(".")
        prices: Mapping[str, OperationPrice] = self.prices  # type: ignore[assignment]
        given = (getattr(prices.get(name), rate, None) for name in (kind, "all"))
        return next((value for value in given if value is not None), None)

    @cached_property
    def seconds_for_one(self) -> dict[str, float]:
        """The price of one FLOP, byte or call, by the names of `AMOUNTS`."""
        return {
            amount: to_seconds(amount, self.rate(amount) or 0.0) / self.speed for amount in AMOUNTS
        }

    def seconds(self, counts: Counts) -> float:
        prices = self.seconds_for_one
        return sum(prices[amount] * count for amount, count in counts.amounts.items())

    def holds(self, counts: Counts) -> bool:
        """Whether this work fits into its memory."""
        return self.memory_gb is None or counts.peak_bytes <= self.memory_gb * GIGA

    def doubt(self, step: Counts) -> str | None:
        """Say how a step is unlike those that the prices were fitted to; None if it isn't."""
        reasons = self.fit.caveat if self.fit else None, self._unlike_the_fit(step)
        return ", and ".join(filter(None, reasons)) or None

    def _unlike_the_fit(self, step: Counts) -> str | None:
        if self.fit is None or not (seconds := self.seconds(step)):
            return None
        assumed = {
            amount: count * self.seconds_for_one[amount] / seconds
            for amount, count in step.amounts.items()
            if price_key(amount) in self.fit.assumed
        }
        if sum(assumed.values()) > MOSTLY_ASSUMED:
            largest = price_key(max(assumed, key=assumed.__getitem__))
            return (
                f"{sum(assumed.values()):.0%} of a step's time comes from prices that weren't"
                f" measured, mainly those of {largest.partition('.')[0]} operations"
            )
        shortest, longest = (each / self.speed for each in self.fit.step_s)
        if seconds < shortest / FAR_OUTSIDE:
            return f"a step is {shortest / seconds:.0f} times shorter than any that was measured"
        if seconds > longest * FAR_OUTSIDE:
            return f"a step is {seconds / longest:.0f} times longer than any that was measured"
        return None


DeviceGroup = tuple[DeviceModel, ...]
"""The devices of one file: a single one, or a population."""


def price_key(amount: str) -> str:
    """Return `product.gflop_s` for `product.flops`."""
    kind, _, unit = amount.partition(".")
    return f"{kind}.{RATES[unit]}"


def to_seconds(amount: str, rate: float) -> float:
    """Return the seconds for one of an amount, given its price as a file has it."""
    return rate * 1e-6 if amount.endswith(CALLS) else 1 / (rate * GIGA)


def to_rate(amount: str, seconds: float) -> float:
    return seconds * 1e6 if amount.endswith(CALLS) else 1 / (seconds * GIGA)
