"""The form of an algorithm's message: all of it that may decide what work the client does.

That is the shapes of its tensors, and the values of the small ones, such as a flag or a width.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any

from numpy.typing import NDArray

SMALL = 64
"""The values of a tensor count if it has at most so many, and isn't a weight."""
SHAPES = ""
"""The name of the part that stands for the shapes of all larger tensors beside the weights."""


@dataclass(frozen=True)
class MessageForm:
    """weights: a digest of the names and shapes of the weights in it.
    parts: a digest of the values of each small tensor, with its name; and `SHAPES`.
    """

    weights: str
    parts: tuple[tuple[str, str], ...]

    @classmethod
    def of(cls, arrays: Mapping[str, NDArray[Any]], weights: Container[str]) -> "MessageForm":
        of_weights, of_others, parts = [], [], {}
        for name, values in sorted(arrays.items()):
            if name in weights:
                of_weights.append((name, values.shape))
            elif values.size > SMALL:
                of_others.append((name, values.shape))
            else:
                parts[name] = _digest(values.tolist())
        return cls(_digest(of_weights), ((SHAPES, _digest(of_others)), *parts.items()))

    @property
    def family(self) -> tuple[str, ...]:
        """What is equal for forms that differ only in the values of their parts."""
        return self.weights, *(name for name, _ in self.parts)

    def at_version(self, version: int) -> "MessageForm":
        """Return a form that has no family in common with those of other rounds."""
        return MessageForm(self.weights, (*self.parts, (f" version {version}", "")))

    def key(self, kind: int | None) -> str:
        """Return the name under which it is stored for a kind of client."""
        return _digest((kind, self.weights, self.parts))


@dataclass(frozen=True)
class CountedForm:
    """kind: of the client that it was counted on; None before the clients have been compared.
    version: of the server at that time.
    signature: names its work in `CountedWork.form_loops`.
    """

    form: MessageForm
    kind: int | None
    version: int
    signature: str


def _digest(plain: object) -> str:
    return blake2b(repr(plain).encode(), digest_size=8).hexdigest()
