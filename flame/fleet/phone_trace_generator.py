"""Generates phones that come and go, fitted to published statistics of 300 phones over six days.

A phone alternates between sessions, in which it can train (idle, charging, on a network), and gaps.
Both are drawn from mixtures of lognormals: short ones (a loose plug, seconds), long ones (hours),
and for gaps a third kind, days on which the phone isn't charged. Shares, medians and widths were
fitted to the published numbers by least squares, then rounded. An interval of length L lies
completely within a record of length H with probability 1 - L/H, so the true distribution is longer
than the observed one.

                              published       fitted, as observed in six days
    sessions,   median        615 s           605 s
                p75           54 min          54 min
    gaps,       median        144 s           142 s
                p75           3.1 h           3.1 h
                p90           11.7 h          11.7 h
    share of time available   0.16            0.16

Nothing is published about very short intervals, nor about long sessions. There the fit uses the
traces themselves: a quarter of the sessions are under 30 s and a quarter of the gaps under 4 s, and
one session in ten is over 2.4 h.

Three states: a gap begins in AVL_EVAL if the battery is full enough (`chance`), and changes to
UN_AVL when the battery has run down (a lognormal of hours), unless a session comes first.
`phone_3st_50` is fitted to the published shares of the three states, 0.16/0.35/0.49 (battery over
50 %), `phone_3st_75` to those of the recorded traces, 0.16/0.19/0.65 (over 75 %). A phone has the
same sessions in both, and is AVL_EVAL in the second only if it is in the first. The fit is of total
time: most short recorded gaps have no AVL_EVAL.

Traces are stationary: they start in a session with probability 0.16, at a uniform place in an
interval drawn from those that cover a fixed instant. All phones follow the same distribution, and
there is no day and night.
Recorded phones differ more: they have from none to hundreds of sessions.
"""

from collections.abc import Iterator
from functools import partial
from math import log
from typing import NamedTuple

from flame.config.fleet.random_durations import (
    Mixture,
    MixtureComponent,
    lognormal,
    uniform,
    uniforms,
)
from flame.core.availability_trace import State
from flame.tensors.client_draws import Texts

SESSIONS = Mixture((MixtureComponent(0.44, 23.0, 1.5), MixtureComponent(0.56, 2_820.0, 1.27)))
GAPS = Mixture(
    (
        MixtureComponent(0.489, 4.1, 1.6),
        MixtureComponent(0.367, 7_370.0, 1.2),
        MixtureComponent(0.144, 61_800.0, 0.9),
    )
)
SHARE = SESSIONS.mean / (SESSIONS.mean + GAPS.mean)
"""Fraction of the time in sessions."""
COVERING = {True: SESSIONS.covering(), False: GAPS.covering()}
"""The first interval, by whether it is a session."""


class Battery(NamedTuple):
    """How long a phone can still evaluate after a session.

    chance: probability that it can at all.
    median: in seconds.
    sd: of the logarithm.
    """

    chance: float
    median: float
    sd: float = 0.8


BATTERIES = {
    "phone_2st": Battery(0.0, 1.0),
    "phone_3st_50": Battery(0.9, 32_800.0),
    "phone_3st_75": Battery(0.75, 15_600.0),
}
FIRST_DRAWS = (("phase",), (0,), ("elapsed",), (0, "full"), (0, "battery"))
"""What follows a phone's name in the paths of the numbers that decide its first interval."""
PhoneEvent = tuple[int, State]


def phone(node: str, kind: str, horizon: int) -> Iterator[PhoneEvent]:
    """Yield the events of one phone up to `horizon`, in whole seconds. The first is at 0 or
    earlier.
    """
    battery, draw = BATTERIES[kind], partial(uniform, "phone", node)
    events, now = _first_interval(battery, *[draw(*path) for path in FIRST_DRAWS])
    yield from events
    number, training = 1, events[0][1] != "AVL_TRAIN"
    while now < horizon:
        length = _whole((SESSIONS if training else GAPS).at(draw(number)))
        if training:
            yield now, "AVL_TRAIN"
        else:
            drawn = (draw(number, "full"), draw(number, "battery")) if battery.chance else (1, 1)
            yield from _gap(now, length, battery, *drawn)
        now, number, training = now + length, number + 1, not training


def first_states_of_phones(names: Texts, kind: str) -> Iterator[tuple[State, int]]:
    """Yield the state of each phone at 0, and the second of its next event."""
    battery = BATTERIES[kind]
    for drawn in zip(*(uniforms("phone", names, *path) for path in FIRST_DRAWS), strict=True):
        events, end = _first_interval(battery, *drawn)
        begin, state = events[-1]
        yield (state, end) if begin <= 0 else (events[0][1], begin)


def _first_interval(
    battery: Battery, phase: float, quantile: float, elapsed: float, full: float, charge: float
) -> tuple[list[PhoneEvent], int]:
    """Return the events of the interval that covers 0, and its end, for these numbers in (0, 1)."""
    training = phase < SHARE
    length = _whole(COVERING[training].at(quantile))
    begin = -int(elapsed * length)
    if training:
        return [(begin, "AVL_TRAIN")], begin + length
    return _gap(begin, length, battery, full, charge), begin + length


def _gap(begin: int, length: int, battery: Battery, full: float, charge: float) -> list[PhoneEvent]:
    """full, charge: the numbers in (0, 1) that say whether the battery lasts, and how long."""
    if full >= battery.chance:
        return [(begin, "UN_AVL")]
    runs_down = _whole(lognormal(log(battery.median), battery.sd, charge))
    if runs_down >= length:
        return [(begin, "AVL_EVAL")]
    return [(begin, "AVL_EVAL"), (begin + runs_down, "UN_AVL")]


def _whole(value: float) -> int:
    return max(1, round(value))
