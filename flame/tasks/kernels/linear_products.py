"""Ways to compute x W^T + b on the CPU, for a weight W that never changes.

torch's own `linear` rearranges W for the processor in every call. oneDNN, which comes with torch,
can do that once ("packing"), but torch offers it only through the operators of its compiler. They
are private, so `flame.tasks.kernels.int16_product` tries them before they are used.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import linear

USUAL_ROWS = 512
"""The number of rows of x for which oneDNN chooses its layout. Any other number works too."""
ROW_DIGITS = 5
"""The number of rows is rounded up to so many binary digits. oneDNN compiles and keeps a routine of
about a megabyte for each shape, and batches of texts have ever new lengths.
"""


@dataclass(frozen=True)
class Product(ABC):
    """dtype: to which x and W are rounded."""

    name: str
    dtype: torch.dtype

    def why_missing(self) -> str | None:
        """Return what this machine lacks for it, if that is known without a trial."""
        return None

    @abstractmethod
    def prepare(self, weight: Tensor) -> Any:
        """Return a copy of W (outputs, inputs) in the form that `multiply` takes."""

    @abstractmethod
    def multiply(self, x: Tensor, prepared: Any, bias: Tensor | None) -> Tensor:
        """(..., inputs) to (..., outputs), both in float32."""


class FloatProduct(Product):
    """With a routine of torch. It sums in float32, and rounds the result to `dtype` too."""

    @abstractmethod
    def multiply_rows(self, x: Tensor, prepared: Tensor, bias: Tensor | None) -> Tensor:
        """(rows, inputs) to (rows, outputs), both in `dtype`. The bias is in float32."""

    def multiply(self, x: Tensor, prepared: Tensor, bias: Tensor | None) -> Tensor:
        rows = x.shape[:-1].numel()
        if padded_rows(rows) == rows:
            padded = x.to(self.dtype).reshape(rows, -1).contiguous()
        else:
            padded = x.new_empty((padded_rows(rows), x.shape[-1]), dtype=self.dtype)
            padded[:rows].view(x.shape).copy_(x)
            padded[rows:].zero_()
        result = self.multiply_rows(padded, prepared, bias)
        # A slice would be a view, which autograd wouldn't let the model change in place.
        return result.resize_(*x.shape[:-1], result.shape[-1]).float()


def padded_rows(rows: int, digits: int = ROW_DIGITS) -> int:
    """Return the next number of rows that has a routine of its own."""
    step = 1 << max(0, rows.bit_length() - digits)
    return -(-rows // step) * step


class PackedProduct(FloatProduct):
    """With a weight that oneDNN has packed."""

    def prepare(self, weight: Tensor) -> Tensor:
        rounded = weight.to(self.dtype).contiguous()
        packed: Tensor = torch.ops.mkldnn._reorder_linear_weight(rounded, USUAL_ROWS)
        return packed

    def multiply_rows(self, x: Tensor, prepared: Tensor, bias: Tensor | None) -> Tensor:
        result: Tensor = torch.ops.mkldnn._linear_pointwise(x, prepared, bias, "none", [], "")
        return result


class RoundedProduct(FloatProduct):
    """With a rounded copy of the weight, through public functions only."""

    def prepare(self, weight: Tensor) -> Tensor:
        return weight.to(self.dtype).contiguous()

    def multiply_rows(self, x: Tensor, prepared: Tensor, bias: Tensor | None) -> Tensor:
        return linear(x, prepared, None if bias is None else bias.to(self.dtype))


PACKED_FLOAT32 = PackedProduct("packed float32", torch.float32)
PACKED_BFLOAT16 = PackedProduct("packed bfloat16", torch.bfloat16)
UNPACKED_BFLOAT16 = RoundedProduct("unpacked bfloat16", torch.bfloat16)
