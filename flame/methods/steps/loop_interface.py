"""What all loops of local steps have in common: on vectors, in a torch module, or in a stack."""

from collections.abc import Callable
from typing import Any, cast

from flame.methods.method import Given

Correction = Callable[[Any, Any, Given], Any]
"""A method's `correct_gradient`."""


def per_tensor[Hook: Callable[..., Any]](correct_gradient: Hook) -> Hook:
    """Declare that a `correct_gradient` treats each value alone, and works on torch tensors too.

    It then gets one tensor of the module at a time, and nothing is copied from the device.
    """
    cast(Any, correct_gradient).per_tensor = True
    return correct_gradient
