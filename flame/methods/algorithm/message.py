"""What the server of an algorithm sends to a client."""

from collections.abc import Mapping
from dataclasses import dataclass
from math import isfinite
from typing import Any

from flame.errors import ConfigError

Named = Mapping[str, Any]
"""Torch tensors by name. Numbers, lists and NumPy arrays become tensors."""


@dataclass(frozen=True)
class Message:
    """What one client is sent, with the cost of its answer.

    tensors: by name. Those with the name and shape of a weight are loaded into the client's model.
    work: time of its work, as a multiple of what these steps take with the whole model.
    steps: number of its local steps; None for what `epochs` or `steps` of the method give.
    reply_bytes: size of its reply; None if that is as large as the message.
    scales_flops: whether the counted FLOPs grow with `work`, as its time does.
    """

    tensors: Named
    work: float = 1.0
    steps: int | None = None
    reply_bytes: int | None = None
    scales_flops: bool = True

    def __post_init__(self) -> None:
        if not (isfinite(self.work) and self.work > 0):
            raise ConfigError(f"a message has `work={self.work}`", "give a positive number")
        for name, least in (("steps", 1), ("reply_bytes", 0)):
            value = getattr(self, name)
            if value is not None and (value != int(value) or value < least):
                raise ConfigError(
                    f"a message has `{name}={value}`", f"give a whole number of at least {least}"
                )
