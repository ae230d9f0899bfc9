"""The values in the user's modules, as the script has set them: `config.NOISE`, `options.args`.

No source shows them, so they go with a run's code. Another process imports the modules, and sets
each variable that differs there. Then it compares again, and warns of what still differs.

What a run changes itself, such as a cache, goes on counting as it was before the run. So does a
module that only a run has imported. All others count, but for the names in `FLAME_IGNORES`.
"""

import os
import pickle
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import cache, partial, reduce
from importlib import import_module
from io import BytesIO
from itertools import product
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any
from weakref import WeakKeyDictionary

from pydantic import ConfigDict, with_config

from flame.system.call_cache import memoized
from flame.system.warning import warn_user
from flame.user_code.counted_code import WORD, statements_of, text_of
from flame.user_code.data_pickles import DataFiles, DataUnpickler, PicklePart, not_written_out
from flame.user_code.data_store import MissingData, MissingFile
from flame.user_code.definitions import PLACE, definitions_of, named_definitions
from flame.user_code.digest_exclusions import is_tool
from flame.user_code.module_search import (
    SCRIPTS,
    Module,
    Modules,
    is_own,
    is_users,
    read_modules,
    with_parents,
)
from flame.user_code.outside_values import (
    named_arguments,
    named_packages,
    named_settings,
    use_setting,
)
from flame.user_code.script_settings import short_attributes
from flame.user_code.secret_references import MissingSecret
from flame.user_code.secrets import IGNORES, ListedNames, Secrets, listed_names
from flame.user_code.secrets_in_source import note_sources
from flame.user_code.sent_definitions import dump_definitions, load_definitions
from flame.user_code.value_digests import BOOKKEEPING, is_display, is_importable, is_of_script
from flame.user_code.value_texts import (
    DECLARED,
    IGNORED,
    SECRET,
    ValueText,
    ValueTexts,
    shared_names,
)

Texts = dict[str, str]
OUTSIDE = ""
_ABSENT = object()
_NONE: Modules = {}
_NO_VALUES = ModuleType, property, classmethod, staticmethod
_FILLED = WeakKeyDictionary[ModuleType, dict[str, tuple[str | None, str | None]]]()
"""For each value that runs have changed, its text before and after them; None if it had none."""
_SET_HERE: dict[str, bool] = {}
"""The last run's values that this process didn't have by itself, and whether it has got each."""
_NEEDS_ALL = ContextVar("needs_all_values", default=False)


class ValuesWarning(UserWarning):
    """A value in a user's module isn't what the script has set."""


class LostValues(Exception):
    """This process lacks some values of a run, inside `needing_all_values`."""

    def __init__(self, names: list[str]) -> None:
        super().__init__(names)
        self.names = names
        self.what = (
            f"{named(names)} can't be given to another process, whose import makes another value"
        )
        self.hint = (
            "set it in its module, or make it inside your class; if it changes no result, list it"
            f" in `{IGNORES}`"
        )

    def __str__(self) -> str:
        return f"{self.what}; {self.hint}"


def needing_all_values() -> AbstractContextManager[object]:
    """Let code that is loaded inside raise LostValues, where it would else warn."""
    return _NEEDS_ALL.set(True)


@with_config(ConfigDict(ser_json_bytes="hex", val_json_bytes="hex"))
@dataclass(frozen=True)
class ModuleValues:
    """texts: by module, in the order of their imports. pickles: of what can travel.

    Both have `outside_values` under the name OUTSIDE.

    arguments: the script's command line without its secrets, if the code parses that.
    data: the files that have the data among the values (`data_pickles`).
    held: the `text_of` the objects among the values. It isn't stored. imports: their modules.
    counted: the digest of each plug-in's counted code. Releases up to 0.15 have none.
    unused: the functions that don't count. packages: those whose versions do.
    secrets: what the pickles only refer to. process: the one that had them. Neither is stored.
    definitions: `dump_definitions`, which only the processes of a real run get.
    """

    texts: Mapping[str, Texts]
    pickles: Mapping[str, Mapping[str, bytes]]
    arguments: Sequence[str] | None = None
    secrets: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    process: int | None = None
    data: tuple[str, ...] = ()
    held: str = field(default="", repr=False)
    counted: Mapping[str, str] = field(default_factory=dict)
    unused: tuple[str, ...] = ()
    packages: tuple[str, ...] = ()
    imports: tuple[str, ...] = ()
    definitions: bytes = field(default=b"", repr=False)

    def held_modules(self, modules: Modules) -> dict[str, Module]:
        """Return the user's further modules, whose functions or objects are among the values."""
        found = read_modules({*self.imports} - modules.keys())
        return {name: module for name, module in found.items() if name not in modules}

    @property
    def record(self) -> Texts:
        """The texts by their whole names. That of an unused function's defaults equals any."""
        texts = {f"{at}.{name}": it for at, its in self.texts.items() for name, it in its.items()}
        return {
            name.lstrip("."): DECLARED if name in self.unused else texts[name] for name in texts
        }

    def to_send(self) -> "ModuleValues":
        """A wrapper may have a state, so whoever can do without the other process sends none."""
        return self if _NEEDS_ALL.get() else replace(self, definitions=dump_definitions(self.texts))

    def only_compared(self) -> "ModuleValues":
        """Return values that set nothing, so that they needn't be trusted."""
        texts = {
            module: {name: text for name, text in its.items() if not _is_secret(text)}
            for module, its in self.texts.items()
        }
        return ModuleValues(texts, {})


def values_now(
    modules: Modules, further: Modules = _NONE, words: Set[str] = frozenset()
) -> ModuleValues:
    """Return the values of those modules that are imported.

    further: modules of which only the values count whose names consist of these words.
    """

    def counts(module: str, name: str) -> bool:
        return module in modules or words >= {*name.partition(".<")[0].split(".")}

    note_sources(every := {**further, **modules})
    secrets, imported = Secrets(), filter(every.__contains__, [*sys.modules])
    variables = {it: [*_described(every[it], secrets, partial(counts, it))] for it in imported}
    texts, pickles, first_names = {}, dict[str, dict[str, bytes]](), dict[int, str]()
    arguments, data = None, DataFiles(secrets, _Pickler)
    held, imports = list[str](), set[str]()
    for name, its in variables.items():
        found, pickles[name] = Texts(), {}
        for variable, value, described in its:
            found |= {each: text for each, text in described.texts.items() if counts(name, each)}
            imports |= described.imports
            for place in value.split() if variable.endswith(PLACE) else ():
                homes = (
                    it for it in with_parents(place) if it in sys.modules and it not in modules
                )
                imports.update(filter(is_users, homes))
            held.append(text_of(described.met, f"{name}.{variable}"))
            if issubclass(type(value), ArgumentParser | Namespace):
                arguments = [*secrets.without_secrets(sys.argv[1:])]
            if described.can_travel and not variable.endswith(">"):
                first = first_names.setdefault(id(value), f"{name}.{variable}")
                with suppress(Exception):  # then it is only compared
                    pickles[name][variable] = _pickle(
                        first, secrets.hide(name, variable, value), data
                    )
        if name in modules:
            _just_described()[sys.modules[name]] = found
        if counted := _as_before_runs(sys.modules[name], found):
            texts[name] = counted
    pickles = {name: pickles[name] for name in texts}
    values = ModuleValues(texts, pickles, arguments, secrets.held, os.getpid(), (*data.files,))
    return replace(values, held="\n".join(held), imports=(*sorted(imports),))


def with_held(values: ModuleValues, modules: Modules) -> ModuleValues:
    """Add the values that the held code names. Those that only its imports name may be for logs."""
    if not (held := values.held_modules(modules)):
        return values
    direct = (module for name, module in held.items() if name in values.imports)
    code = (each.text for it in direct for each in statements_of(it.source) if each.is_code)
    own = {name: module for name, module in modules.items() if name in values.texts}
    return values_now(own, held, {*WORD.findall(" ".join([values.held, *code]))})


def with_outside(
    values: ModuleValues, modules: Modules, statements: list[str], imports: set[str]
) -> ModuleValues:
    """Add the arguments and settings that some `reached_code` names, and the imported packages."""
    texts, pickles = Texts(), dict[str, bytes]()
    without_values = (it.source for it in modules.values() if it.name not in values.texts)
    late = {each.text for source in without_values for each in statements_of(source)}
    flags, settings = named_arguments(statements, late), named_settings(statements, imports)
    values = replace(values, packages=(*named_packages(imports),))
    if flags is None and not settings:
        return values
    data = DataFiles(secrets := Secrets(), _Pickler)
    listed = (name.rpartition(".") for _, name in listed_names())
    ignored = {key for owner, _, key in listed if owner not in sys.modules}
    for name, value in {**(flags or {}), **settings}.items():
        described = ValueTexts(OUTSIDE, name, value, Path.cwd(), secrets)
        texts |= {name: IGNORED} if name.rpartition(".")[2] in ignored else described.texts
        if name in settings and described.can_travel:
            pickles[name] = _pickle(name, secrets.hide(OUTSIDE, name, value), data)
    return replace(
        values,
        texts={**values.texts, OUTSIDE: texts},
        pickles={**values.pickles, OUTSIDE: pickles},
        arguments=values.arguments if flags is None else [*secrets.without_secrets(sys.argv[1:])],
        secrets={**values.secrets, **secrets.held},
        data=(*values.data, *data.files),
    )


def _pickle(name: str, value: Any, data: DataFiles) -> bytes:
    for part in not_written_out(value):
        data.add(name, part)
    _Pickler(file := BytesIO(), PicklePart(data)).dump((name, value))
    return file.getvalue()


def _just_described() -> dict[ModuleType, Texts]:
    """The texts that `values_now` has taken in this call, until a run begins with them."""
    return memoized(values_now, dict)


class _Pickler(pickle.Pickler):
    def __init__(self, file: BytesIO, part: PicklePart) -> None:
        super().__init__(file)
        self._part = part

    def persistent_id(self, value: Any) -> Any:
        return self._part.persistent_id(value)

    def reducer_override(self, value: Any) -> Any:
        return self._part.whole.reduce_tensor(value)


def _load(values: ModuleValues, pickled: bytes) -> tuple[Any, bool]:
    """Return a variable, and whether it has all its secrets and data."""
    reader = DataUnpickler(pickled, values.secrets, files=values.data)
    pair = reader.load()
    return pair if isinstance(pair, MissingData) else pair[1], reader.is_complete


@contextmanager
def with_values(values: ModuleValues, modules: Modules) -> Iterator[None]:
    """Let the modules have these values, and afterwards their own again."""
    modules = {**modules, **values.held_modules(modules)}
    # Two names of one object have one pickle, and stay one object.
    load = cache(partial(_load, values))
    # A launcher's processes inherit its command line, with the secrets in it.
    stored_arguments = None if values.process else values.arguments
    # Only an import, or a value that is set here, can change the lists.
    listed_after = cache(lambda _imports, _changes: listed_names())
    _SET_HERE.clear()
    with ExitStack() as undo:
        undo.callback(_SET_HERE.clear)
        before = dict[str, Texts]()
        # The import of one of a circle may fail until another has been imported.
        for arguments, name in product([stored_arguments, None], values.texts):
            if name in modules and name not in before and _can_import(name, arguments):
                listed = listed_after(len(sys.modules), len(_SET_HERE))
                before[name] = _set_values(modules[name], values, listed, load, undo)
        with suppress(Exception):  # they are then still lost
            before |= _set_definitions(values, modules, undo)
        if stored_arguments is not None:
            undo.callback(setattr, sys, "argv", sys.argv)
            sys.argv = [*sys.argv[:1], *stored_arguments]
        for name, pickled in values.pickles.get(OUTSIDE, {}).items():
            if values.process != os.getpid():
                try:
                    use_setting(name, load(pickled)[0], undo)
                except KeyError:
                    _SET_HERE[name] = False
        if lost := lost_values():
            if _NEEDS_ALL.get():
                raise lost
            warn_user(str(lost), ValuesWarning)
        listed = listed_after(len(sys.modules), len(_SET_HERE))
        before |= {name: texts_of(modules[name], listed) for name in modules if name not in before}
        undo.callback(_note_filled, modules, before)
        yield


def _set_values(
    module: Module,
    values: ModuleValues,
    listed: ListedNames,
    load: Callable[[bytes], Any],
    undo: ExitStack,
) -> Texts:
    """Set the variables of a module that differ. Returns the texts that it has then."""
    imported, wanted = sys.modules[module.name], values.texts[module.name]
    texts = _just_described().pop(imported, None) or texts_of(module, listed)
    differing = _differing(wanted, imported, texts)
    unsure = [] if values.process == os.getpid() else _unsure(wanted, texts)
    if not (differing or unsure):
        return texts
    with_keys: list[str] = []
    for variable, pickled in values.pickles.get(module.name, {}).items():
        if not _has_part(variable, [*differing, *unsure]):
            continue
        try:
            value, is_complete = load(pickled)
            if is_complete or _has_part(variable, differing):
                former = _swap(imported, variable, value)
                undo.callback(_swap, imported, variable, former)
                names = (name for name in wanted if _has_part(variable, [name]))
                with_keys += (name for name in names if _is_secret(wanted[name]) or not is_complete)
        except Exception as error:  # it then still differs
            if isinstance(error, MissingFile) and _has_part(variable, differing):
                raise
    texts = texts_of(module)
    # The text of a key depends on the environment, and only the use of a missing one is an error.
    lost = [name for name in _differing(wanted, imported, texts) if name not in with_keys]
    _SET_HERE.update({f"{module.name}.{each}": each not in lost for each in (*differing, *lost)})
    return texts


def _set_definitions(values: ModuleValues, modules: Modules, undo: ExitStack) -> dict[str, Texts]:
    """Like `_set_values`, but after all imports, as the script has done it."""
    lacking = {name for name, is_set in _SET_HERE.items() if not is_set}
    lost = load_definitions(values.definitions, lacking) if values.definitions and lacking else {}
    for (module, name), value in lost.items():
        undo.callback(_swap, sys.modules[module], name, _swap(sys.modules[module], name, value))
    texts = {module: texts_of(modules[module]) for module, _ in lost}
    for module, name in lost:
        if name + PLACE not in changed_names(values.texts[module], texts[module]):
            _SET_HERE.update({it: True for it in _SET_HERE if _has_part(f"{module}.{name}", [it])})
    return texts


def variables_of(module: Module) -> dict[str, Any]:
    places = dict(definitions_of(owner := sys.modules.get(module.name), module))
    return {**dict(named_definitions(module.name, places)), **dict(_variables(owner, module))}


def restore(module: Module, texts: Texts, variables: Mapping[str, Any]) -> None:
    """Set those of some variables again that a new import has changed from these texts."""
    changed = changed_names(texts, texts_of(module)) if variables else []
    for name, value in variables.items():
        if _has_part(name, changed) or is_tool(value):  # a text doesn't show a parser's defaults
            with suppress(KeyError, AttributeError):  # its module or its class is gone
                _swap(sys.modules[module.name], name, _defined_anew(value))


def _defined_anew(value: Any) -> Any:
    if type(value) is ModuleType:
        return sys.modules[value.__name__]
    is_definition = issubclass(type(value), type | FunctionType) and is_own(value)
    if is_definition and is_importable(value) and not hasattr(value, "__wrapped__"):
        return reduce(getattr, value.__qualname__.split("."), sys.modules[value.__module__])
    return value


def _is_secret(text: str) -> bool:
    return ValueText.parse(text).rest == SECRET


def _has_part(variable: str, names: Sequence[str]) -> bool:
    return any(f"{each}.".startswith(f"{variable}.") for each in names)


def _unsure(wanted: Texts, now: Texts) -> list[str]:
    """Name the values that the script may have set without changing what counts of them."""
    return [
        name
        for name, text in wanted.items()
        if text == IGNORED or ValueText.parse(text).may_differ_from(ValueText.parse(now.get(name)))
    ]


def scripts_own(name: str) -> Any:
    """Return the script's progress bar or log file. Stored pickles call this by its name."""
    if is_display(value := vars(sys.modules["__main__"]).get(name)):
        return value
    if _NEEDS_ALL.get():
        raise LostValues([name])
    return MissingSecret(name, "run your script again, which has it")


def set_by_script() -> list[str]:
    """In a new process of a run, name the values that an import alone doesn't give."""
    return [*_SET_HERE]


def lost_values() -> LostValues | None:
    """Say which of a run's values this process lacks; None if it has all."""
    lost = [name for name, is_set in _SET_HERE.items() if not is_set]
    return LostValues(lost) if lost else None


def named(names: list[str]) -> str:
    """Name the first few of some values."""
    names = [*dict.fromkeys(name.removesuffix(PLACE) for name in names)]
    return f"`{'`, `'.join(names[:3])}`" + (f" and {len(names) - 3} more" if len(names) > 3 else "")


def changed_names(before: Texts, now: Texts) -> list[str]:
    """Name the values that a module no longer has."""
    names = filter(before.__contains__, shared_names(before, now))
    needed = (name for name in names if name[-1] != ">" or name.endswith(PLACE))
    return [name for name in needed if _lacks(before[name], now.get(name))]


def texts_of(module: Module, listed: ListedNames | None = None) -> Texts:
    """Return the texts of a module's values as they are now; none if it isn't imported."""
    described = _described(module, Secrets(listed))
    return {name: text for *_, each in described for name, text in each.texts.items()}


def _described(
    module: Module, secrets: Secrets, counts: Callable[[str], bool] = bool
) -> Iterator[tuple[str, Any, ValueTexts]]:
    project = module.path.parents[module.file.count("/")]
    owner = sys.modules.get(module.name)
    for name, value in (*_variables(owner, module), *definitions_of(owner, module)):
        if counts(name):
            yield name, value, ValueTexts(module.name, name, value, project, secrets)


def _variables(owner: Any, module: Module, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield those of a module and of its classes, without what the source says by itself."""
    for name, value in [*getattr(owner, "__dict__", {}).items()]:
        kind, is_special = type(value), name.startswith(("__", "@")) or name in BOOKKEEPING
        is_special &= not (kind is FunctionType and value.__module__ in SCRIPTS)
        is_definition = issubclass(kind, type | FunctionType) and value.__name__ == name
        if not is_definition or is_of_script(value):
            if not (is_special or issubclass(kind, _NO_VALUES)):
                yield prefix + name, value
        elif (value.__module__, value.__qualname__) != (module.name, prefix + name):
            defined = (each.name for each in statements_of(module.source))
            if prefix + name in defined and is_own(value):  # a script may have put it there
                yield name, value
        elif kind is FunctionType:
            if value.__defaults__ or value.__kwdefaults__:
                yield prefix + name, value
            if not value.__closure__:  # those of a decorator's wrapper are counters and timers
                its = short_attributes(value).items()
                yield from ((f"{prefix}{name}.{key}", each) for key, each in its)
        elif not issubclass(value, Enum):
            yield from _variables(value, module, f"{prefix}{name}.")


def _can_import(name: str, arguments: Sequence[str] | None) -> bool:
    own = sys.argv
    sys.argv = own if arguments is None else [*own[:1], *arguments]
    try:
        with suppress(Exception, SystemExit):  # the run's own import says why, if it needs it
            import_module(name)
    finally:
        sys.argv = own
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
    uncounted = changed_names(wanted, _as_before_runs(module, now))
    return [name for name in changed_names(wanted, now) if name in uncounted]


def _lacks(wanted: str, own: str | None) -> bool:
    one, other = ValueText.parse(wanted), ValueText.parse(own)
    return one.differs_from(other) or (one.rest == SECRET and other.rest != SECRET)


def _as_before_runs(module: ModuleType, now: Texts) -> Texts:
    filled = _FILLED.get(module, {}).items()
    counted = now | {name: before for name, (before, after) in filled if now.get(name) == after}
    return {name: text for name, text in counted.items() if text is not None}


def changed_by_runs(modules: Collection[str]) -> set[tuple[str, object]]:
    """Return the values of these modules that runs or trials have changed, each with its state."""
    return {
        (f"{module.__name__}.{name}", (module, now))  # an earlier import may have the same name
        for module, filled in _FILLED.items()
        if module.__name__ in modules
        for name, (_, now) in filled.items()
    }


def _note_filled(modules: Modules, texts: Mapping[str, Texts]) -> None:
    listed = listed_names()
    for name, before in texts.items():
        if (module := sys.modules.get(name)) is not None:
            counted, now = _as_before_runs(module, before), texts_of(modules[name], listed)
            changed = (each for each in before | now if before.get(each) != now.get(each))
            filled = _FILLED.setdefault(module, {})
            filled |= {each: (counted.get(each), now.get(each)) for each in changed}
