"""Sends the bits in which the weights differ from those that the client has.

The XOR of two close numbers has zeros in its upper bytes, which needn't be sent. A difference in
floats wouldn't do, as before + (after - before) isn't always after.

    codes   uint8 (ceil(p / 4),)  two bits for each number: how many of its lower bytes are sent
    bytes   uint8 (m,)            those bytes: of all numbers with code 1, then 2, then 3
"""

from collections.abc import Mapping
from typing import Any, ClassVar, Literal

import numpy as np
from numpy.typing import NDArray

from flame.core.messages import Payload
from flame.core.tensor import ITEM_BYTES, Tensor
from flame.policies.payload.rules import DownRule, Shelf, Terms
from flame.policies.traits import Trait, declares
from flame.vectors import array, tensor

LENGTHS = {2: (0, 1, 2, 2), 4: (0, 2, 3, 4), 8: (0, 6, 7, 8)}
"""Bytes that are sent for each code, by the size of a number."""
SHIFTS = np.array([0, 2, 4, 6], np.uint8)
HEADER = 64
"""Approximate bytes that a message needs to describe a tensor."""


@declares(Trait.DP_SAFE)
class Delta(DownRule):
    """Send a lossless patch of the client's weights, if that is shorter than the new ones."""

    keeps_weights: ClassVar[int] = 32
    type: Literal["delta"] = "delta"

    def payload(self, held: int | None, shelf: Shelf) -> Payload:
        if held == shelf.version:
            return Payload("none")
        full = shelf.full()
        if held is None or held < shelf.version - self.keeps_weights:
            return full
        others = dict(full.tensors)
        parts = _patch(shelf.weights(held).tensors["theta"], others.pop("theta"))
        patch = Payload("delta", parts | others, held)
        is_shorter = patch.nbytes + HEADER < full.nbytes - full.padding
        return patch if is_shorter and parts.keys().isdisjoint(others) else full

    def follow(
        self, held: Mapping[str, Tensor], payload: Payload, at: tuple[int, int], terms: Terms
    ) -> dict[str, Tensor]:
        others = dict(payload.tensors)
        theta = _apply(held["theta"], array(others.pop("codes")), array(others.pop("bytes")))
        return {"theta": theta} | others


def _patch(before: Tensor, after: Tensor) -> dict[str, Tensor]:
    words = _words(before) ^ _words(after)
    lengths, size = LENGTHS[words.itemsize], len(words)
    codes = np.zeros(size + -size % 4, np.uint8)
    for length in (each for each in lengths if each < words.itemsize):
        codes[:size] += words >> words.dtype.type(8 * length) != 0
    lower = words.view(np.uint8).reshape(size, words.itemsize)
    sent = [lower[codes[:size] == code, : lengths[code]].ravel() for code in (1, 2, 3)]
    packed = np.bitwise_or.reduce(codes.reshape(-1, 4) << SHIFTS, axis=1)
    return {"codes": tensor(packed), "bytes": tensor(np.concatenate(sent))}


def _apply(before: Tensor, packed: NDArray[Any], sent: NDArray[Any]) -> Tensor:
    words = _words(before)
    codes = ((packed[:, None] >> SHIFTS) & 3).ravel()[: len(words)]
    lower = np.zeros((len(words), words.itemsize), np.uint8)
    for code in (1, 2, 3):
        places, length = np.flatnonzero(codes == code), LENGTHS[words.itemsize][code]
        part, sent = np.split(sent, [len(places) * length])
        lower[places, :length] = part.reshape(len(places), length)
    if len(sent):
        raise ValueError(f"the patch has {len(sent)} bytes more than its codes ask for")
    return Tensor(before.dtype, before.shape, (words ^ lower.view(words.dtype).ravel()).tobytes())


def _words(values: Tensor) -> NDArray[Any]:
    return np.frombuffer(values.data, f"<u{ITEM_BYTES[values.dtype]}")
