"""How the named tensors of an algorithm travel.

    theta, buffers   all trainable weights, and all buffers, each as one vector
    delta            the trained model, as its difference to the `theta` that the client was sent
    own/NAME         any other tensor, also a part of a weight

So a whole model has the bytes that it has with FedAvg, and `payload.up` can compress it.
`wire_dtype` rounds weights and their parts, but no other tensor: that may be a seed or a count.
"""

from collections import ChainMap
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.core.tensor import LARGE, Tensor
from flame.errors import ConfigError
from flame.hardware.message_forms import MessageForm
from flame.methods.compression import WHOLE
from flame.methods.method import Bag, Spec
from flame.methods.uploads import Uploads
from flame.policies.payload.rules import travelling
from flame.policies.policy import name_of
from flame.tensors.result_digests import as_results
from flame.vectors import Layout, dtype_name, from_bfloat16, tensor, vector

OWN = "own/"
Arrays = dict[str, NDArray[Any]]


def frozen(values: NDArray[Any]) -> Tensor:
    """Return an array as a tensor of the same shape, also if it has no axes or no entries."""
    if values.nbytes >= LARGE:
        return tensor(values)
    return Tensor(dtype_name(values.dtype), values.shape, values.tobytes())


def split(layout: Layout, flat: NDArray[Any]) -> Arrays:
    """Return views of a vector, by name."""
    return {name: flat[part].reshape(shape) for name, part, shape in layout.slices()}


def covers(layout: Layout, named: Bag) -> bool:
    """Whether there is an array for each tensor of the layout, in its shape and dtype."""
    return all(
        name in named and named[name].shape == shape and named[name].dtype == layout.dtype
        for name, _, shape in layout.slices()
    )


def frozen_among(named: Mapping[str, Any], shapes: Mapping[str, tuple[int, ...]]) -> dict[str, Any]:
    """Return the tensors that have the name and shape of a frozen weight."""
    known = (name for name in named if name in shapes) if shapes else ()
    return {name: named[name] for name in known if np.shape(named[name]) == shapes[name]}


def join(layout: Layout, named: Bag) -> NDArray[Any]:
    """Return the arrays of a layout as a new vector."""
    flat = np.empty(layout.size, layout.dtype)
    for name, part, _ in layout.slices():
        flat[part] = named[name].ravel()
    return flat


@dataclass(frozen=True)
class Wire(Uploads):
    """The messages and replies of a run.

    buffer_layout: None for a model without buffers.
    frozen: the shapes of the frozen weights, by name.
    """

    buffer_layout: Layout | None = None
    frozen: Mapping[str, tuple[int, ...]] = field(default_factory=dict, compare=False)

    @cached_property
    def specs(self) -> dict[str, Spec]:
        """Only a compressed model has arrays that are known beforehand."""
        return self.coded

    @cached_property
    def layouts(self) -> dict[str, Layout]:
        """The vectors of the model, by the name under which they travel."""
        if self.buffer_layout is None:
            return {"theta": self.layout}
        return {"theta": self.layout, "buffers": self.buffer_layout}

    @cached_property
    def shapes(self) -> dict[str, tuple[int, ...]]:
        """The shapes of all weights and buffers."""
        layouts = self.layouts.values()
        return {name: shape for layout in layouts for name, _, shape in layout.slices()}

    def flatten(self, named: Bag) -> Arrays:
        """Return named arrays under the keys with which they travel."""
        keyed: Arrays = {}
        left = dict(named)
        for key, layout in self.layouts.items():
            if covers(layout, named):
                keyed[key] = join(layout, named)
                for name in layout.names:
                    del left[name]
        return keyed | {OWN + name: values for name, values in left.items()}

    def by_name(self, keyed: Bag) -> Arrays:
        """Undo `flatten`, without a copy."""
        named: Arrays = {}
        for key, values in keyed.items():
            if key in self.layouts:
                named |= split(self.layouts[key], values)
            elif key.startswith(OWN):
                named[key.removeprefix(OWN)] = values
        return named

    def is_weight(self, key: str) -> bool:
        """Whether a key stands for weights or buffers of the model, or for a part of one."""
        return not key.startswith(OWN) or key.removeprefix(OWN) in self.shapes

    def pack(self, sent: Bag, *, is_delta_new: bool = False) -> dict[str, Tensor]:
        """Compress and round a message or a reply."""
        delta = {"delta": sent["delta"]} if "delta" in sent else {}
        packed = super().pack(delta, is_delta_new=is_delta_new) if delta else {}
        for key, values in sent.items():
            if key != "delta":
                exact = frozen(values)
                packed[key] = travelling(exact, self.wire) if self.is_weight(key) else exact
        return as_results(packed)

    def unpack(self, sent: Mapping[str, Tensor]) -> Bag:
        if "delta" in sent:
            return super().unpack(sent)
        return {key: vector(from_bfloat16(value, self.layout.dtype)) for key, value in sent.items()}

    def add_unsent(self, sent: Bag, kept: Mapping[str, Tensor]) -> Bag:
        if self.up != WHOLE and "delta" not in sent:
            raise ConfigError(
                f"`payload.up: {name_of(self.up)}` compresses the change of a whole model, but with"
                f" `method: {name_of(self.method)}` a client doesn't get and return one",
                "set `payload.up: full`, and compress the reply in `fit`",
            )
        return super().add_unsent(sent, kept)

    def reply_bytes(self, message: Mapping[str, Tensor]) -> int:
        """Return the size of a reply that has the same tensors as the message."""
        sizes = {key: value.nbytes for key, value in message.items()}
        if "theta" in sizes:
            sizes["theta"] = sum(map(self.nbytes, self.coded.values()))
        return sum(sizes.values())

    def sizes(self, named: Bag) -> tuple[int, int]:
        """Return the bytes of a message, and of a reply with its tensors, without packing it."""

        def size(name: str) -> int:
            is_rounded = self.wire == "bf16" and name in self.shapes
            values = named[name]
            return 2 * values.size if is_rounded and values.dtype.kind == "f" else values.nbytes

        down = sum(map(size, named))
        if not covers(self.layout, named):
            return down, down
        coded = sum(map(self.nbytes, self.coded.values()))
        return down, down - sum(map(size, self.layout.names)) + coded

    def form(self, named: Bag) -> MessageForm:
        return MessageForm.of(named, ChainMap(self.shapes, self.frozen))  # type: ignore[arg-type]

    @cached_property
    def sizes_of_model(self) -> tuple[int, int]:
        return self.sizes(self._blank_model())

    @cached_property
    def form_of_model(self) -> MessageForm:
        return self.form(self._blank_model())

    def _blank_model(self) -> Arrays:
        return {
            name: np.broadcast_to(np.zeros((), layout.dtype), shape)
            for layout in self.layouts.values()
            for name, _, shape in layout.slices()
        }

    def fault(self, sent: Mapping[str, Tensor], seed: int) -> str | None:
        """Say what is wrong with a reply. Only the vectors of the model have fixed shapes."""
        for key, layout in self.layouts.items():
            if key in sent and sent[key].shape != (layout.size,):
                return f"has {sent[key]} as its `{key}`, but the model has {layout.size} values"
        coded = {key: sent[key] for key in sent if key not in self.layouts and key[:4] != OWN}
        if not coded:
            return None
        return Uploads(self.method, self.layout, self.wire, None, self.up).fault(coded, seed)


def reply_norm(keyed: Bag) -> float:
    """Return the Euclidean norm over all floating-point arrays of a reply."""
    floats = [values for values in keyed.values() if values.dtype.kind == "f"]
    return float(np.sqrt(sum(np.square(values, dtype=np.float64).sum() for values in floats)))
