"""The setting `trainable`: which parameters of a language model train, beside the classifier."""

from collections.abc import Sequence
from typing import Annotated, Any, ClassVar, Literal

from pydantic import BeforeValidator, Field, NonNegativeInt, PositiveFloat, PositiveInt

from flame.errors import Misfit
from flame.policies.policy import Frozen, Listed


class Head(Frozen):
    """The classifier on top."""

    type: Literal["head"] = "head"
    last_layers: ClassVar[int] = 0


class Layers(Frozen):
    """last_layers: how many of the last encoder layers train; 0 for all."""

    last_layers: NonNegativeInt = 0


class BitFit(Layers):
    """Every bias (Ben Zaken et al., ACL 2022)."""

    type: Literal["bitfit"] = "bitfit"


class Lora(Layers):
    """Low-rank additions to query and value (Hu et al., ICLR 2022).

    r: the rank of the added matrices.
    alpha: their product is scaled by alpha / r.
    """

    type: Literal["lora"] = "lora"
    r: PositiveInt = 8
    alpha: PositiveFloat = 16.0


class PeftLora(Frozen):
    """LoRA of the library peft, on any architecture.

    r, alpha, dropout: rank, scale, and dropout of its inputs.
    target_modules: names, a regular expression, or `all-linear`. None is peft's choice for the
        architecture, or `all-linear` where it has none.
    r: the rank of the added matrices.
    alpha: their product is scaled by alpha / r.
    dropout: the dropout of their inputs.
    base_dtype: the precision of the frozen weights. What trains is always float32.
    """

    type: Literal["peft_lora"] = "peft_lora"
    r: PositiveInt = 8
    alpha: PositiveFloat = 16.0
    dropout: Annotated[float, Field(ge=0, lt=1)] = 0.0
    target_modules: str | Listed[str] | None = None
    base_dtype: Literal["float32", "bfloat16"] = "float32"
    last_layers: ClassVar[int] = 0


class Adapter(Layers):
    """A bottleneck after the feed-forward block (Houlsby et al., ICML 2019).

    reads: its input. `feed_forward` is the output of that block. `layer_norm` is the output of the
        whole layer, whose last norm is then applied again with the adapter's addition (Pfeiffer et
        al., EACL 2021; `seq_bn` in the library adapters).
    width: the width of the bottleneck.
    activation: the function inside the bottleneck.
    """

    type: Literal["adapter"] = "adapter"
    width: PositiveInt = 8
    activation: Literal["gelu", "relu"] = "gelu"
    reads: Literal["feed_forward", "layer_norm"] = "feed_forward"


class Everything(Layers):
    """All parameters."""

    type: Literal["all"] = "all"


def _spelled_out(value: object) -> object:
    return {"type": value} if isinstance(value, str) else value


def parse_lora_or(names: Sequence[str], value: Any, model: str) -> Any:
    """Parse `trainable` of a whole model of transformers, where `lora` can only mean that of peft.

    names: the other choices. model: what it is, in words.
    """
    value = _spelled_out(value)
    if not isinstance(value, dict):
        return value
    if any(value == {"type": name} for name in names):
        return value["type"]
    if value.get("type", "lora") not in ("lora", "peft_lora"):
        raise Misfit(f"{model} trains `peft_lora` or `{'` or `'.join(names)}`", "use one of them")
    return PeftLora.model_validate(value | {"type": "peft_lora"})


Trainable = Annotated[
    Head | BitFit | Lora | PeftLora | Adapter | Everything,
    Field(discriminator="type"),
    BeforeValidator(_spelled_out),
]
