"""The values in the user's modules, as the script has set them: `config.NOISE`, `options.args`.

No source shows them, so they go with a run's code. Another process imports the modules, and sets
each variable that differs there. Then it compares again, and warns of what still differs.

What a run changes itself, such as a cache, goes on counting as it was before the run. So does a
module that only a run has imported. Nothing shows which values a run reads, so all others count,
unless a module lists their names in `FLAME_IGNORES`.
"""

import pickle
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from functools import cache
from importlib import import_module
from types import FunctionType, ModuleType
from typing import Any
from weakref import WeakKeyDictionary

from pydantic import ConfigDict, with_config

from flame.errors import ConfigError
from flame.system.warning import warn_user
from flame.user_code.cell_digests import BOOKKEEPING, is_of_script
from flame.user_code.modules import Module, Modules
from flame.user_code.value_texts import ValueTexts, secrets_here

Texts = dict[str, str]
IGNORES = "FLAME_IGNORES"
_ABSENT = object()
_FILLED = WeakKeyDictionary[ModuleType, dict[str, tuple[str | None, str | None]]]()
"""For each value that runs have changed, its text before and after them; None if it had none."""
_SET_HERE: dict[str, bool] = {}
"""The last run's values that this process didn't have by itself, and whether it has got each."""


class ValuesWarning(UserWarning):
    """A value in a user's module isn't what the script has set."""


@with_config(ConfigDict(ser_json_bytes="hex", val_json_bytes="hex"))
@dataclass(frozen=True)
class ModuleValues:
    """texts: by module, in the order of their imports. pickles: of what can travel."""

    texts: Mapping[str, Texts]
    pickles: Mapping[str, Mapping[str, bytes]]

    @property
    def record(self) -> Texts:
        """The texts by their whole names, as a run records them."""
        modules = self.texts.items()
        return {f"{module}.{name}": text for module, its in modules for name, text in its.items()}


def values_now(modules: Modules) -> ModuleValues:
    """Return the values of those modules that are imported."""
    texts, pickles, first_names = {}, dict[str, dict[str, bytes]](), dict[int, str]()
    listed = [f"{name}." for module in modules for name in _ignored_by(module)]
    for name in filter(modules.__contains__, [*sys.modules]):
        found, pickles[name] = Texts(), {}
        # Warnings put the module before a name, and users copy that.
        ignored = (*listed, *filter(None, (each.removeprefix(f"{name}.") for each in listed)))
        for variable, value, described in _described(modules[name]):
            found |= described.texts
            if described.can_travel and not f"{variable}.".startswith(ignored):
                first = first_names.setdefault(id(value), f"{name}.{variable}")
                with suppress(Exception):  # then it is only compared
                    pickles[name][variable] = pickle.dumps((first, value))
        before = _as_before_runs(sys.modules[name], found).items()
        if counted := {each: text for each, text in before if not f"{each}.".startswith(ignored)}:
            texts[name] = counted
    return ModuleValues(texts, {name: pickles[name] for name in texts})


def _ignored_by(module: str) -> Iterable[str]:
    """These names hold for all modules, since one often imports another's variables."""
    names = getattr(sys.modules.get(module), "__dict__", {}).get(IGNORES, ())
    if not isinstance(names, list | tuple | set) or not all(type(each) is str for each in names):
        what = f"`{module}.{IGNORES}` isn't a list of names"
        raise ConfigError(what, f'write it like `{IGNORES} = ["STARTED", "args.output"]`')
    return names


@contextmanager
def with_values(values: ModuleValues, modules: Modules) -> Iterator[None]:
    """Let the modules have these values, and afterwards their own again."""
    load = cache(pickle.loads)  # two names of one object have one pickle, and stay one object
    _SET_HERE.clear()
    with ExitStack() as undo:
        before = dict[str, Texts]()
        # The import of one of a circle may fail until another has been imported.
        for name in [name for name in values.texts if name in modules] * 2:
            if name not in before and _can_import(name):
                before[name] = _set_values(modules[name], values, load, undo)
        if why := why_values_differ():
            warn_user(why, ValuesWarning)
        before |= {name: texts_of(each) for name, each in modules.items() if name not in before}
        undo.callback(_note_filled, modules, before)
        yield


def _set_values(
    module: Module, values: ModuleValues, load: Callable[[bytes], Any], undo: ExitStack
) -> Texts:
    """Set the variables of a module that differ. Returns the texts that it has then."""
    imported, wanted, texts = sys.modules[module.name], values.texts[module.name], texts_of(module)
    if not (differing := _differing(wanted, imported, texts)):
        return texts
    for variable, pickled in values.pickles.get(module.name, {}).items():
        if any(f"{each}.".startswith(f"{variable}.") for each in differing):
            with suppress(Exception):  # it then still differs
                former = _swap(imported, variable, load(pickled)[1])
                undo.callback(_swap, imported, variable, former)
    texts = texts_of(module)
    lost = _differing(wanted, imported, texts)
    _SET_HERE.update({f"{module.name}.{each}": each not in lost for each in (*differing, *lost)})
    return texts


def set_by_script() -> list[str]:
    """In a new process of a run, name the values that an import alone doesn't give."""
    return [*_SET_HERE]


def why_values_differ() -> str | None:
    """Say which of a run's values this process lacks; None if it has all."""
    if not (lost := [name for name, is_set in _SET_HERE.items() if not is_set]):
        return None
    return (
        f"{named(lost)} can't be given to another process, whose import makes another value;"
        " use a number or a text for it, or make it inside your class"
    )


def named(names: list[str]) -> str:
    """Name the first few of some values."""
    return f"`{'`, `'.join(names[:3])}`" + f" and {len(names) - 3} more" * (len(names) > 3)


def texts_of(module: Module) -> Texts:
    """Return the texts of a module's values as they are now; none if it isn't imported."""
    return {name: text for *_, each in _described(module) for name, text in each.texts.items()}


def _described(module: Module) -> Iterator[tuple[str, Any, ValueTexts]]:
    project, secrets = module.path.parents[module.file.count("/")], secrets_here()
    for name, value in _variables(sys.modules.get(module.name), module.name):
        yield name, value, ValueTexts(name, value, project, secrets)


def _variables(owner: Any, module: str, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield those of a module and of its classes, without what the source says by itself."""
    for name, value in [*getattr(owner, "__dict__", {}).items()]:
        kind, is_special = type(value), name.startswith(("__", "@")) or name in BOOKKEEPING
        is_definition = issubclass(kind, type | FunctionType) and value.__name__ == name
        if not is_definition or is_of_script(value):
            if not (
                is_special or issubclass(kind, ModuleType | property | classmethod | staticmethod)
            ):
                yield prefix + name, value
        elif (value.__module__, value.__qualname__) != (module, prefix + name):
            continue
        elif kind is FunctionType:
            if value.__defaults__ or value.__kwdefaults__:
                yield prefix + name, value
        elif not issubclass(value, Enum):
            yield from _variables(value, module, f"{prefix}{name}.")


def _can_import(name: str) -> bool:
    with suppress(Exception, SystemExit):  # the run's own import says why, if it needs the module
        import_module(name)
    return name in sys.modules


def _swap(owner: Any, variable: str, value: Any) -> Any:
    """Set a variable of a module or of one of its classes, and return its former value."""
    *classes, name = variable.split(".")
    for each in classes:
        owner = getattr(owner, each)
    former = vars(owner).get(name, _ABSENT)
    if value is _ABSENT:
        delattr(owner, name)
    else:
        setattr(owner, name, value)
    return former


def _differing(wanted: Texts, module: ModuleType, now: Texts) -> list[str]:
    counted = _as_before_runs(module, now)
    return [name for name, text in wanted.items() if text not in (now.get(name), counted.get(name))]


def _as_before_runs(module: ModuleType, now: Texts) -> Texts:
    filled = _FILLED.get(module, {}).items()
    counted = now | {name: before for name, (before, after) in filled if now.get(name) == after}
    return {name: text for name, text in counted.items() if text is not None}


def _note_filled(modules: Modules, texts: Mapping[str, Texts]) -> None:
    for name, before in texts.items():
        if (module := sys.modules.get(name)) is not None:
            counted, now = _as_before_runs(module, before), texts_of(modules[name])
            changed = (each for each in before | now if before.get(each) != now.get(each))
            filled = _FILLED.setdefault(module, {})
            filled |= {each: (counted.get(each), now.get(each)) for each in changed}
