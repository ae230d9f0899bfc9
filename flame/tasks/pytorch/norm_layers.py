"""Finds the parameters and the running statistics of normalisation layers."""

from collections.abc import Iterable

from torch import nn
from torch.nn.modules.batchnorm import _NormBase


def statistics_of(module: nn.Module) -> tuple[str, ...]:
    """Return the names of the running means and variances of the norms that train."""
    return tuple(
        name
        for prefix, norm in module.named_modules()
        if isinstance(norm, _NormBase) and not is_frozen(norm)
        for name, values in norm.named_buffers(prefix)
        if values.is_floating_point()
    )


def keep_frozen_statistics(module: nn.Module) -> None:
    """A frozen batch norm keeps its pretrained statistics, which an adapter couldn't carry."""
    for part in module.modules():
        if isinstance(part, _NormBase) and is_frozen(part):
            part.register_forward_pre_hook(_keep_statistics)


def _keep_statistics(norm: nn.Module, inputs: object) -> None:
    norm.eval()


def is_frozen(module: nn.Module) -> bool:
    """Whether it has parameters, and none of them trains."""
    return {each.requires_grad for each in module.parameters()} == {False}


# ---- Finds the parameters of normalisation layers.


def norms_among(names: Iterable[str], module: nn.Module) -> tuple[str, ...]:
    """Return the names whose layer has a class name with `Norm`."""
    layers = [name for name, each in module.named_modules() if "Norm" in type(each).__name__]
    return tuple(name for name in names if name.rpartition(".")[0] in layers)
