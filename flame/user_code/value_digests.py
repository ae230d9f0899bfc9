"""The digest of values: of a class of a notebook or a script, and of a module's variables.

The text of a class may be gone, and it depends on values that other cells have computed. So the
digest is taken of what is in memory: the syntax trees of its functions, and all functions, classes
and values that these name. Comments, docstrings and line numbers don't count. What comes from a
module counts by its name, and the module is noted. Of `args` and the like, only the entries count
that may be read (`script_settings`).

A pickle wouldn't do: its bytes depend on addresses, on file names and on the order of sets.
"""

import copyreg
import dis
import re
import sys
from annotationlib import ForwardRef
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum
from functools import cached_property, lru_cache
from io import IOBase
from itertools import filterfalse, islice, zip_longest
from pathlib import Path
from types import CodeType, FunctionType, MappingProxyType, ModuleType
from typing import Any, TypeAliasType, get_args, get_origin, is_typeddict

import numpy as np
from blake3 import blake3
from pydantic import BaseModel

from flame.errors import Misfit
from flame.migrations.modules import name_in_digests
from flame.system.annotations import annotations_of, evaluated, value_of_alias
from flame.user_code.data_store import reduce_npz
from flame.user_code.module_search import SCRIPTS, absolute_name, is_users
from flame.user_code.output_variables import is_output_place
from flame.user_code.project_paths import is_project_path, relative_text
from flame.user_code.recompiler import is_generated
from flame.user_code.script_settings import (
    SEED,
    TARGET,
    Keys,
    entries_of,
    entries_read,
    is_flames_model,
    keys_read,
    parts_read,
    resolved_config,
)
from flame.user_code.secret_references import MissingSecret, RedactedSecret
from flame.user_code.secrets import Secrets
from flame.user_code.syntax_trees import syntax_of

type Known = dict[int, tuple[Any, bytes]]
LOCAL = "<locals>"
_ATOMS = (type(None), bool, int, float, complex, str, type(...))
BOOKKEEPING = ("_abc_impl", "model_config", "model_fields", "model_computed_fields")
_DISPLAYS = (
    *("tqdm.", "rich.progress.", "rich.console.", "_csv.writer", "csv.DictWriter"),
    *("tensorboardX.", "torch.utils.tensorboard.", "wandb.sdk.wandb_run."),
)


class NotCopied(Misfit):
    """The code of a plug-in can't be copied."""


def is_of_script(definition: Any) -> bool:
    """Whether a class or a function is defined in the script or the notebook.

    One that a function of the user's module defines counts too, as no import can give it either.
    """
    module = getattr(definition, "__module__", None)
    if isinstance(definition, type | FunctionType) and LOCAL in definition.__qualname__:
        is_plug_in = isinstance(definition, type) and issubclass(definition, BaseModel)
        return module in SCRIPTS or is_plug_in or is_users(module or "builtins")
    return module in SCRIPTS or _has_borrowed_name(definition)


def _has_borrowed_name(value: Any) -> bool:
    """Whether it is a wrapper of the script, whose name from `functools.wraps` leads elsewhere."""
    if type(value) is not FunctionType or value.__globals__.get("__name__") not in SCRIPTS:
        return False
    found: Any = sys.modules.get(value.__module__)
    for name in value.__qualname__.split("."):
        found = getattr(found, name, None)
    return hasattr(value, "__wrapped__") and found is not value


def names_a_copy(module: str, name: str) -> bool:
    """Whether the class or function with this name is one of those that `is_of_script` means."""
    return module in SCRIPTS or LOCAL in name


def is_importable(definition: Any) -> bool:
    """Whether a class or a function can be found by its module and name."""
    return not is_of_script(definition) and "<" not in definition.__qualname__


def is_display(value: Any) -> bool:
    """Whether it is a progress bar, a tracker, or a file that is only written."""
    if isinstance(value, IOBase):
        return not (value.closed or value.readable())
    return any(f"{it.__module__}.{it.__name__}".startswith(_DISPLAYS) for it in type(value).__mro__)


def is_cached_function(value: Any) -> bool:
    """Whether it is a function of the script under `functools.cache`."""
    return is_of_script(value) and hasattr(type(value), "cache_clear")


class ValueDigest:
    """Digests a class, and collects the modules that it uses.

    imported: modules of which it holds a part.
    imported_later: names that its functions import when they are called.
    seeds: the entries `seed` of the settings that it reads, by name. The digest lacks their values.
    variables: those of the script that it reads, and their entries, by name.
    """

    def __init__(
        self,
        kind: object,
        *,
        secrets: Secrets | None = None,
        folder: Path | None = None,
    ) -> None:
        """Raises NotCopied if the class uses a value that can't be copied.

        secrets: those that don't count.
        folder: the script's, from which paths count.
        """
        self._folder = folder
        self._secrets = secrets
        self.variables: dict[str, Any] = {}
        self.seeds: dict[str, int] = {}
        self.imported: set[str] = set()
        self.imported_later: set[str] = set()
        self._known: Known = {}
        self._declared: list[Any] = []
        digest = self._of(kind)
        for each in self._declared:  # which grows meanwhile
            if id(each) not in self._known:
                digest = self._of([digest, getattr(each, "__qualname__", None), each])
        self.digest = digest.hex()

    @property
    def met(self) -> list[Any]:
        """The objects that the digest has, but for numbers and texts."""
        return [value for value, _ in self._known.values()]

    def of_part(self, value: Any) -> str:
        """Return the digest of one of its `variables`."""
        return self._of(value).hex()

    def _masked(self, value: Any, secrets: Secrets) -> Any:
        if type(value) is RedactedSecret and value.is_compared:
            value = value.value
        if self._folder and is_project_path(value, self._folder):
            value = relative_text(value, self._folder)
        if type(value) in (RedactedSecret, MissingSecret) or _is_address(value):
            return None
        return secrets.masked(value) if type(value) is str else value

    def _of(self, value: Any) -> bytes:
        if self._secrets is not None:
            value = self._masked(value, self._secrets)
        if type(value) in (bytes, memoryview):
            return blake3(value).digest()
        if type(value) in _ATOMS:
            return blake3(ascii(value).encode()).digest()
        if id(value) not in self._known:
            self._known[id(value)] = value, b"cycle"  # holding the value keeps its id in use
            hasher = blake3(type(value).__name__.encode())
            digests = (
                _of_integer(part) if type(part) is int else self._of(part)
                for part in self._parts(value)
            )
            while some := b"".join(islice(digests, 4096)):  # a call for each takes much longer
                hasher.update(some)
            self._known[id(value)] = value, hasher.digest()
        return self._known[id(value)][1]

    def _parts(self, value: Any) -> Iterator[Any]:
        if type(value) in (list, tuple):
            yield from value
        elif type(value) in (dict, MappingProxyType):
            if isinstance(target := value.get(TARGET), str):
                self.imported_later.add(target)
            yield from value.items()
        elif type(value) in (set, frozenset):
            yield from sorted(map(self._of, value))
        elif isinstance(value, ModuleType):
            self.imported.add(value.__name__)
            yield name_in_digests(value.__name__)
        elif isinstance(value, type | FunctionType) and is_importable(value):
            self.imported.add(value.__module__)
            yield from (name_in_digests(value.__module__), value.__qualname__)
        elif isinstance(value, type):
            self._note_declared(value)
            yield from _parts_of_class(value)
            for name, member in _members(value):
                yield name, self._read(value, f"{value.__name__}.{name}", member, {()})
        elif isinstance(value, FunctionType):
            yield from self._parts_of_function(value)
        elif isinstance(value, CodeType):
            yield from syntax_of(value) or parts_of_code(value)
        elif parts := _wrapped_functions(value) or _parts_of_array(value) or _parts_of_type(value):
            yield from parts
        else:
            yield from self._parts_of_object(value)

    def _note_declared(self, kind: type) -> None:
        for each in filterfalse(is_generated, declared_by(kind)):
            if is_of_script(each):
                self._declared.append(each)
            elif isinstance(each, type):
                self.imported.add(each.__module__)
        if is_of_script(kind) and (validation := validation_of(kind)):
            self._declared.append(validation)

    def _parts_of_object(self, value: Any) -> Iterator[Any]:
        if self._folder and is_display(value):
            return
        if is_flames_model(value):  # a setting that a release adds must change nothing
            entries = entries_of(value) or {}
            yield from (type(value), entries, value.model_fields_set & entries.keys())
            return
        reduce = copyreg.dispatch_table.get(type(value))
        reduced = reduce(value) if reduce else reduce_npz(value) or value.__reduce_ex__(4)
        if isinstance(reduced, str):  # it is pickled by name
            self.imported.add(getattr(value, "__module__", None) or "builtins")
            yield reduced
            return
        for part in reduced:
            yield [*part] if isinstance(part, Iterator) else part

    def _parts_of_function(self, function: FunctionType) -> Iterator[Any]:
        code, library = function.__code__, _library_of(function)
        # torch has renamed its wrappers, whose variables say which they are.
        known_by = (
            code.co_freevars if len(code.co_freevars) > 1 and vars(function) else code.co_qualname
        )
        yield (name_in_digests(library), known_by) if library else code
        yield from (function.__defaults__, function.__kwdefaults__, vars(function))
        if function.__defaults__ and is_of_script(function):
            self.variables[f"defaults of {function.__qualname__}"] = function.__defaults__
        steps = [] if library else [*_instructions(code)]
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            try:
                value = cell.cell_contents
            except ValueError:  # it is empty
                continue
            with _naming(function, name):
                self._of(part := [self._read(function, name, value, keys_read(steps, name))])
            yield part
        words = {step.argval for step in steps if step.opcode in dis.hasname}
        for module in _imports(steps, function.__globals__.get("__package__") or ""):
            self.imported_later |= {module, *(f"{module}.{word}" for word in words)}
        used = {step.argval for step in steps if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")}
        for name in sorted(used & function.__globals__.keys()):
            value = function.__globals__[name]
            if isinstance(value, ModuleType):
                self.imported.update(_submodules(value.__name__, words))
            with _naming(function, name):
                digest = self._of(self._read(function, name, value, keys_read(steps, name)))
            yield name, digest

    def _read(self, reader: Any, name: str, value: Any, read: set[Keys]) -> Any:
        """Return what counts of a variable that a function or a class uses, and note its parts."""
        if self._secrets is not None and is_of_script(reader):
            if is_output_place(name, value):
                return None
            value = self._secrets.hide("__main__", name, value)
            self.variables.update(parts_read(name, value, read))
        return self._counted(name, value, read)

    def _counted(self, name: str, value: Any, read: set[Keys], outer: Sequence[int] = ()) -> Any:
        """Return what counts of a variable: the value itself, unless that holds settings.

        outer: the ids of the settings that it is a part of.
        """
        if id(value) in outer:
            return value
        plain = resolved_config(value)
        entries = entries_of(value)
        if entries is None:
            return value if plain is None else plain
        wanted = entries_read(value, read)
        parts = {}
        for key in entries if wanted is None else wanted:
            entry = entries[key]
            inner: set[Keys] = wanted[key] if wanted else {()}
            if key == SEED and type(entry) is int:
                self.seeds[f"{name}.{key}"] = entry
                parts[key] = SEED
            elif type(entry) not in _ATOMS:
                parts[key] = self._counted(f"{name}.{key}", entry, inner, (*outer, id(value)))
            else:
                parts[key] = entry
        is_unchanged = len(parts) == len(entries) and all(
            parts[key] is entries[key] for key in parts
        )
        if is_unchanged and plain is None:
            return value
        return type(value), parts


def _library_of(function: FunctionType) -> str | None:
    """Return the module of a decorator's wrapper. Like all of a library, it counts by its name."""
    name = function.__globals__.get("__name__", SCRIPTS[0])
    is_installed = name in sys.modules and name not in SCRIPTS and not is_users(name)
    return name if is_installed and function.__code__.co_name != "<lambda>" else None


def _is_address(item: Any) -> bool:
    """Whether an item is a private attribute with an `id()`, as scikit-learn's vectorizers have."""
    if type(item) is not tuple or [*map(type, item[:3])] != [str, int]:
        return False
    return bool(item[0].startswith("_") and item[0].endswith("_id") and item[1] >= 1 << 32)


@lru_cache(maxsize=1 << 17)
def _of_integer(value: int) -> bytes:
    """Tokenized texts have the same few numbers millions of times."""
    return blake3(ascii(value).encode()).digest()


@contextmanager
def _naming(function: FunctionType, variable: str) -> Iterator[None]:
    try:
        yield
    except (TypeError, RuntimeError) as error:
        raise NotCopied(
            f"`{function.__qualname__}` uses `{variable}`, which can't be copied for the run:"
            f" {error}",
            "create it inside the function, or move the class to a module",
        ) from None


def _imports(steps: Sequence[dis.Instruction], package: str) -> Iterator[str]:
    """Yield the modules that these instructions import. Before each come its dots and names."""
    plain = [step for step in steps if step.opname != "EXTENDED_ARG"]
    for dots, step in zip(plain, plain[2:], strict=False):
        if step.opname == "IMPORT_NAME":
            yield absolute_name("." * dots.argval + step.argval, package)


def _wrapped_functions(value: Any) -> tuple[Any, ...] | None:
    """Return the functions behind a decorator whose result can't be pickled."""
    if isinstance(value, property):
        return value.fget, value.fset
    if isinstance(value, cached_property):
        return (value.func,)
    if isinstance(value, staticmethod | classmethod):
        return (value.__func__,)
    return (value.__wrapped__,) if is_cached_function(value) else None


def _parts_of_array(value: Any) -> tuple[Any, ...] | None:
    if type(value) is np.ndarray and not value.dtype.hasobject:
        content = (
            np.ascontiguousarray(value).reshape(-1).view(np.uint8).data if value.nbytes else b""
        )
        return str(value.dtype), value.shape, content
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        flat = value.detach().cpu().to_dense().contiguous().reshape(-1)
        values = flat.view(torch.uint8).numpy()
        return str(value.dtype), tuple(value.shape), value.requires_grad, values
    return None


def _parts_of_type(value: Any) -> tuple[Any, ...] | None:
    if type(value) is TypeAliasType and is_of_script(value):
        return value.__name__, value_of_alias(value)
    return (value.__forward_arg__,) if type(value) is ForwardRef else None


def _submodules(package: str, words: set[str]) -> Iterator[str]:
    """Yield the imported modules below a package that a function may reach by attributes."""
    for word in words:
        if (name := f"{package}.{word}") in sys.modules:
            yield name
            yield from _submodules(name, words)


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    yield from dis.get_instructions(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _instructions(constant)


def _parts_of_class(kind: type) -> Iterator[Any]:
    yield from (kind.__qualname__, kind.__bases__)
    if issubclass(kind, Enum):
        yield {member.name: member.value for member in kind}
    if is_dataclass(kind):
        yield repr(vars(kind).get("__dataclass_params__")).partition(",match_args")[0].rstrip(")")
        for each in fields(kind):
            defaults = [it for it in (each.default, each.default_factory) if it is not MISSING]
            yield each.name, defaults, each.init, each.compare, each.kw_only, dict(each.metadata)
    if issubclass(kind, tuple):
        yield getattr(kind, "_fields", None), getattr(kind, "_field_defaults", None)
    if issubclass(kind, BaseModel):
        for name in filter(kind.model_fields.__contains__, annotations_of(kind)):  # not inherited
            field = kind.model_fields[name]
            has_default = not field.is_required() and field.default_factory is None
            yield name, [field.default] if has_default else field.default_factory
            yield [*_classes_in(field.annotation)]
        for name, private in kind.__private_attributes__.items():
            yield name, private.default_factory or private.default


def _members(kind: type) -> Iterator[tuple[str, Any]]:
    """The annotations are a function too. They don't count."""
    members: Mapping[str, Any] = vars(kind)
    for name, member in sorted(members.items()):
        is_special = name.startswith("__") or issubclass(kind, Enum)
        is_method = isinstance(member, FunctionType) and not name.startswith("__annotate")
        is_derived = is_generated(member) or type(member).__name__ == "_tuplegetter"
        if (is_method or not (is_special or name in BOOKKEEPING)) and not is_derived:
            yield name, member


def _classes_in(annotation: Any) -> Iterator[type]:
    """Yield the classes of the script among the types of a setting."""
    if isinstance(annotation, type) and is_of_script(annotation):
        yield annotation
    for argument in getattr(annotation, "__args__", ()):
        yield from _classes_in(argument)


# ---- What a script's class can run or hold, although none of its functions names it.
#
# Its digest adds these at its end, and only if it hasn't met them.


def declared_by(kind: type) -> Iterator[Any]:
    """Yield its metaclass, the types of its fields, and functions behind decorators."""
    yield type(kind)
    if issubclass(kind, BaseModel):
        yield from _types_in([field.annotation for field in kind.model_fields.values()], set())
    elif is_dataclass(kind) or is_typeddict(kind) or issubclass(kind, tuple):
        yield from _types_in([*annotations_of(kind).values()], set())
    for name, member in sorted(vars(kind).items()):
        if name.startswith("__") or issubclass(kind, Enum):
            for part in ("fget", "fset", "func", "__wrapped__"):
                if hasattr(type(member), "__get__") and (inner := getattr(member, part, None)):
                    yield inner


def validation_of(kind: type) -> tuple[Any, ...] | None:
    """Return how a plain pydantic model converts values. flame's own store the converted ones."""
    if not issubclass(kind, BaseModel) or any(_is_of_flame(base) for base in kind.__mro__):
        return None
    fields = kind.model_fields.items()
    return kind.model_config, *((name, its.annotation, its.metadata) for name, its in fields)


def _is_of_flame(kind: type) -> bool:
    return kind.__module__.startswith("flame.")


def _types_in(annotation: Any, aliases: set[TypeAliasType]) -> Iterator[type]:
    if type(annotation) is TypeAliasType:
        if annotation not in aliases:
            yield from _types_in(evaluated(annotation), aliases | {annotation})
    elif type(annotation) is list:
        for each in annotation:
            yield from _types_in(each, aliases)
    elif origin := get_origin(annotation):
        yield from _types_in([origin, *get_args(annotation)], aliases)
    elif isinstance(annotation, type):
        yield annotation


# ---- What counts of a function without a source, such as one from `exec`.


_FUSED = re.compile(r"((?:LOAD|STORE)_FAST)_((?:LOAD|STORE)_FAST)")


def parts_of_code(code: CodeType) -> Iterator[Any]:
    """Yield its instructions without what depends on the layout, and jumps by their target."""
    steps = [s for s in dis.get_instructions(code) if s.opname not in ("NOP", "EXTENDED_ARG")]
    steps = [*_without_layout(steps)]
    offsets = [step.offset for step in steps]

    def number(offset: int) -> int:
        return bisect_left(offsets, offset)

    yield code.co_argcount, code.co_kwonlyargcount, code.co_varnames
    for step in steps:
        if step.opcode in dis.hasjrel:
            yield step.opname, number(step.argval)
        elif step.opcode in dis.hasconst:
            yield step.opname, code.co_consts[step.arg or 0]
        else:
            yield step.opname, step.arg, step.argrepr
    for handler in getattr(dis.Bytecode(code), "exception_entries", ()):
        start, end, target = map(number, (handler.start, handler.end, handler.target))
        yield from ((step, target) for step in range(start, end))  # layout may split a range


def _without_layout(steps: list[dis.Instruction]) -> Iterator[dis.Instruction]:
    """Python fuses two uses of local variables on one line, and a class holds its line's number."""
    for step, following in zip_longest(steps, steps[1:]):
        name = step.opname.replace("_BORROW", "")
        if fused := _FUSED.fullmatch(name):
            for half, variable in zip(fused.groups(), step.argval, strict=True):
                yield step._replace(opname=half, arg=None, argrepr=variable)
        elif name in ("LOAD_FAST", "STORE_FAST"):
            yield step._replace(opname=name, arg=None)
        elif name != "NOT_TAKEN" and not _stores_line(following):
            yield step


def _stores_line(step: dis.Instruction | None) -> bool:
    return step is not None and (step.opname, step.argval) == ("STORE_NAME", "__firstlineno__")
