"""Reads YAML as people mean it, which is YAML 1.2 with merge keys.

`050` is fifty, `1e-3` is a number, `1:30` is a text, and a repeated key is an error. `no` and `off`
are texts too, so they are refused wherever a text could pass for true.
A file may have 50 levels, and 200 000 values with its aliases written out.
"""

import re
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from math import isfinite
from pathlib import Path
from sys import intern
from typing import Any, Literal, get_args, get_origin

import yaml
from pydantic import BaseModel, JsonValue

from flame.core.input_limits import MAX_DEPTH, MAX_DEVICE_VALUES, MAX_VALUES
from flame.data.text_files import FENCED, WRITTEN_BYTES, decode_text, read_bytes
from flame.errors import ConfigError, check_mapping

TAG = "tag:yaml.org,2002:"
FORMS = {
    "bool": ("(?i:true|false)", "tTfF"),
    "int": ("[-+]?([0-9][0-9_]*|0x[0-9a-fA-F_]+|0o[0-7_]+|0b[01_]+)", "-+0123456789"),
    "float": (
        r"[-+]?(([0-9][0-9_]*(\.[0-9_]*)?|\.[0-9][0-9_]*)([eE][-+]?[0-9]+)?|\.(?i:inf|nan))",
        "-+.0123456789",
    ),
    "denial": ("(?i:no?|off|disabled?)", "nNoOdD"),
}
"""The pattern of each kind of value without quotes, and the signs with which it can begin."""
AS_SYNTAX = re.compile(
    r"""^[ \xa0-]*((["']?)\w[\w.-]*\2:[ \xa0]+)?([\[{][^"'\n]*$)?""", re.MULTILINE
)
"""Where a no-break space, as from a web page, is no part of a text: in the indent, after a key,
and in brackets without quotes."""
BEFORE_VALUE = re.compile(r"(?<![^\s,:\[{-])\xa0")


class Denial(str):
    """A word such as `no`, written without quotes."""


class Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """PyYAML's safe loader with the scalars of `FORMS`."""

    yaml_implicit_resolvers = {
        sign: [
            each for each in forms if each[0].removeprefix(TAG) not in (*FORMS, "value", "merge")
        ]
        for sign, forms in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }


def _integer(loader: Loader, node: yaml.ScalarNode) -> int:
    digits = node.value.replace("_", "")
    return int(digits, 10 if digits.lstrip("+-").isdecimal() else 0)


for _kind, (_form, _signs) in FORMS.items():
    Loader.add_implicit_resolver(TAG + _kind, re.compile(f"{_form}$"), list(_signs))
Loader.add_constructor(f"{TAG}int", _integer)
Loader.add_constructor(f"{TAG}denial", lambda loader, node: Denial(node.value))


def read_yaml(text: str, where: str) -> Any:
    """Parse YAML. Raises ConfigError with the position of an error."""
    text = _with_plain_spaces(text)
    with _explaining(text, where):
        deque(_checked_events(text, where, MAX_VALUES), maxlen=0)
        value = yaml.load(text, Loader)
    return _plain(value, where)


def read_large_yaml(text: str, where: str) -> Any:
    """Like `read_yaml`, but all scalars stay texts, and no keys are merged.

    PyYAML's loader first builds a tree of nodes, which is too large for millions of values.
    """
    text = _with_plain_spaces(text)
    documents: list[Any] = []
    opened: list[tuple[str | None, list[Any]]] = [(None, documents)]
    anchors: dict[str | None, Any] = {}
    with _explaining(text, where):
        for event in _checked_events(text, where, MAX_DEVICE_VALUES):
            if isinstance(event, yaml.ScalarEvent):
                opened[-1][1].append(value := intern(event.value))
                anchors[event.anchor] = value
            elif isinstance(event, yaml.CollectionStartEvent):
                opened.append((event.anchor, []))
            elif isinstance(event, yaml.CollectionEndEvent):
                anchor, items = opened.pop()
                anchors[anchor] = items
                if isinstance(event, yaml.MappingEndEvent):
                    anchors[anchor] = dict(zip(map(str, items[::2]), items[1::2], strict=True))
                opened[-1][1].append(anchors[anchor])
            elif isinstance(event, yaml.AliasEvent):
                opened[-1][1].append(anchors[event.anchor])
    if len(documents) != 1:
        raise ConfigError(f"{where} has {len(documents)} YAML documents", "give a file with one")
    return documents[0]


def _with_plain_spaces(text: str) -> str:
    if "\xa0" not in text:
        return text
    return AS_SYNTAX.sub(lambda found: BEFORE_VALUE.sub(" ", found[0]), text)


@contextmanager
def _explaining(text: str, where: str) -> Iterator[None]:
    try:
        yield
    except (yaml.YAMLError, ValueError, KeyError, AttributeError) as error:  # as of 2026-13-01
        said = " ".join(str(error).replace('"<unicode string>", ', "").split())
        if "nesting depth" in said:  # the scanner reads ahead of the events
            said += f"; that is beyond the limit of {MAX_DEPTH} levels"
        has_tabs = re.search(r"^ *\t", text, re.MULTILINE)
        hint = "indent with plain spaces, not tabs" if has_tabs else "fix the YAML there"
        hint = FENCED if text.startswith("```") else hint
        raise ConfigError(f"{where} can't be read: {said}", hint) from None


def read_file(path: Path) -> Any:
    """Parse a YAML file. Raises ConfigError if it can't be read."""
    return read_yaml(decode_text(read_bytes(path, WRITTEN_BYTES), path.name), path.name)


@dataclass(slots=True)
class _Extent:
    """Of a value with its aliases written out. keys: so far, if it is a mapping."""

    anchor: str | None
    values: int = 1
    depth: int = 0
    entries: int = 0
    keys: set[str] | None = None


def _checked_events(text: str, where: str, most: int) -> Iterator[yaml.Event]:
    """Check limits and keys on the parser's events, before anything recurses or is copied."""
    opened, anchors = [_Extent(None)], dict[str | None, _Extent]()
    for event in yaml.parse(text, Loader):
        line = event.start_mark.line + 1 if event.start_mark else 1
        if isinstance(event, yaml.CollectionStartEvent):
            is_mapping = isinstance(event, yaml.MappingStartEvent)
            opened.append(_Extent(event.anchor, keys=set() if is_mapping else None))
            anchors[event.anchor] = _Extent(None, depth=2 * MAX_DEPTH)  # if it is in itself
        elif isinstance(event, yaml.CollectionEndEvent | yaml.NodeEvent):
            if isinstance(event, yaml.ScalarEvent):
                done = _Extent(event.anchor, 1 + len(event.value) // 100)
                _note_key(opened[-1], event.value, f"line {line} of {where}")
            elif isinstance(event, yaml.AliasEvent):
                done = anchors.get(event.anchor, _Extent(None))
            else:
                done = opened.pop()
            anchors[done.anchor], parent = done, opened[-1]
            parent.values += done.values
            parent.entries += 1
            parent.depth = max(parent.depth, done.depth + 1)
        if len(opened) + opened[-1].depth > MAX_DEPTH + 2:
            what = f"{where} is nested beyond the limit of {MAX_DEPTH} levels in line {line}"
            raise ConfigError(what, "check its brackets, and that no alias is inside its anchor")
        if opened[-1].values > most:
            raise ConfigError(
                f"{where} passes the limit of {most:,} values in line {line}, with its"
                " aliases written out",
                "use fewer aliases of aliases, or split the file",
            )
        yield event


def _note_key(parent: _Extent, key: str, place: str) -> None:
    if parent.keys is not None and parent.entries % 2 == 0:
        if key in parent.keys:
            hint = "merge several as `<<: [*a, *b]`" if key == "<<" else "remove one of them"
            raise ConfigError(f"duplicate key `{key}` in {place}", hint)
        parent.keys.add(key)


def _plain(value: Any, where: str) -> Any:
    """Refuse values that JSON doesn't have, so that the stored condition is the written one."""
    if isinstance(value, Mapping):
        items = check_mapping(value, where).items()
        own = {str(key): _plain(inner, f"{where}.{key}") for key, inner in items}
        # Merged here: PyYAML 6.0.4 lets the later of two sources win if they share an ancestor.
        sources = own.pop("<<", [])
        for source in sources if isinstance(sources, list) else [sources]:
            own = {**check_mapping(source, f"{where}.<<"), **own}
        return own
    if isinstance(value, list):
        return [_plain(inner, f"{where}.{number}") for number, inner in enumerate(value)]
    if isinstance(value, float) and not isfinite(value):
        raise ConfigError(f"{where} is {value}", "use a finite number, or remove the key")
    if not isinstance(value, str | int | float | bool | None):
        what = f"{where} is {value}, which YAML reads as a {type(value).__name__}"
        raise ConfigError(what, "write it in quotes")
    return value


def refuse_denials(written: Any, built: Any, place: str = "", declared: Any = Any) -> None:
    """Raise ConfigError where `no` has become the text of a setting that also takes booleans.

    written: plain values. built: what pydantic made of them.
    """
    if isinstance(written, Denial) and isinstance(built, str) and _takes_booleans(declared):
        raise ConfigError(
            f"`{place[1:]}: {written}` is a text, which would count as true",
            f'give true or false; if the text is meant, write it in quotes: "{written}"',
        )
    if isinstance(written, list) and isinstance(built, list | tuple):
        for number, (one, other) in enumerate(zip(written, built, strict=False)):
            refuse_denials(one, other, f"{place}.{number}", declared)
    elif isinstance(written, Mapping) and isinstance(built, BaseModel | Mapping):
        for key, value in built if isinstance(built, BaseModel) else built.items():
            if isinstance(built, BaseModel):
                declared = getattr(type(built).model_fields.get(key), "annotation", Any)
            refuse_denials(written.get(key), value, f"{place}.{key}", declared)


def _takes_booleans(declared: Any) -> bool:
    if get_origin(declared) is Literal:
        return False
    is_open = declared in (Any, object, bool, dict, list, tuple, JsonValue)
    return is_open or any(map(_takes_booleans, get_args(declared)))
