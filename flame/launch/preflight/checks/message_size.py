"""Refuses a real run whose weights or updates wouldn't fit into a message."""

from math import prod

from flame.config.condition import Condition
from flame.config.upload_format import padding_for, uploads_of
from flame.core.tensor import ITEM_BYTES
from flame.errors import ConfigError
from flame.tasks.task import Facts

MIB = 1 << 20


def oversized_message(condition: Condition, facts: Facts) -> ConfigError | None:
    """Return the error if a message is sure to be too large. Arrays of unknown size don't count."""
    from flame.real.transport import chunks

    is_rounded = condition.payload.wire_dtype == "bf16"

    def on_the_wire(dtype: str, shape: tuple[int, ...], exact: bool = False) -> int:
        is_halved = is_rounded and dtype.startswith("float") and not exact
        return prod(shape) * ITEM_BYTES["bfloat16" if is_halved else dtype]

    uploaded = uploads_of(condition, facts).specs.values()
    sizes = {
        "the weights": sum(on_the_wire(part.dtype, part.shape) for part in facts.init.values()),
        "the arrays of an update": sum(
            on_the_wire(spec.dtype, spec.shape, spec.exact) for spec in uploaded if not spec.at_most
        ),
    }
    most = chunks.OPEN_BYTES // 2
    for what, computed in sizes.items():
        nbytes = computed + padding_for(condition, computed)
        if nbytes >= most:
            rounding = "" if is_rounded else "send them in 16 bits (`payload.wire_dtype: bf16`), "
            return ConfigError(
                f"{what} have {nbytes / MIB:.0f} MiB, but a message of a real run must be under"
                f" {most / MIB:.0f} MiB",
                f"train fewer parameters, as with LoRA, {rounding}or only simulate",
            )
    return None
