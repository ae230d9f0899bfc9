"""Whether a model's Python does nothing but call torch, so that nobody misses it if it is left out.

torch's own layers qualify, unless they have hooks. A function of the user's does if it stores
nothing, and names only numbers, torch's operations and the parts of its own module. So it can't
count its calls, print, draw from another generator, or hand a tensor to NumPy.
"""

import builtins
import dis
from collections.abc import Mapping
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
HOOKS = ("forward_hooks", "forward_pre_hooks", "backward_hooks", "backward_pre_hooks")


class PureTorchCheck:
    """Checks the code of a module, and remembers the constants that this code names.

    trusted: packages whose code counts as torch's own.
    """

    def __init__(self, module: nn.Module, trusted: tuple[str, ...] = ()) -> None:
        self._module, self._homes = module, (*TORCH_HOMES, *trusted)
        self._constants: dict[tuple[int, str], tuple[Mapping[str, Any], Any]] = {}

    def may_leave_out(self, loss: Any) -> bool:
        """Whether the Python of the module and of its loss qualifies. loss: None for flame's."""
        try:
            return self.has_only_torch() and (loss is None or self._is_pure_method(loss))
        except AttributeError:  # a later torch may lack a private name that these read
            return False

    def has_only_torch(self) -> bool:
        """Whether a pass through the module and back runs only such code."""
        if any(getattr(modules, f"_global_{hooks}") for hooks in HOOKS):
            return False
        return all(map(self._is_plain_layer, self._module.modules())) and all(
            type(each) is nn.Parameter
            and not (each._backward_hooks or each._post_accumulate_grad_hooks)
            for each in self._module.parameters()
        )

    def changed_value(self) -> str | None:
        """Return the name of a constant that other code, such as `augment`, has changed since."""
        for (_, name), (holder, value) in self._constants.items():
            now = holder.get(name)
            if now is not value and not (type(now) is type(value) and now == value):
                return name
        return None

    def _is_plain_layer(self, layer: nn.Module) -> bool:
        kind = type(layer)
        is_hooked = any(getattr(layer, f"_{hooks}") for hooks in HOOKS) or layer._compiled_call_impl
        if is_hooked or "forward" in vars(layer) or kind.__call__ is not nn.Module.__call__:
            return False
        if self._has_other_code(layer):
            return False
        is_torchs = self._is_torchs(kind) and self._is_torchs(kind.forward)
        return is_torchs or self._is_pure_method(layer.forward)

    def _is_torchs(self, code: Any) -> bool:
        if type(code) is partial and all(map(_is_constant, (*code.args, *code.keywords.values()))):
            code = code.func
        home = getattr(code, "__module__", None) or ""
        return home == "torch" or home.startswith(self._homes)

    def _has_other_code(self, layer: nn.Module) -> bool:
        """Whether it holds a function of the user's, such as an `activation`, or has a method that
        another layer could call under the name of an operation, such as `normalize`.
        """
        if any(callable(each) and not self._is_torchs(each) for each in vars(layer).values()):
            return True
        own_classes = (kind for kind in type(layer).__mro__ if not self._is_torchs(kind))
        return any(_is_operation(name) for kind in own_classes for name in vars(kind))

    def _is_pure_method(self, method: Any) -> bool:
        return type(method) is MethodType and self._is_pure(method.__func__, method.__self__)

    def _is_pure(self, function: Any, owner: Any) -> bool:
        if type(function) is not FunctionType:
            return False
        defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
        return all(map(_is_constant, defaults)) and all(
            self._is_allowed(each, function.__globals__, owner)
            for each in dis.get_instructions(function)
        )

    def _is_allowed(self, instruction: dis.Instruction, names: dict[str, Any], owner: Any) -> bool:
        operation, name = instruction.opname, instruction.argval
        if operation == "LOAD_GLOBAL":
            holder = names if name in names else vars(builtins)
            return name in holder and self._may_be_global(holder, name)
        if operation in ("LOAD_ATTR", "LOAD_METHOD"):
            return self._may_be_attribute(name, owner)
        if type(name) is tuple and UNSEEN_COPY in name:
            return False
        return operation.startswith("STORE_FAST") or not operation.startswith(FORBIDDEN)

    def _may_be_global(self, holder: Mapping[str, Any], name: str) -> bool:
        return any(holder[name] is each for each in HARMLESS) or self._note_constant(holder, name)

    def _may_be_attribute(self, name: str, owner: Any) -> bool:
        """The code doesn't tell whose attribute it is, so the owner's comes before torch's."""
        if name in vars(owner):
            return name == "training" or self._note_constant(vars(owner), name)
        if hasattr(type(owner), name) and not hasattr(nn.Module, name):
            return False
        if hasattr(owner, name) and isinstance(getattr(owner, name), nn.Module | Tensor):
            return isinstance(owner, nn.Module)  # the parts of a task haven't been checked
        return name in OF_TENSORS or (_is_operation(name) and name not in READING_UNSEEN)

    def _note_constant(self, holder: Mapping[str, Any], name: str) -> bool:
        """Remember a value if it is a constant. Returns whether it is."""
        if is_constant := _is_constant(holder[name]):
            self._constants[id(holder), name] = holder, holder[name]
        return is_constant


def _is_operation(name: str) -> bool:
    is_known = hasattr(torch._C._VariableFunctions, name) or hasattr(functional, name)
    return is_known and not name.startswith("_")


def _is_constant(value: Any) -> bool:
    if type(value) is tuple:
        return all(map(_is_constant, value))
    return isinstance(value, PLAIN_VALUES)
