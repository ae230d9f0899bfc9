"""The public names. `python -m tests.releases.names` writes today's manual into `names.txt`.

    name flame:Run curve path        can be imported, and has these members
    call flame:Run.frame kind        takes these arguments
    setting rule:saturation warm_up  are keys of that setting and type
    command data_prepare --from      takes these options
    record agg_round variance        has these fields

A release renews the list. In between, whoever removes a name from it writes the upgrade step.
"""

import inspect
import re
from collections import defaultdict
from pathlib import Path
from pkgutil import resolve_name
from typing import get_args

import typer
from pydantic import BaseModel

from flame.cli.entry import app
from flame.config import Condition, World
from flame.old_names import new_names
from flame.telemetry.columns import KINDS, schema

LIST = Path(__file__).with_suffix(".txt")
IMPORT = re.compile(r"^\s*from ((?:flame|parity)[\w.]*) import ([\w, ]+)$", re.MULTILINE)
ENTRY = re.compile(r"^### (flame[\w.]*)\.(\w+)$", re.MULTILINE)
ATTRIBUTE = re.compile(r"^\| `(\w+)` \|", re.MULTILINE)


def listed():
    lines = map(str.split, LIST.read_text("utf-8").splitlines())
    return {f"{kind} {where}": {*names} for kind, where, *names in lines}


def gone(lines):
    """Return what this tree lacks of these lines."""
    known = _known()
    return [
        f"{key} {name}".strip()
        for key, names in lines.items()
        for name in sorted(names or {""})
        if not (name in known[key] | {""} if key in known else _is_offered(*key.split(), name))
    ]


def _is_offered(kind, where, name):
    try:
        found = resolve_name(where)
    except ImportError, AttributeError, ValueError:
        return False
    if kind == "call":
        return name in _arguments(found) | {""}
    if not name or hasattr(found, name):
        return True
    members = (member for base in found.__mro__ for member in vars(base).values())
    is_set = any(name in each.__code__.co_names for each in members if inspect.isfunction(each))
    return is_set or any(name in inspect.get_annotations(base) for base in found.__mro__)


def _arguments(function):
    return {*inspect.signature(function).parameters} - {"self"}


def _known():
    lines = defaultdict(set)
    for key, names in (*_settings(), *_commands(typer.main.get_command(app), "flame")):
        lines[key].update(names)
    return {**lines, **{f"record {kind}": {*schema(kind)} for kind in KINDS}}


def _settings():
    """A class of settings is named as in YAML, since its name in Python may change."""
    seen, todo = set(), [("condition", Condition), ("world", World)]
    while todo:
        seen.add(place := todo.pop())
        setting, kind = place
        choice = f":{kind.model_fields['type'].default}" if "type" in kind.model_fields else ""
        older = {old: kind.model_fields[new] for old, new in new_names(kind).items()}
        fields = kind.model_fields | older
        yield f"setting {setting}{choice}", fields.keys() - {"type"}
        for name, field in fields.items():
            todo += {(name, inner) for inner in _classes(field.annotation)} - seen


def _classes(annotation):
    if inspect.isclass(annotation) and issubclass(annotation, BaseModel):
        yield annotation
    for part in get_args(annotation):
        yield from _classes(part)


def _commands(command, path):
    options = (each for given in command.params for each in given.opts + given.secondary_opts)
    yield f"command {path}", {each for each in options if each[0] == "-"}
    for name, inner in getattr(command, "commands", {}).items():
        yield from _commands(inner, f"{path}_{name}")


def in_manual(tree):
    """tree: the one that is imported."""
    lines = _known()
    for page in (tree / "README.md", *tree.glob("docs/**/*.md"), *tree.glob("examples/*/*.md")):
        text = page.read_text("utf-8")
        for module, names in IMPORT.findall(text):
            for name in names.split(","):
                lines.setdefault(f"name {module}:{name.split()[0]}", set())
        _, *parts = ENTRY.split(text)
        for module, name, entry in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
            lines |= _of_entry(f"{module}:{name}", entry.partition("\n## ")[0])
    return lines


def _of_entry(where, text):
    if inspect.isfunction(found := resolve_name(where)):
        signature = text.split("```")[1]  # it lacks the arguments that only flame passes
        return {f"call {where}": _arguments(found).intersection(re.findall(r"\w+", signature))}
    head, *parts = text.split(f"\n#### {where.partition(':')[2]}.")
    members = {part.split()[0] for part in parts}
    methods = (name for name in members if inspect.isfunction(getattr(found, name, None)))
    calls = {f"call {where}.{name}": _arguments(getattr(found, name)) for name in methods}
    named = {f"name {where}": members.union(ATTRIBUTE.findall(head))}
    return named | {key: names for key, names in calls.items() if names}


if __name__ == "__main__":
    found = sorted(in_manual(Path.cwd()).items())
    LIST.write_text("".join(f"{' '.join([key, *sorted(names)])}\n" for key, names in found))
