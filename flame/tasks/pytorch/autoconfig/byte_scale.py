"""Finds bytes that flame would wrongly divide by 255, in a task without `scale_bytes`.

Whether a model divides them again shows at its first layer with weights. The model gets a batch
twice, the second time with the pictures in another order. The first layer is the first use of a
weight whose input then differs, so layers for other inputs don't count.
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import deepcopy
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from flame.system.warning import Refusal
from flame.tasks.pytorch.autoconfig.loss_probe import leaves_unit, same_draws
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.model import Model, are_bytes
from flame.tasks.pytorch.nested_tensors import map_tensors, paired_tensors, tensors

LEAST_CONTRAST = 1 / 30
"""Pictures that are divided twice differ by 1/255, or a few times that if they are standardised."""
NO_LAYERS = Tensor.to, Tensor.type_as, Tensor.sub, Tensor.div  # a pixel mean may be a parameter
KEEP = "`scale_bytes = True` keeps the division"
IF_RIGHT = (
    "If the bytes have that scale as they are, add `scale_bytes = False` to the task, or"
    " `scale_bytes = True` if they have it after the division"
)
DRAWS = 16


def doubts_on_division(
    model: Model, name: str, batches: Callable[[], Iterator[Samples]]
) -> Iterator[Refusal]:
    """batches: of the dataset `name`. The first one settles the matter for usual pictures."""

    def for_any(place: int, holds: Callable[[Samples, Tensor], object]) -> bool:
        return any(holds(samples, [*tensors(samples.x)][place]) for samples in batches())

    contrast: Callable[..., float] = partial(_contrast, model)
    places = [at for at, each in enumerate(tensors(next(batches()).x)) if are_bytes(each)]
    for place in places:
        is_mask = not for_any(place, lambda _, x: (x > 1).any())
        if is_mask and for_any(place, lambda _, x: x.any()):
            yield Refusal(
                f"an input of `{name}` has bytes of only 0 and 1, as a mask does, but flame divides"
                " bytes by 255",
                "give that input as floats, or add `scale_bytes = False` to the task, which divides"
                f" no input; {KEEP}",
            )
            return  # pictures that are multiplied by a divided mask would seem faint too
    for place in places:
        is_faint = not for_any(place, lambda *batch: contrast(*batch, 255) >= LEAST_CONTRAST)
        if is_faint and for_any(place, lambda *batch: contrast(*batch, 1)):  # else it is unused
            yield Refusal(
                f"flame divides the bytes of `{name}` by 255, and then the model's first layer gets"
                " nearly equal pictures, as if the model divided them again",
                f"add `scale_bytes = False` to the task; {KEEP}",
            )


def doubt_on_scored_bytes(scored: Any, tests: Iterable[Samples]) -> Iterator[Refusal]:
    """scored: inputs that are scored beside the test set. They never pass through `augment`."""
    if _are_on_two_scales(scored, (samples.x for samples in tests)):
        yield Refusal(
            "the rows that are scored beside the test set are bytes, which flame divides by 255,"
            " but the test set has floats outside 0 to 1, and `augment` scales no scored rows",
            "give these rows as floats on the scale of the test set, and don't scale them in"
            f" `augment`. {IF_RIGHT}",
        )


def doubt_on_trained_scale(
    model: Model, stored: Samples, trained: Any, tests: Iterable[Samples]
) -> Iterator[Refusal]:
    """stored: a batch of the training set. trained: its inputs after `augment`."""
    if _are_on_two_scales(trained, (samples.x for samples in tests)):
        sides = "trains on", "is tested on"
    elif _are_on_two_scales(model.tested, [trained]) and _is_lasting(model, stored):
        sides = "is tested on", "trains on"
    else:
        return
    yield Refusal(
        f"the model {sides[0]} bytes, which flame divides by 255, but {sides[1]} floats outside 0"
        " to 1",
        f"normalise both alike, best in the model. {IF_RIGHT}",
    )


def _are_on_two_scales(x: Any, others: Iterable[Any]) -> bool:
    """Whether the inputs have bytes where any of the others has floats outside 0 to 1."""
    pairs = (pair for other in others for pair in paired_tensors(x, other))
    floats = (other for one, other in pairs if are_bytes(one) and other.is_floating_point())
    return any(map(are_bytes, tensors(x))) and any(map(leaves_unit, floats))


def _is_lasting(model: Model, stored: Samples) -> bool:
    """Whether floats leave 0 to 1 by their scale. Noise would move black pixels both ways."""
    if model.augment is None:
        return True
    black = map_tensors(lambda each: each * 0 if each.dim() == 4 else each, stored.x)
    with suppress(Exception):  # user code may raise anything for a batch that it never meets
        drawn = [model.augmented(*deepcopy((black, stored.y)))[0] for _ in range(DRAWS)]
        pairs = (pair for x in drawn for pair in paired_tensors(model.tested, x))
        pixels = torch.cat([other.flatten() for one, other in pairs if are_bytes(one)])
        return bool(pixels.min() < 0 and pixels.max() <= 0)
    return False


def _contrast(model: Model, samples: Samples, pictures: Tensor, divisor: int) -> float:
    """Return by how much an input of the first layer differs at most; 0 if none is seen."""

    def inputs(values: Tensor) -> list[Tensor]:
        x = map_tensors(lambda each: values / divisor if each is pictures else each, samples.x)
        seen = _LayerInputs(model.module)
        with same_draws(model.device), torch.no_grad(), _without_compiling(), seen:
            model.outputs(model.place(x), model.place(samples.y))
        return seen.inputs

    others = pictures.roll(1, 0) if len(pictures) > 1 else pictures.flip(2)
    with suppress(Exception):  # user code may raise anything for a batch that it never meets
        for one, other in zip(inputs(pictures), inputs(others), strict=False):
            if (gap := float((one.float() - other.float()).abs().max())) > 0:
                return gap
    return 0.0


def _without_compiling() -> AbstractContextManager[Any]:
    """A compiled model would use up its recompilations. Any other is spared the slow import."""
    is_loaded = "torch._dynamo" in sys.modules
    return torch.compiler.set_stance("force_eager") if is_loaded else nullcontext()


class _LayerInputs(TorchFunctionMode):
    """Lists the tensors that are computed with together with a weight."""

    def __init__(self, module: nn.Module) -> None:
        super().__init__()
        self._weights = {id(each): each for each in tensors([*module.parameters()])}
        self.inputs: list[Tensor] = []

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        given = [*tensors([args, kwargs])]
        others = [each for each in given if id(each) not in self._weights]
        if len(others) < len(given) and func not in NO_LAYERS:
            self.inputs += (each.clone() for each in others)
        result = func(*args, **(kwargs or {}))
        if given and not others:  # such as `weight.T`
            self._weights |= {id(each): each for each in tensors(result)}
        return result
