"""How earlier releases read a task, so that their stored runs go on as they began.

They took `logits` or the first output, told its kind by the shapes and by its last operation, and
ignored only the label -100 (`inference: by_shape`).
"""

from dataclasses import replace

import torch
from torch import Tensor

from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import (
    Binary,
    Classes,
    Criterion,
    Regression,
    class_axes,
    is_paired,
    logits_of,
)
from flame.tasks.pytorch.inference.calling import Caller
from flame.tasks.pytorch.inference.probe import Probe, last_step
from flame.tasks.pytorch.inference.readings import Labels, Reading
from flame.tasks.pytorch.weights import Buffers


def old_reading(probe: Probe, labels: Labels, verified: Reading | None) -> Reading | None:
    """verified: what the task's own loss shows; it told a shift, and a squared error, then too."""
    output, y = logits_of(probe.outputs), probe.y
    path = next((path for path in probe.tensors if probe.tensors[path] is output), None)
    if output is None or path is None or not isinstance(y, Tensor):
        return None
    step, shown = last_step(output), verified.criterion if verified else None
    criterion: Criterion
    if is_paired(output, y) and y.is_floating_point():
        is_squashed = probe.model.loss is None and step.startswith(("Sigmoid", "Softmax"))
        if labels.odd or is_squashed or isinstance(shown, Regression):
            criterion = Regression()
        elif labels.are_rows_one_hot():
            criterion = Classes(one_hot=True)
        else:
            criterion = Binary(step.startswith("Sigmoid"))
    elif is_paired(output, y) and not labels.odd:
        criterion = Binary(step.startswith("Sigmoid"))
    elif not (is_paired(output, y) or y.is_floating_point()) and (axes := class_axes(output, y)):
        axis = 1 if step.startswith("Convolution") and 1 in axes else axes[0]
        criterion = Classes(axis, isinstance(shown, Classes) and shown.shifted, output.dim() > 2)
    else:
        return None
    if isinstance(criterion, Classes) and isinstance(shown, Classes):
        criterion = replace(criterion, probabilities=shown.probabilities)  # the same accuracy
    return Reading(path, criterion)


@torch.no_grad()
def repeat_old_trial(caller: Caller, tried: dict[str, Samples]) -> None:
    """Change the first weights as the old trial did, if the module changes them in `forward`."""
    model = caller.model
    for name, samples in tried.items():
        caller.outputs(name, samples)
    buffers = Buffers(model.module, model.device)
    model.set_mode(True)
    caller.outputs(*next(iter(tried.items())))
    model.set_mode(False)
    buffers.reset()
