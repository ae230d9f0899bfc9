"""Copies classes that are defined in a notebook or a script, with all that they use.

Other processes can't import them, so cloudpickle stores them by value. The launcher runs a copy
too. Then a simulation sees the same values as the processes of a real run, and a run that changes a
global variable doesn't change the fingerprint of the next one.

The text of the script is stored with them, from which another Python compiles them (`recompiler`).
The copies get a module of their own, so that a checkpoint can name them as it names any class.
"""

import linecache
import os
import pickle
import sys
from annotationlib import ForwardRef
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property, lru_cache, partial, reduce
from importlib import import_module
from io import BytesIO
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, TypeAliasType

import cloudpickle
from blake3 import blake3

from flame.errors import Misfit
from flame.migrations.modules import former_names
from flame.system.annotations import annotations_of, value_of_alias, with_quoted_annotations
from flame.system.paths import is_library
from flame.user_code.data_pickles import DataFiles, DataUnpickler, PicklePart
from flame.user_code.data_store import locate, mapped, reduce_npz
from flame.user_code.importer import remember_lines
from flame.user_code.module_search import is_users
from flame.user_code.module_values import scripts_own
from flame.user_code.project_paths import is_project_path, script_folder
from flame.user_code.recompiler import MissingDefault, Recompiler
from flame.user_code.script_settings import config_from, resolved_config
from flame.user_code.secrets import script_secrets
from flame.user_code.secrets_in_source import without_keys
from flame.user_code.syntax_trees import note_texts, source_of
from flame.user_code.value_digests import (
    is_cached_function,
    is_display,
    is_importable,
    is_of_script,
)

PYTHON = "{}.{}".format(*sys.version_info)
_NAMESPACE, _TRACKING_ID = 3, -2
"""Their places among the arguments with which cloudpickle makes a class."""
_STATE = 2
"""The place of the members of a class, or the variables of a function, in its reduced form."""
_LOCALS = "__pydantic_parent_namespace__"
"""All variables of the function around a class, with which pydantic has read its annotations."""


class OtherPython(Misfit):
    """Some classes have only the bytecode of another Python."""


@dataclass(frozen=True)
class PickledClasses:
    """pickled: the classes. texts: the cells or the script that define them, by file name.
    python: the version whose bytecode they have.
    arrays: the files that have the large arrays of their torch modules (`data_store`).
    data: the files that have their data (`data_pickles`).
    secrets: what the pickle only refers to. They are never stored.
    folder: where their script is now, to which their paths then lead; None if that isn't known.
    """

    pickled: bytes
    texts: Mapping[str, str]
    python: str = PYTHON
    arrays: tuple[Path, ...] = ()
    secrets: Mapping[str, bytes] = field(default_factory=dict, compare=False, repr=False)
    folder: Path | None = field(default=None, compare=False)
    data: tuple[str, ...] = field(default=(), compare=False)

    @cached_property
    def digest(self) -> str:
        return blake3(self.pickled).update(self.array_names).hexdigest(16)

    @property
    def array_names(self) -> bytes:
        """They are digests of the arrays."""
        return "".join(file.name for file in self.arrays).encode()

    @property
    def module(self) -> str:
        """The name of the module of the copies."""
        return f"flame_cells_{self.digest}"

    @classmethod
    def of(cls, classes: list[type]) -> "PickledClasses":
        """Copy classes as they are now. Raises ValueError."""
        _check_names(classes)
        data = DataFiles(secrets := script_secrets(), _ByValue)
        pickler = _ByValue(file := BytesIO(), part := PicklePart(data))
        try:
            pickler.dump((classes, pickler.definitions))  # which is complete when its turn comes
        except (pickle.PicklingError, TypeError, RuntimeError) as error:
            names = ", ".join(f"`{kind.__qualname__}`" for kind in classes)
            raise Misfit(
                f"{names} can't be copied for the run: {error}",
                "create that value inside a function, or move the class to a module",
            ) from None
        texts = _texts_of([it.__code__ for it in pickler.definitions if type(it) is FunctionType])
        texts = {name: without_keys(secrets.masked(text) or "") for name, text in texts.items()}
        return cls(
            file.getvalue(),
            texts,
            PYTHON,
            tuple(part.arrays),
            secrets.held,
            pickler.folder,
            tuple(data.files),
        )

    @former_names()
    def load(self) -> tuple[list[type], list[Any]]:
        """Return new copies of the classes, and of all classes and functions that they use."""
        note_texts(self.texts)
        if self.python == PYTHON:
            classes, definitions = _CellsUnpickler(self).load()
            return classes, definitions
        classes, definitions = _CellsUnpickler(self, recompiler := Recompiler(self.texts)).load()
        if not self.texts and any(type(each) is FunctionType for each in definitions):
            raise OtherPython(
                f"its classes were stored under Python {self.python} without their source, and"
                f" this is {PYTHON}",
                "run the script again, or get its weights with `flame export model`",
            )
        recompiler.finish()
        return classes, definitions

    def _new_copies(self) -> "Copies":
        classes, definitions = self.load()
        by_name = Copies()
        module = by_name.module = ModuleType(self.module)
        for number, definition in enumerate(dict.fromkeys([*classes, *definitions])):
            by_name.setdefault(name := definition.__qualname__, definition)
            if not name.isidentifier() or hasattr(module, name):
                definition.__qualname__ = f"{definition.__name__.strip('<>')}_{number}"
            definition.__module__ = self.module
            setattr(module, definition.__qualname__, definition)
        return by_name

    @contextmanager
    def unpacked(self, earlier: "Copies | None" = None) -> Iterator["Copies"]:
        """Yield new copies, or those that these cells have given earlier."""
        by_name = earlier or self._new_copies()
        for file, text in self.texts.items():
            if file not in linecache.cache:
                remember_lines(file, text)
        outer, sys.modules[self.module] = sys.modules.get(self.module), by_name.module
        try:
            yield by_name
        finally:
            del sys.modules[self.module]
            if outer is not None:
                sys.modules[self.module] = outer


class Copies(dict[str, Any]):
    """Classes and functions by their names in the script. module: has them under their new ones."""

    module: ModuleType


def _texts_of(codes: list[CodeType]) -> dict[str, str]:
    """Return the scripts or cells of some functions as they were when Python read them."""
    texts = dict[str, str]()
    # Decorators of libraries give their functions the module of the decorated one.
    own = [code for code in codes if not is_library(Path(code.co_filename))]
    for code in own:
        if not texts.get(code.co_filename):
            texts[code.co_filename] = source_of(code) or ""
    texts = {file: text or "".join(linecache.getlines(file)) for file, text in texts.items()}
    return {file: text for file, text in texts.items() if text}


def _check_names(classes: list[type]) -> None:
    """A run knows its plug-ins by their names."""
    names = [kind.__qualname__ for kind in classes]
    for name in (name for name in names if names.count(name) > 1):
        raise Misfit(
            f"the condition has two different classes that are both called `{name}`",
            "use one class, and make what differs a setting of it",
        )


def find_definition(module: str, name: str) -> Any:
    """Import a class or a function."""
    return reduce(getattr, name.split("."), import_module(module))


class _CellsUnpickler(DataUnpickler):
    def __init__(self, cells: PickledClasses, recompiler: Recompiler | None = None) -> None:
        buffers = [mapped(locate(str(file))) for file in cells.arrays]
        super().__init__(cells.pickled, cells.secrets, buffers, cells.data, cells.folder)
        self._recompiler = recompiler

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("dataclasses", "_MISSING_TYPE"):
            return MissingDefault
        find = partial(super().find_class, module, name)
        return self._recompiler.replacement(module, name, find) if self._recompiler else find()


class _ByValue(cloudpickle.Pickler):  # type: ignore[misc]
    """definitions: the classes and functions of the script that it has met."""

    def __init__(self, file: BytesIO, part: PicklePart) -> None:
        self._part, self._data, self.folder = part, part.whole, script_folder()
        super().__init__(file, protocol=5, buffer_callback=part.stays_in_pickle)
        self.definitions: list[Any] = []

    def persistent_id(self, value: Any) -> Any:
        if type(value) is int:
            return None
        if is_project_path(value, self.folder):  # as bytes, or they would come here again
            return [type(value), os.fsencode(value), os.fsencode(self.folder)]
        return self._part.persistent_id(value)

    def _withhold(self, variables: dict[str, Any], prefix: str = "") -> None:
        for name, value in variables.items():
            if not name.startswith("__"):
                variables[name] = self._data.secrets.hide("__main__", prefix + name, value)
                self._data.find(prefix + name, variables[name])

    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, type | FunctionType):
            return self._reduce_object(value)
        if is_importable(value) and is_users(value.__module__ or ""):
            # After an edit the notebook holds an old one, which would be copied by value.
            return find_definition, (value.__module__, value.__qualname__)
        try:
            reduced = super().reducer_override(value)
        except NameError:  # cloudpickle evaluates the annotations of a function
            reduced = super().reducer_override(with_quoted_annotations(value))
        if not is_of_script(value):
            return reduced
        self.definitions.append(value)
        if reduced is NotImplemented:
            return reduced
        members, slots = reduced[_STATE]
        if isinstance(value, FunctionType):
            self._withhold(slots["__globals__"])
            named = {**(value.__kwdefaults__ or {}), **members}.values()
            for held in (*(value.__closure__ or ()), *(value.__defaults__ or ()), *named):
                self._data.find(value.__qualname__, held)
            return reduced
        self._withhold(members, f"{value.__name__}.")
        members["__annotations__"] = annotations_of(value)  # cloudpickle drops lazy ones
        if _LOCALS in members:
            members[_LOCALS] = None
        make, (*arguments,), *rest = reduced
        arguments[_TRACKING_ID] = None  # or loading it in this process would overwrite the original
        if not issubclass(value, Enum):  # cloudpickle keeps the whole name only of these
            arguments[_NAMESPACE] = arguments[_NAMESPACE] | {"__qualname__": value.__qualname__}
        return make, tuple(arguments), *rest

    def _reduce_object(self, value: Any) -> Any:
        if type(value) is ForwardRef:  # it holds all variables of its module
            return ForwardRef, (value.__forward_arg__,)
        if type(value) is TypeAliasType and is_of_script(value):  # else it is pickled by name
            return _alias, (value.__name__, value_of_alias(value), value.__type_params__)
        if type(value) is CodeType:  # cloudpickle forgets the file, which a traceback needs
            _, arguments = self.dispatch_table[CodeType](value)
            return _code_in_file, (value.co_filename, arguments)
        script = vars(sys.modules["__main__"]).items() if is_display(value) else ()
        if name := next((name for name, each in script if each is value), None):
            return scripts_own, (name,)
        if is_cached_function(value):
            return _cached_function, (value.__wrapped__, value.cache_parameters())
        if (config := resolved_config(value)) is not None:
            return _config, (config,)
        return reduce_npz(value) or self._data.reduce_tensor(value)


def _alias(name: str, value: Any, parameters: tuple[Any, ...]) -> Any:
    return TypeAliasType(name, value, type_params=parameters)


def _code_in_file(file: str, arguments: tuple[Any, ...]) -> CodeType:
    return CodeType(*arguments).replace(co_filename=file)


def _config(plain: Any) -> Any:
    """Stored pickles call this by its name."""
    return config_from(plain)


def _cached_property(function: Callable[[Any], Any], name: str) -> cached_property[Any]:
    """Stored pickles call this by its name."""
    made = cached_property(function)
    made.attrname = name
    return made


def _cached_function(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    return lru_cache(**parameters)(function)
