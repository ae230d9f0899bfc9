"""Whether a model's Python does nothing but call torch, so that nobody misses it if it is left out.

torch's own layers qualify, unless they have hooks. A function of the user's does if it stores
nothing, and names only numbers, torch's operations and the parts of its own module. So it can't
count its calls, print, draw from another generator, or hand a tensor to NumPy.
"""

import builtins
import dis
from functools import partial
from types import FunctionType, MethodType
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.modules import module as modules

PLAIN_VALUES = (int, float, str, type(None))
HARMLESS = (torch, nn, functional, len, range, zip, enumerate)
OF_TENSORS = {"shape", "size", "dim", "ndim", "dtype", "device", "T", "view", "view_as", "expand"}
OF_TENSORS |= {"repeat", "contiguous", "to", "float", "long", "float32", "nn", "functional"}
"""Attributes that may be named besides the operations of `torch` and `torch.nn.functional`."""
READING_UNSEEN = {"tensor_split"}
"""Operations that read the values of a tensor without a kernel that a recording would see."""
UNSEEN_COPY = "non_blocking"
"""A copy to a GPU with this keyword doesn't wait, so no trial would see that it spoils a graph."""
FORBIDDEN = ("STORE_", "DELETE_", "IMPORT_", "MAKE_", "YIELD_", "LOAD_DEREF", "LOAD_NAME")
TORCH_HOMES = ("torch.nn.modules.", "torch.nn.functional", "torch._C.")
TORCHVISION = ("torchvision.models.", "torchvision.ops.")
"""The layers of its classifiers call methods of their own, but keep nothing either."""
HOOKS = ("forward_hooks", "forward_pre_hooks", "backward_hooks", "backward_pre_hooks")


def may_leave_out(module: nn.Module, loss: Any, trusted: tuple[str, ...] = ()) -> bool:
    """Whether the Python of a model and of its loss qualifies. loss: None for flame's own."""
    try:
        return has_only_torch(module, trusted) and (loss is None or calls_only_torch(loss))
    except AttributeError:  # a later torch may lack a private name that these read
        return False


def has_only_torch(module: nn.Module, trusted: tuple[str, ...] = ()) -> bool:
    """Whether a pass through the module and back runs only such code.

    trusted: packages whose code counts as torch's own.
    """
    if any(getattr(modules, f"_global_{hooks}") for hooks in HOOKS):
        return False
    return all(_is_plain_layer(each, trusted) for each in module.modules()) and all(
        type(each) is nn.Parameter
        and not (each._backward_hooks or each._post_accumulate_grad_hooks)
        for each in module.parameters()
    )


def _is_plain_layer(layer: nn.Module, trusted: tuple[str, ...]) -> bool:
    kind = type(layer)
    is_hooked = any(getattr(layer, f"_{hooks}") for hooks in HOOKS) or layer._compiled_call_impl
    if is_hooked or "forward" in vars(layer) or kind.__call__ is not nn.Module.__call__:
        return False
    if _has_other_code(layer, trusted):
        return False
    is_torchs = _is_torchs(kind, trusted) and _is_torchs(kind.forward, trusted)
    return is_torchs or calls_only_torch(layer.forward)


def _is_torchs(code: Any, trusted: tuple[str, ...]) -> bool:
    if type(code) is partial and all(map(_is_constant, (*code.args, *code.keywords.values()))):
        code = code.func
    home = getattr(code, "__module__", None) or ""
    return home == "torch" or home.startswith((*TORCH_HOMES, *trusted))


def _has_other_code(layer: nn.Module, trusted: tuple[str, ...]) -> bool:
    """Whether it holds a function of the user's, such as an `activation`, or has a method that
    another layer could call under the name of an operation, such as `normalize`.
    """
    if any(callable(each) and not _is_torchs(each, trusted) for each in vars(layer).values()):
        return True
    own_classes = (kind for kind in type(layer).__mro__ if not _is_torchs(kind, trusted))
    return any(_is_operation(name) for kind in own_classes for name in vars(kind))


def calls_only_torch(method: Any) -> bool:
    """Whether a method of the user's qualifies."""
    if type(method) is not MethodType or type(function := method.__func__) is not FunctionType:
        return False
    defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
    if not all(map(_is_constant, defaults)):
        return False
    names = vars(builtins) | function.__globals__
    return all(_is_allowed(each, names, method.__self__) for each in dis.get_instructions(function))


def _is_allowed(instruction: dis.Instruction, names: dict[str, Any], owner: Any) -> bool:
    operation, name = instruction.opname, instruction.argval
    if operation == "LOAD_GLOBAL":
        found = names.get(name, names)
        return _is_constant(found) or any(found is each for each in HARMLESS)
    if operation in ("LOAD_ATTR", "LOAD_METHOD"):
        return _may_be_named(name, owner)
    if type(name) is tuple and UNSEEN_COPY in name:
        return False
    return operation.startswith("STORE_FAST") or not operation.startswith(FORBIDDEN)


def _may_be_named(name: str, owner: Any) -> bool:
    """The code doesn't tell whose attribute it is, so the owner's comes first, and then torch's."""
    if name in vars(owner):
        return _is_constant(vars(owner)[name])
    if hasattr(type(owner), name) and not hasattr(nn.Module, name):
        return False
    if hasattr(owner, name) and isinstance(getattr(owner, name), nn.Module | Tensor):
        return isinstance(owner, nn.Module)  # the parts of a task haven't been checked
    return name in OF_TENSORS or (_is_operation(name) and name not in READING_UNSEEN)


def _is_operation(name: str) -> bool:
    is_known = hasattr(torch._C._VariableFunctions, name) or hasattr(functional, name)
    return is_known and not name.startswith("_")


def _is_constant(value: Any) -> bool:
    if type(value) is tuple:
        return all(map(_is_constant, value))
    return isinstance(value, PLAIN_VALUES)
