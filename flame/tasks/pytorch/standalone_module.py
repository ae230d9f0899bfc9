"""A task's trained module, for a reader who lacks the task's data."""

from collections.abc import Mapping

import torch
from safetensors.torch import load
from torch import nn

from flame.core.rng import derive
from flame.core.tensor import Tensor
from flame.tasks.generators import seeded
from flame.tasks.pytorch.autoconfig.task_trial import frozen_digest
from flame.tasks.pytorch.nested_tensors import attribute
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.torch_mode import with_gradients
from flame.tasks.user_task import Task
from flame.tensors import safetensors_codec


@with_gradients()
def module_alone(
    task: Task, seed: int, state: Mapping[str, Tensor], frozen: str | None
) -> nn.Module | None:
    """Call only the task's `model`, and give it a run's tensors. Raises ConfigError.

    frozen: the run's digest, which vouches for the weights that were too large to be stored.

    Returns None if the module isn't known to be the run's.
    """
    with seeded(derive(seed, "init")):
        module: nn.Module = UserTask(task, Task).call("model")
    tensors, wanted = load(safetensors_codec.pack(state)), module.state_dict().keys()
    if wanted - tensors.keys() and frozen_digest(module, repr(module)) != frozen:
        return None
    try:
        for name in module.load_state_dict(tensors, strict=False).unexpected_keys:
            with torch.no_grad():  # a buffer that travels needn't be part of the state
                attribute(module, name).copy_(tensors[name])
    except RuntimeError, AttributeError:
        return None
    return module.eval()
