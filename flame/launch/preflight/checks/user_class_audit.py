"""The audit of a user's classes: members that nothing uses, wrong signatures and reserved names.

A class is judged by its own code and that of its parents, so no other file changes the verdict. But
other code may use a member. So an unused one is a `Refusal` only if it is a function with the very
arguments of one of flame's, and is only logged if it resembles nothing.
"""

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import fields
from difflib import get_close_matches
from functools import cache
from inspect import isfunction
from pathlib import Path
from typing import Any, get_args

from flame.config.condition import Condition
from flame.config.fleet.system_model import SystemModel
from flame.errors import ALIKE, nearest
from flame.methods import Algorithm, LocalSgd, Method, Scheduler
from flame.methods.algorithm import FUNCTIONS
from flame.policies.plugins import is_built_in, outside
from flame.policies.policy import Policy
from flame.policies.setting_index import candidates
from flame.policies.unannotated_attributes import called_functions
from flame.system.annotations import annotations_of, signature
from flame.system.call_cache import memoized
from flame.system.flame_source import running_source
from flame.system.paths import is_library
from flame.system.warning import Doubt, Notice, Refusal, tell
from flame.tasks.task import TaskWarning
from flame.tasks.user_task import Task
from flame.user_code.code_copy import was_sent
from flame.user_code.used_names import UsedNames

RESERVED = {"type": "the name of the class", "source": "a digest of its code"}
LOOKED_UP: dict[type, str] = {
    Task: "tokens",
    Method: "batch_size forward_passes lower_is_better perturb shares up",
    SystemModel: "every_s lower_is_better wants_labels",
}
"""What flame reads of such a class if it is there, although the base doesn't declare it."""
LOSSES = {"loss_fn", "loss_func", "loss_function", "criterion", "compute_loss"}
OF_TRAINING = {"epochs", "local_epochs", "num_epochs", "lr", "learning_rate", "batch_size"}
"""A task that has one of these names, or of `LOSSES`, most likely means its clients to use it."""
IF_MEANT = " (if only other code calls it, begin its name with an underscore)"


class Guess(Doubt):
    """A note on an unused member that resembles nothing of flame's."""


def warn_of_classes(condition: Condition) -> None:
    """Tell what the audit finds, unless the script is in another process, which has done that."""
    if not was_sent():
        for text in (each for each in audit(condition) if not isinstance(each, Refusal)):
            category = None if isinstance(text, Guess) else TaskWarning
            tell(Notice(str(text), category, topic="settings"))


def audit(condition: Condition) -> list[str | Doubt]:
    """Return the warnings about the user's classes in a condition."""
    kinds = (*dict.fromkeys(map(type, outside(condition))),)
    return memoized((audit, kinds), lambda: [*audit_classes(*kinds)])


def wrong_signatures(condition: Condition) -> str:
    """Return the warnings that can explain a failed call."""
    return ". ".join(text for text in map(str, audit(condition)) if "wrong signature" in text)


def audit_classes(*kinds: type[Policy]) -> Iterator[str | Doubt]:
    for each in map(AuditedClass, kinds):
        yield from each.clashes()
        yield from each.unused()


class AuditedClass:
    """What a user's class adds to flame's. members: its public functions, fields and constants."""

    def __init__(self, kind: type[Policy]) -> None:
        self._kind = kind
        self._bases = [base for base in kind.__mro__ if is_built_in(base) or base in Policy.__mro__]
        own = [base for base in reversed(kind.__mro__) if base not in self._bases]
        self.members: dict[str, Any] = {}
        for base in own:
            file = getattr(sys.modules.get(base.__module__), "__file__", None)
            if not (file and is_library(Path(file))):
                named = dict.fromkeys(annotations_of(base)) | dict(vars(base))
                self.members |= {name: value for name, value in named.items() if name[0] != "_"}
        self._used = UsedNames(own)
        self._used_inside = UsedNames(
            each
            for base in own
            for each in vars(base).values()
            if isinstance(each, type) and each.__qualname__.startswith(f"{base.__qualname__}.")
        )

    def clashes(self) -> Iterator[str]:
        """Yield a warning for each reserved name and each wrong signature."""
        for name, value in self.members.items():
            it = f"`{self._kind.__name__}.{name}`"
            inherited = next((vars(base)[name] for base in self._bases if name in vars(base)), None)
            if name in RESERVED and not self._is_label(name):
                yield f"{it} is reserved: flame overwrites it with {RESERVED[name]}; rename it"
            elif not isfunction(value) or inherited is None or not self._is_called(name):
                continue
            elif isfunction(inherited):
                takes_labels = name == "augment" and _fits(value, lambda self, x, y: None)
                if not (takes_labels or _fits(value, inherited)):
                    wanted = f"def {name}({', '.join(signature(inherited).parameters)})"
                    yield f"{it} has the wrong signature; write `{wanted}`, or rename it"
            elif not isinstance(inherited, classmethod | staticmethod):
                yield f"{it} is a function, but that name is reserved for a value; rename it"

    def _is_label(self, name: str) -> bool:
        """A class may declare its `type` as flame's own do."""
        field = self._kind.model_fields.get(name)
        is_fixed = field is not None and (
            field.default == "" or len(get_args(field.annotation)) == 1
        )
        return is_fixed and name not in self._used

    def _is_called(self, name: str) -> bool:
        """flame calls neither pydantic's old functions, nor those of another family of methods."""
        if issubclass(self._kind, Method) and name in BASES:
            return name in CALLED[family_of(self._kind)]
        return not hasattr(Policy, name)

    def unused(self) -> Iterator[str | Doubt]:
        """Yield a text for each member that neither flame nor the class reads."""
        for name, member in sorted(self.members.items()):
            is_handed_on = self._used.reads_all_fields and name in self._kind.model_fields
            if name in self._used or is_handed_on or self._is_known(name):
                continue
            text = self._on_function(name) if isfunction(member) else self._on_value(name)
            if name not in self._used_inside:
                yield self._on_training(name) or text
            elif isinstance(text, Refusal):  # an inner class may mean a member of its own
                yield str(text).replace(IF_MEANT, "")

    def _on_training(self, name: str) -> str | Doubt | None:
        """Say so if a task's member has a name that is usual in a training loop."""
        is_loss = name in LOSSES and "loss" not in self.members
        if not (issubclass(self._kind, Task) and (is_loss or name in OF_TRAINING)):
            return None
        text = f"`{self._kind.__name__}.{name}` is never used, so the clients train without it"
        if not is_loss:
            return text + candidates(name, by_meaning=False)
        remedy = "define `loss(self, outputs, y)`"
        is_function = callable(self.members[name])
        return Refusal(text, remedy + IF_MEANT) if is_function else Doubt(text, remedy)

    def _on_value(self, name: str) -> str | Doubt:
        it, meant = f"`{self._kind.__name__}.{name}`", candidates(name, by_meaning=False)
        known = [each for base in self._bases for each in _declared_by(base)]
        if hint := nearest(name, known, ALIKE).strip():
            return f"{it} is never read; {hint}{meant}"
        return Guess(f"{it} is never read, by flame or by its class{meant}")

    def _on_function(self, name: str) -> str | Doubt:
        kind, alike = self._kind, self._resembled(name)
        hint = f"did you mean `{'` or `'.join(alike)}`?" if alike else ""
        if is_schedule := name == "schedule" and issubclass(kind, Method):
            hint = "derive the class from `flame.Scheduler`"
        text = f"`{kind.__name__}.{name}` is never called, by flame or by its class"
        has_similar_name = nearest(name, alike, ALIKE)
        # A task's helper may well take a `client`, as its functions for flame do.
        is_alike = has_similar_name if issubclass(kind, Task) else hint
        is_misnamed = issubclass(kind, Algorithm) and (is_schedule or has_similar_name)
        if is_alike and (is_misnamed or self._with_its_arguments(name)):
            return Refusal(text, f"{hint}{IF_MEANT}{called_functions(kind)}")
        text = f"{Doubt(text, hint)}{called_functions(kind)}"
        text += candidates(name, by_meaning=False)
        return text if is_alike else Guess(text)

    def _resembled(self, name: str) -> list[str]:
        """Return the functions that the class lacks, with a similar name or similar arguments."""
        kind, own = self._kind, self.members[name]
        lacking = [each for each in kind._functions_to_write() if each not in self.members]
        likeliest = get_close_matches(name, lacking, cutoff=ALIKE) or self._with_its_arguments(name)
        return likeliest or [
            each
            for each in lacking
            if _shape(own) and _shape(own) == _shape(getattr(kind, each, None))
        ]

    def _with_its_arguments(self, name: str) -> list[str]:
        """Return the functions that the class lacks, and that name their arguments as this does."""
        kind, own = self._kind, _arguments(self.members[name])
        lacking = (each for each in kind._functions_to_write() if each not in self.members)
        return [each for each in lacking if own and own == _arguments(getattr(kind, each, None))]

    def _is_known(self, name: str) -> bool:
        """Whether flame or pydantic reads a member, or another check speaks of it."""
        kind, decorated = self._kind, self._kind.__pydantic_decorators__
        if name in RESERVED or isinstance(self.members[name], type):
            return True
        if any(name in getattr(decorated, each.name) for each in fields(decorated)):
            return True
        if issubclass(kind, Method) and name in BASES and not self._is_called(name):
            is_named = any(str(it).startswith(f"`{name}`") for it in uncalled_functions(kind))
            return is_named or "work" in self.members
        if any(name in vars(base) or name in _declared_by(base) for base in self._bases):
            return True
        for family, names in LOOKED_UP.items():
            if issubclass(kind, family):
                return name in names.split()
        return _is_in_flame(name)


def _arguments(function: Any) -> list[str]:
    return [*signature(function).parameters][1:] if isfunction(function) else []


def _shape(function: Any) -> tuple[str, int] | None:
    """Return its first argument after `self`, and the number of all."""
    names = _arguments(function)
    return (names[0], len(names)) if names else None


def _declared_by(base: type) -> list[str]:
    return [*getattr(base, "model_fields", ()), *getattr(base, "__class_vars__", ())]


@cache
def _is_in_flame(name: str) -> bool:
    """Other policies inherit nothing, so only flame's code says what it may ask of them."""
    read = re.compile(rf'{name}(?<=[."]{name})\b'.encode())
    return any(map(read.search, running_source().values()))


def _fits(own: Any, inherited: Any) -> bool:
    """Whether a function takes the arguments of the inherited one, and in their order."""
    wanted, taken = signature(inherited).parameters, signature(own, follow_wrapped=False)
    needed = [name for name, each in wanted.items() if each.default is each.empty]
    if taken.parameters.keys() == wanted.keys():
        return [*taken.parameters][: len(needed)] == needed
    for arguments in (needed, wanted):
        with suppress(TypeError):
            return bool(taken.bind(*arguments))
    return False


# ---- Finds, by its classes alone, what a user's method defines in vain or hides.
#
# A method belongs to a family, and flame calls only the functions of that family.


FAMILIES: tuple[type[Method], ...] = (Scheduler, Algorithm, LocalSgd, Method)
LOCAL_STEPS = ("train", "optimize", "descend", "correct_gradient")
FLAT_SERVER = ("merge", "beside")
BASES: dict[str, type] = {
    **dict.fromkeys(FUNCTIONS, Algorithm),
    "schedule": Scheduler,
    **dict.fromkeys((*LOCAL_STEPS, *FLAT_SERVER), LocalSgd),
}
"""For each function, a class whose subclasses may override it."""
CALLED = {
    Scheduler: (*FUNCTIONS, "schedule"),
    Algorithm: (*FUNCTIONS, "schedule"),  # the audit warns of the last one
    LocalSgd: (*LOCAL_STEPS, *FLAT_SERVER),
    Method: FLAT_SERVER,
}


def family_of(kind: type[Method]) -> type[Method]:
    return next(each for each in FAMILIES if issubclass(kind, each))


def uncalled_functions(kind: type[Method]) -> Iterator[str | Doubt]:
    """Yield each function of another family that the class doesn't call itself."""
    family = family_of(kind)
    owners = {
        name: base
        for base in reversed(kind.__mro__)
        if not any(issubclass(each, base) for each in FAMILIES)
        for name, value in vars(base).items()
        if isfunction(value) and not name.startswith("_")
    }
    own = {name for name, base in owners.items() if not is_built_in(base)}
    called = {*CALLED[family], *(("fit", *LOCAL_STEPS) if "work" in own else ())}
    called.update(["fit"] if kind._calls_fit else [])
    idle = {name: owner for name, owner in owners.items() if name in BASES and name not in called}
    if not idle:
        return
    from flame.methods.algorithm.hidden_state import reach_of

    mentioned = reach_of(kind).names_beside(idle)
    for name, owner in idle.items():
        # With other arguments, it may be a helper of some other code.
        is_hook = _arity(getattr(kind, name)) == _arity(getattr(BASES[name], name))
        if name in mentioned or (not is_hook and own - idle.keys()):
            continue
        base = "FedAvg" if BASES[name] is LocalSgd else BASES[name].__name__
        remedy = f"derive the class from `flame.{base}`"
        if issubclass(kind, Algorithm) and BASES[name] is LocalSgd:
            where = "combine" if name in FLAT_SERVER else "fit"
            remedy = f"do that work in `{where}`, or derive the class only from `flame.{base}`"
        yield (Doubt if "getattr" in mentioned else Refusal)(
            f"`{name}` of `{owner.__name__}` is never called by flame, as `{kind.__name__}` is a"
            " method of another family",
            remedy,
        )


def hidden_functions(method: Method) -> Iterator[tuple[str, str]]:
    """Yield the cause and the remedy for each hyperparameter that has the name of a function."""
    kind = type(method)
    inherited = {
        name
        for base in kind.__mro__
        if is_built_in(base) and not issubclass(Policy, base)
        for name, value in vars(base).items()
        if isfunction(value) and not name.startswith("__")  # Python adds `__annotate_func__`
    }
    for name in sorted(inherited):
        if not callable(getattr(method, name)):
            yield (
                f"the hyperparameter `{name}` of `{kind.__name__}` hides the function `{name}` that"
                " the class inherits from flame",
                f"give it another name, such as `my_{name}`",
            )


def _arity(function: Callable[..., Any]) -> int:
    return len(signature(function).parameters)
