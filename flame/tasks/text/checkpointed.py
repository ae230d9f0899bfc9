"""Backpropagation in less memory: activations are computed again on the way back instead of kept.

It costs about one more forward pass, and needs the activations of one layer at a time (Chen et al.,
"Training deep nets with sublinear memory cost", 2016). The gradient has the same bits. The
checkpointing of transformers works only in training mode, which would also turn dropout on.
"""

from copy import copy
from functools import partial

from torch import nn
from torch.utils.checkpoint import checkpoint

from flame.errors import ConfigError
from flame.tasks.text.parts import replace_children


def recomputing(model: nn.Module) -> nn.Module:
    """A shallow copy whose layers keep only their inputs. Raises ConfigError if it has none."""
    if not any(isinstance(each, nn.ModuleList) for each in model.modules()):
        raise ConfigError(
            "`method.checkpointed` doesn't work here: what trains has no layers", "remove it"
        )
    return _with_checkpoints(model)


def _with_checkpoints(module: nn.Module) -> nn.Module:
    change = _checkpointed if isinstance(module, nn.ModuleList) else _with_checkpoints
    children = {name: change(each) for name, each in module.named_children()}
    return replace_children(module, children) if children else module  # a copy has no kernel


def _checkpointed(layer: nn.Module) -> nn.Module:
    new = copy(layer)
    new.forward = partial(checkpoint, layer.forward, use_reentrant=False)
    return new
