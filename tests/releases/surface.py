"""Lists what a release promises, a line for each thing, and checks such lines against this tree.

    name      flame.config:Condition.tier       can be imported, and has that member
    argument  flame:run world 1                 is taken by name, and at that position
    argument  flame:Results.table budget -      is taken by name
    default   flame:pair free False             has that value unless it is given
    setting   rule:saturation.warm_up 450       is a key of that setting and type, with that default
    flag      data prepare --from               is accepted
    field     agg_round.variance Float64        is read from stored telemetry, with that type

The listing also runs under earlier releases, so it uses only what all of them have. A release's
file has the lines that no earlier one has.
"""

import dis
import inspect
import re
from dataclasses import is_dataclass
from importlib import import_module
from pathlib import Path
from typing import get_args

import polars as pl
import typer
from pydantic import BaseModel

import flame
from flame.config import Condition, World
from flame.launch.cli import app
from flame.telemetry.columns import KINDS, schema

KINDS_OF_POLICY = ("aggregate", "commit", "perturb", "rate", "select", "server_opt", "sizes")
PARSERS = {"parity": "parity.cli", "diff": "parity.reports.diff"}
IMPORT = re.compile(r"^\s*from ((?:flame|parity)[\w.]*) import ([\w, ]+)$", re.MULTILINE)
REFERENCE = re.compile(r"^(?::::|###) (flame[\w.]*)\.(\w+)$", re.MULTILINE)
ATTRIBUTE = re.compile(r"^\| `(\w+)` \|", re.MULTILINE)
OUTSIDE_ALL = ("log", "Client", "Reply", "Server")
OF_SEQUENCES = ("__getitem__", "__iter__", "__len__")
PLAIN = bool | int | float | str | None


def promises(tree: Path) -> list[str]:
    """Return the lines of the release in `tree`, which must be the one that is imported."""
    lines = {*flags(), *fields(), *settings(), *_documented(tree)}
    for where in _public_names(tree):
        lines.add(f"name {where}")
        found = find(where)
        if inspect.isclass(found):
            lines.update(f"name {where}.{member}" for member in members(found))
        elif inspect.isfunction(found):
            lines.update(_signature(where, found))
    return sorted(lines)


def _public_names(tree: Path) -> set[str]:
    names = {f"flame:{name}" for name in getattr(flame, "__all__", ("run", "Run"))}
    names |= {f"flame:{name}" for name in OUTSIDE_ALL if hasattr(flame, name)}
    for package in ("config", "data", *(f"policies.{kind}" for kind in KINDS_OF_POLICY)):
        if (tree / "flame" / package.replace(".", "/")).is_dir():
            listed = import_module(f"flame.{package}").__all__
            names.update(f"flame.{package}:{name}" for name in listed)
    patterns = ("README.md", "docs/**/*.md", "**/examples/*/*", "expt_scripts/*")
    for file in (file for pattern in patterns for file in tree.glob(pattern) if file.is_file()):
        text = file.read_text(errors="ignore")  # an example may have a picture
        for module, listed in IMPORT.findall(text) + REFERENCE.findall(text):
            names.update(f"{module}:{name.split()[0]}" for name in listed.split(","))
    return names


def _documented(tree: Path):
    """Yield the attributes that the reference describes, and the arguments of its methods."""
    for page in tree.glob("docs/reference/*.md"):
        _, *parts = REFERENCE.split(page.read_text("utf-8"))
        for module, name, text in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
            if not inspect.isclass(found := find(where := f"{module}:{name}")):
                continue
            head, *methods = text.split(f"\n#### {name}.")
            yield from (f"name {where}.{attribute}" for attribute in ATTRIBUTE.findall(head))
            if page.stem == "interfaces" and (is_dataclass(found) or issubclass(found, tuple)):
                yield from _signature(where, found)
            for method in (each.split()[0] for each in methods):
                yield from _signature(f"{where}.{method}", getattr(found, method))


def _signature(where: str, function):
    yield from (f"argument {where} {each}" for each in arguments(function))
    yield from (f"default {where} {each}" for each in defaults(function))


def find(where: str):
    module, _, name = where.partition(":")
    return getattr(__import__(module, fromlist=[name]), name)


def members(kind: type) -> set[str]:
    own = [base for base in kind.__mro__ if base.__module__.startswith(("flame", "parity"))]
    names = {name for base in own for name in (*vars(base), *inspect.get_annotations(base))}
    public = {name for name in names if name[0].islower() and name != "model_config"}
    return public | names.intersection(OF_SEQUENCES)


def arguments(function) -> list[str]:
    return [
        f"{name} {place if each.kind is each.POSITIONAL_OR_KEYWORD else '-'}"
        for place, (name, each) in enumerate(inspect.signature(function).parameters.items())
        if name != "self"
    ]


def defaults(function) -> list[str]:
    taken = inspect.signature(function).parameters.values()
    return [f"{each.name} {each.default!r}" for each in taken if isinstance(each.default, PLAIN)]


def settings() -> set[str]:
    """A class of settings is named as in YAML, since its name in Python may change."""
    lines, seen, todo = set(), set(), [("condition", Condition), ("world", World)]
    while todo:
        seen.add(place := todo.pop())
        setting, kind = place
        choice = f":{kind.model_fields['type'].default}" if "type" in kind.model_fields else ""
        for name, field in kind.model_fields.items():
            default = getattr(field.default, "type", field.default)
            shown = repr(default) if isinstance(default, PLAIN) else "-"
            lines.add(f"setting {setting}{choice}.{name} {shown}")
            todo += {(name, inner) for inner in _classes(field.annotation)} - seen
    return lines


def _classes(annotation):
    if inspect.isclass(annotation) and issubclass(annotation, BaseModel):
        yield annotation
    for part in get_args(annotation):
        yield from _classes(part)


def flags() -> set[str]:
    top = typer.main.get_command(app)
    found = set(_flags(top, "flag"))
    if "-h" in top.context_settings.get("help_option_names", ()):
        found |= {line.replace("--help", "-h") for line in found}
    for command, module in PARSERS.items():
        parser = getattr(import_module(module), "parser", None)  # up to version 0.2
        actions = parser()._actions if parser else ()
        found.update(f"flag {command} {flag}" for each in actions for flag in each.option_strings)
    return found


def _flags(command, path: str):
    yield f"{path} --help"
    for each in command.params:
        yield from (f"{path} {flag}" for flag in each.opts + each.secondary_opts if flag[0] == "-")
    for name, inner in getattr(command, "commands", {}).items():
        yield from _flags(inner, f"{path} {name}")


def fields(extend=lambda frame: frame) -> set[str]:
    frames = {kind: extend(pl.DataFrame(schema=schema(kind))) for kind in KINDS}
    return {line for kind, frame in frames.items() for line in _fields(kind, frame.schema)}


def _fields(path: str, columns):
    for name, dtype in columns.items():
        yield f"field {path}.{name} {dtype.base_type()}"
        if hasattr(inner := getattr(dtype, "inner", dtype), "to_schema"):
            yield from _fields(f"{path}.{name}", inner.to_schema())


def broken(lines: list[str]) -> list[str]:
    """Return the promises that this tree doesn't keep."""
    from flame.migrations.telemetry import with_old_columns

    listed = flags() | fields(with_old_columns) | settings()
    return [line for line in lines if line not in listed and not _is_offered(*line.split(" ", 2))]


def _is_offered(kind: str, where: str, argument: str = "") -> bool:
    if kind not in ("name", "argument", "default"):
        return False
    module, _, path = where.partition(":")
    name, _, member = path.partition(".")
    try:
        found = find(f"{module}:{name}")
        called = getattr(found, member) if member and kind != "name" else found
    except (ImportError, AttributeError):
        return False
    if kind == "argument":
        start = f"{argument} ".removesuffix("- ")
        return any(f"{each} ".startswith(start) for each in arguments(called))
    if kind == "default":
        return argument in defaults(called)
    return not member or member in members(found) or _instances_have(found, member)


def _instances_have(kind: type, member: str) -> bool:
    if not hasattr(kind, "model_construct"):
        defined = (each for base in kind.__mro__ for each in vars(base).values())
        steps = (
            step for each in filter(inspect.isfunction, defined) for step in dis.Bytecode(each)
        )
        return any((step.opname, step.argval) == ("STORE_ATTR", member) for step in steps)
    concrete = kind.__subclasses__()[0] if inspect.isabstract(kind) else kind
    return hasattr(concrete.model_construct(), member)
