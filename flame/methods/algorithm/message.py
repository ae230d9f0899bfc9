"""What the server of an algorithm sends to a client."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from math import isfinite
from typing import Any

import numpy as np

from flame.errors import ConfigError

Named = Mapping[str, Any]
"""Torch tensors by name. Numbers, lists and NumPy arrays become tensors."""

HOLD = "leave the client without work by putting it into `server.held` of a `flame.Scheduler`"


@dataclass(frozen=True)
class Message:
    """What one client is sent, with the cost of its answer.

    With `delays.per_pass`, set `forward_passes` and `backward_passes` in your class to the passes
    of one step. If later rounds make extra passes, declare their cost with `work`.

    flame measures what a client has done by the passes through `client.model` and its copies. If
    the round waits for all replies, that is charged. With asynchrony, deadlines, a scheduler, or
    dropouts that aren't waited for, the declared steps and bytes are charged and reported as upper
    bounds, and a larger reply is refused. With `hardware`, flame does notice if `fit` always trains
    on a part of each batch, and charges less for a step.

    tensors: by name. Those with the name and shape of a weight are loaded into the client's model.
    work: time of its work, as a multiple of what these steps take with the whole model. With
        `hardware`, the counted operations take the place of the `work` of the first rounds.
    steps: number of its local steps; None for what `epochs` or `steps` of the method give.
    reply_bytes: size of its reply; None if that is as large as the message.
    scales_flops: whether the counted FLOPs grow with `work`, as its time does.
    coded_bytes: the size that a coder would give `tensors`, by which they are timed. `fit` can
        return a message with this too.
    controls: choices that the `system_model` reads, such as a frequency. They don't travel.
        Tensors become NumPy arrays, or numbers.
    """

    tensors: Named
    work: float = 1.0
    steps: int | None = None
    reply_bytes: int | None = None
    scales_flops: bool = True
    coded_bytes: int | None = None
    controls: Mapping[str, Any] | None = None

    def __post_init__(self) -> None:
        if not (isfinite(self.work) and self.work > 0):
            raise ConfigError(f"a message has `work={self.work}`", "give a positive number")
        for name, least in (("steps", 1), ("reply_bytes", 0), ("coded_bytes", 0)):
            value = getattr(self, name)
            if value is not None and (value != int(value) or value < least):
                hint = f"give a whole number of at least {least}"
                hint += f", or {HOLD}" if (name, value) == ("steps", 0) else ""
                raise ConfigError(f"a message has `{name}={value}`", hint)
        if not isinstance(self.controls, Mapping | None):
            what = f"a message has `controls={self.controls}`"
            raise ConfigError(what, 'give a dict, such as `{"power": 0.5}`')
        if self.controls:
            copied = {name: _as_control(value) for name, value in self.controls.items()}
            object.__setattr__(self, "controls", copied)
        if self.coded_bytes is not None:  # it may be a tensor
            object.__setattr__(self, "coded_bytes", int(self.coded_bytes))


def _as_control(value: Any) -> Any:
    """Copy an array, which the next `send` may change. In float32, times would be rounded."""
    if not hasattr(value, "tolist"):
        return value
    return np.array(value.tolist()) if np.ndim(value) else value.tolist()


def unwrapped(reply: Any) -> tuple[Any, int | None]:
    """Return the tensors that `fit` has returned, and their coded size. Raises ConfigError."""
    if not isinstance(reply, Message):
        return reply, None
    if replace(reply, tensors={}, coded_bytes=None) != Message({}):
        what = "`fit` returns a `flame.Message` with costs that only `send` can declare"
        raise ConfigError(what, "give it only the tensors and `coded_bytes`")
    return reply.tensors, reply.coded_bytes
