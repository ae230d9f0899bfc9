"""Counts the passes that a user's loop makes through the task's model, with torch's hooks.

A call of the model is a pass, and so is a call of its first layer, for a loop that takes the model
apart. Copies of the model keep the hooks. A pass has trained once a gradient comes back through its
outputs; until then it has only looked at its samples. They are known if its input has rows as large
as those of the client's batches.

A loop can also compute with the weights themselves, and a compiled or scripted model shows no
passes. A gradient that reaches the last weight through no pass reveals that. The job then costs a
batch for each optimizer step or backward pass, or its declared time if these don't show either.
"""

import weakref
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, NamedTuple, Self

import torch
from torch import Tensor, nn

from flame.tasks.pytorch.nested_tensors import is_scripted, tensors

BEFORE_SCRIPTING = "__prepare_scriptable__"


class ModelPass(NamedTuple):
    """samples: None if they aren't known. moment: is equal for the passes of one step."""

    number: int
    samples: int | None
    moment: int


class PassCounter:
    """The passes of one job.

    moment: the client advances it with each batch and each step.
    made: all passes.
    trained: those that a gradient has come back through, each with the id of that gradient.
    gradients: the ids of those that have reached the last weight.
    """

    def __init__(self) -> None:
        self.moment = 0
        self.made: list[ModelPass] = []
        self.trained: dict[tuple[ModelPass, int], None] = {}
        self.gradients: set[int] = set()
        self._row_sizes: set[int] = set()
        self._is_in_model = False

    def __deepcopy__(self, memo: object) -> Self:
        return self

    @contextmanager
    def watching(self, model: nn.Module, last_weight: Tensor) -> Iterator[None]:
        with ExitStack() as hooks:
            add = hooks.enter_context
            if last_weight.requires_grad:
                add(last_weight.register_hook(self._note_gradient))  # type: ignore[no-untyped-call]
            if _takes_hooks(model):
                add(model.register_forward_pre_hook(self._enter_model))
                add(model.register_forward_hook(self._leave_model, with_kwargs=True))
            if (layer := _first_layer(model)) is not model and _takes_hooks(layer):
                add(layer.register_forward_hook(self._note_pass, with_kwargs=True))
            for module in filter(_takes_hooks, (model, layer)):
                if not hasattr(module, BEFORE_SCRIPTING):
                    vars(module)[BEFORE_SCRIPTING] = HookRemover(module)
                    hooks.callback(vars(module).pop, BEFORE_SCRIPTING)
            yield

    def note_batch(self, x: Any, samples: int) -> None:
        self.moment += 1
        if (shape := _first_shape(x))[:1] == (samples,):
            self._row_sizes.add(shape[1:].numel())

    @property
    def is_complete(self) -> bool:
        """Whether the loop has trained, and only in passes whose samples are known."""
        seen = {gradient for _, gradient in self.trained}
        are_known = all(each.samples is not None for each, _ in self.trained)
        return bool(seen) and seen >= self.gradients and are_known

    def _enter_model(self, model: nn.Module, args: Any) -> None:
        if not torch.compiler.is_compiling():
            self._is_in_model = True

    def _leave_model(self, model: nn.Module, args: Any, named: Any, outputs: Any) -> None:
        if not torch.compiler.is_compiling():
            self._is_in_model = False
            self._note_pass(model, args, named, outputs)

    def _note_pass(self, module: nn.Module, args: Any, named: Any, outputs: Any) -> None:
        if torch.compiler.is_compiling() or self._is_in_model or _current_gradient() >= 0:
            return  # within a gradient, a checkpoint repeats a pass
        shape, is_mapped = _first_shape(*args, named), torch._C._are_functorch_transforms_active()
        has_rows = bool(shape) and shape[1:].numel() in self._row_sizes and not is_mapped
        made = ModelPass(len(self.made), int(shape[0]) if has_rows else None, self.moment)
        self.made.append(made)
        for output in tensors(outputs):
            if output.grad_fn is not None:
                output.grad_fn.register_prehook(partial(self._note_training, made))

    def _note_training(self, made: ModelPass, gradients: Any) -> None:
        self.trained[made, _current_gradient()] = None

    def _note_gradient(self, gradient: Tensor) -> None:
        self.gradients.add(_current_gradient())


class HookRemover:
    """An older torch has `jit.script`. That calls this first, and couldn't compile the hooks."""

    def __init__(self, module: nn.Module) -> None:
        self._module = weakref.ref(module)  # a cycle would keep copies of the model in memory

    def __reduce__(self) -> tuple[Any, ...]:
        return HookRemover, (self._module(),)

    def __call__(self) -> nn.Module:
        module = self._module()
        assert module is not None
        for hooks in (module._forward_pre_hooks, module._forward_hooks):
            for key, hook in [*hooks.items()]:
                if isinstance(getattr(hook, "__self__", None), PassCounter):
                    del hooks[key]
        return module


def _current_gradient() -> int:
    """Return the id of the running backward pass; -1 outside of one."""
    return torch._C._current_graph_task_id()


def _first_shape(*inputs: Any) -> torch.Size:
    if type(first := inputs[0]) is Tensor and not first.is_nested:  # in a tenth of the time
        return first.shape
    return next((each.shape for each in tensors(inputs) if not each.is_nested), torch.Size())


def _takes_hooks(module: nn.Module) -> bool:
    """With a hook anywhere inside, torch's encoder layer would evaluate with other kernels."""
    return not (is_scripted(module) or isinstance(module, nn.TransformerEncoderLayer))


def _first_layer(module: nn.Module) -> nn.Module:
    for child in module.children() if _takes_hooks(module) else ():
        if next(child.parameters(), None) is not None:
            return _first_layer(child)
    return module
