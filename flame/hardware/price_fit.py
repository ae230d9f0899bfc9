"""Fits a device's prices, its seconds for a FLOP, a byte or a call, to measured training steps.

The error of a step is the logarithm of its predicted time over the measured one, so short steps
count as much as long ones. A few steps can't determine all prices, and an arbitrary price would
spoil the predictions for other models. So each price is that of a usual CPU, times three factors:
one for the device, one for all prices of its unit (FLOPs, bytes or calls), and its own. The fit
penalizes the last two, so a price that no step depends on follows the others.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np
from scipy.optimize import least_squares

from flame.hardware.counts import AMOUNTS, BYTES, CALLS, FLOPS, Counts
from flame.hardware.device import (
    DeviceModel,
    OperationPrice,
    PriceFit,
    price_key,
    to_rate,
)

USUAL = DeviceModel(
    name="usual",
    prices={
        "all": OperationPrice(gflop_s=50, gb_s=10, call_us=5),
        "convolution": OperationPrice(gb_s=5, call_us=50),
        "grouped": OperationPrice(gb_s=5, call_us=50),
        "recurrent": OperationPrice(gb_s=2, call_us=100),
        "unfolded": OperationPrice(gb_s=5, call_us=50),
        "norm": OperationPrice(gb_s=5),
        "function": OperationPrice(gb_s=5),
        "pooling": OperationPrice(gb_s=2),
        "random": OperationPrice(gb_s=0.5),
    },
)
"""The fit starts from these rough prices of one CPU core. Only their ratios matter."""
NOISE, UNIT_SPREAD = 0.15, 1.0
"""The assumed standard deviations of the logarithms of a measured time and of a unit's factor."""
OWN_SPREAD = {FLOPS: 0.1, BYTES: 0.4, CALLS: 0.7}
"""The assumed standard deviation of the logarithm of each price's own factor, by unit.

All kinds of operation multiply on the same circuits, so the prices of FLOPs differ little.
"""
SETTLED = 0.05
"""A price counts as measured if it makes up this share of the time of some step."""


@dataclass(frozen=True)
class TimedStep:
    """A training step, with its counted operations and its measured time.

    family: names a group of similar steps, such as those of one architecture in several sizes.
    """

    name: str
    family: str
    counts: Counts
    seconds: float


def fit_device(name: str, steps: Sequence[TimedStep]) -> DeviceModel:
    """Return a model of a device whose prices best predict the measured times of these steps."""
    amounts = np.array([[step.counts.amounts.get(key, 0.0) for key in AMOUNTS] for step in steps])
    measured = np.array([step.seconds for step in steps])
    prices = _fitted_prices(amounts, measured)
    rates: dict[str, dict[str, float]] = {}
    for amount, price in zip(AMOUNTS, prices, strict=True):
        kind, _, rate = price_key(amount).partition(".")
        rates.setdefault(kind, {})[rate] = _rounded(to_rate(amount, price))
    device = DeviceModel.model_validate({"name": name, "prices": rates})
    return device.model_copy(update={"fit": coverage(device, steps)})


def coverage(device: DeviceModel, steps: Sequence[TimedStep]) -> PriceFit:
    """Return the range of the steps' times, and the prices that these steps can't determine."""
    settled = {
        amount
        for step in steps
        for amount, count in step.counts.amounts.items()
        if count * device.seconds_for_one[amount] >= SETTLED * device.seconds(step.counts)
    }
    times = [_rounded(step.seconds) for step in steps]
    assumed = tuple(price_key(amount) for amount in AMOUNTS if amount not in settled)
    return PriceFit(step_s=(min(times), max(times)), assumed=assumed)


def _fitted_prices(amounts: np.ndarray, measured: np.ndarray) -> np.ndarray:
    """Return the fitted seconds for one FLOP, byte or call of each kind of operation.

    amounts: how many of each the steps have, (steps, prices).
    """
    usual = np.array([USUAL.seconds_for_one[amount] for amount in AMOUNTS])
    units = [*OWN_SPREAD]
    unit_of = np.array([units.index(amount.partition(".")[2]) for amount in AMOUNTS])
    unit_of[AMOUNTS.index("random.bytes")] = units.index(CALLS)  # memory doesn't limit draws
    spreads = np.array([*OWN_SPREAD.values()])[unit_of]

    is_call = np.array([amount.endswith(CALLS) for amount in AMOUNTS])

    def prices(factors: np.ndarray) -> np.ndarray:
        of_device, of_unit, own = factors[0], factors[1:4], factors[4:]
        # A CPU makes the calls. They are slow on a slow board, but not fast on a fast GPU.
        of_device = np.where(is_call, max(of_device, 0.0), of_device)
        return np.asarray(usual * np.exp(of_device + of_unit[unit_of] + own))

    def residuals(factors: np.ndarray) -> np.ndarray:
        errors = np.log(amounts @ prices(factors) / measured) / NOISE
        # Large errors are damped, so that one step with a slow kernel can't distort all prices.
        errors = errors * np.sqrt(2 / (1 + np.sqrt(1 + errors**2)))
        return np.concatenate([errors, factors[1:4] / UNIT_SPREAD, factors[4:] / spreads])

    start = np.zeros(4 + len(AMOUNTS))
    start[0] = np.log(measured / (amounts @ usual)).mean()
    return prices(least_squares(residuals, start).x)


def factor_off(device: DeviceModel, step: TimedStep) -> float:
    """Return by which factor, at least 1, a step's predicted time misses the measured one."""
    ratio = device.seconds(step.counts) / step.seconds
    return max(ratio, 1 / ratio)


def off_when_left_out(
    steps: Sequence[TimedStep], fit: Callable[[str, Sequence[TimedStep]], DeviceModel] = fit_device
) -> list[float]:
    """Cross-validate the fit: return each step's `factor_off` under a fit without its family.

    The list is empty if all steps are of one family.
    """
    families = {step.family for step in steps}
    if len(families) < 2:
        return []
    without = {
        family: fit(family, [step for step in steps if step.family != family])
        for family in families
    }
    return [factor_off(without[step.family], step) for step in steps]


def _rounded(value: float) -> float:
    return float(f"{value:.3g}")
