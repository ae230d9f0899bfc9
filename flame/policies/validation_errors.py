"""Turns validation errors into plain messages: the field, the value, and what to write instead.

Only the first error is reported. Its location contains tags and names of validators besides the
keys that the user wrote (`commit.0.cap.max`), so these are removed by following the data and the
models.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from itertools import chain
from typing import Any, Literal, get_args, get_origin

import yaml
from pydantic import BaseModel, TypeAdapter, ValidationError

from flame.errors import ALIKE, ConfigError, Misfit, nearest, shown, unknown
from flame.old_names import NEW_NAMES
from flame.policies.setting_aliases import hint_among, original_hint, shown_path
from flame.policies.setting_index import (
    Model,
    candidates,
    index,
    line_on,
    meanings_of,
    models_in,
    section_of,
    tags_of,
)

Place = tuple[str, ...]
"""Keys from the root to a value. An entry of a list has its index as key."""

WANTED = {"int": "a whole number", "float": "a number", "bool": "true or false"}
"""Expected kinds of values, by the first word of pydantic's error type."""
WHERE_VALUES_BELONG = (
    "declare a setting in the class, with an annotation such as `{name}: float = 0.5` and without"
    " `__init__`. Load data in a `functools.cached_property`"
)


def unknown_key(
    key: str, known: Sequence[str], where: str, owner: type[BaseModel] | None = None
) -> ConfigError:
    """Return the error for an unknown key, which may be the usual word for a known one.

    owner: the class that lacks it. Its `_hint_for_unknown` may know where the key belongs.
    """
    word = key.rpartition(".")[2]
    section = section_of(owner) if owner else None
    if {"loop", "select"} <= {*known}:
        section = ""
    error = unknown("key", key, known, where)
    for part in key.split("."):
        if theirs := original_hint("key", part):
            return ConfigError(error.what, theirs)
    own_hint = getattr(owner, "_hint_for_unknown", lambda word: None)
    if section is None and not hasattr(owner, "_functions_to_write"):  # no part of a condition
        return ConfigError(error.what, hint_among(key, known) or error.hint)
    section = section or ""
    names = {shown_path(section + name).removeprefix(section) for name in known}
    names |= {*known} & {"buffer_size"}
    listed = sorted(names)
    hint = hint_among(key, listed) or own_hint(word)
    if re.search("[:=]", word):
        hint = f"write a colon and a space after a key: `{re.sub('[:=]', ': ', word, count=1)}`"
    near = nearest(word, listed, ALIKE) or nearest(_as_new_name(word), listed, cutoff=1)
    hint = hint or f"{near}Known keys: {', '.join(listed) or 'none'}"
    return ConfigError(error.what, hint + candidates(word, section))


def _as_new_name(word: str) -> str:
    """Return today's name for a mistyped old one, such as `clients` for `trainer`."""
    renamed = {old: new for each in NEW_NAMES.values() for old, new in each.items()}
    return next((renamed[old] for old in get_close_matches(word, [*renamed], 1, ALIKE)), word)


def cause_and_remedy(fault: Mapping[str, Any]) -> tuple[str, str]:
    """Return the parts of one of pydantic's errors. The remedy may be empty."""
    is_raised = fault["type"] == "value_error"
    misfit = Misfit.of(fault["ctx"]["error"] if is_raised else fault["msg"])
    return misfit.what, misfit.hint


def explain(
    error: ValidationError,
    model: type[BaseModel],
    data: Any,
    where: Callable[[Place], str] = lambda place: "",
) -> ConfigError:
    """Convert the first error that pydantic found in `data`. Unknown keys come first.

    where: returns who wrote the value at a place.
    """
    faults = error.errors()
    fault: Any = min(faults, key=lambda each: each["type"] != "extra_forbidden")
    place = _place(fault["loc"], data)
    key, context = ".".join(place), fault.get("ctx", {})
    match fault["type"]:
        case "extra_forbidden":
            owners = _walk(model, fault["loc"][:-1])
            keys = sorted({name for owner in owners for name in owner.model_fields})
            return unknown_key(key, keys, where(place), owners[0] if len(owners) == 1 else None)
        case "frozen_instance":
            name = fault["loc"][-1]
            return ConfigError(
                f"`self.{name}` can't be assigned, since an object with settings is constant",
                f"{WHERE_VALUES_BELONG.format(name=name)}. Keep what changes in `client.state`,"
                " `server.state` or `server.notes`, or in the `state` of a policy",
            )
        case "value_error" | "assertion_error":
            what, hint = cause_and_remedy(fault)
            return ConfigError(
                f"{f'`{key}`: ' if key else ''}{what}{where(place)}", hint or "correct the value"
            )
        case "union_tag_invalid":
            known = [tag.strip(" '") for tag in str(context["expected_tags"]).split(",")]
            found = _unknown_type(str(context["tag"]), known, place, where(place))
            if theirs := original_hint(key, str(context["tag"])):
                return ConfigError(found.what, theirs)
            if hasattr(_walk(model, fault["loc"])[0], "_functions_to_write"):
                return ConfigError(found.what, f"{found.hint}; or yours, as `my_module:MyClass`")
            return found
        case "missing":
            lacking = [
                other["loc"][-1]
                for other in faults
                if other["type"] == "missing" and other["loc"][:-1] == fault["loc"][:-1]
            ]
            if isinstance(fault["loc"][-1], int):
                what = f"`{'.'.join(place[:-1])}` is {shown(fault['input'])}{where(place)}"
                return ConfigError(what, f"list {len(lacking)} more")
            found = _missing(place, lacking, data, where)
            return ConfigError(found.what, found.hint + _about(model, fault, place))
        case "union_tag_not_found":
            hint = "add `type: ...`" + _about(model, fault, place)
            return ConfigError(f"`{key}.type` is missing{where(place)}", hint)
    if fault["type"] == "literal_error" and fault["loc"][-1] == "type" and len(fault["loc"]) > 1:
        return _unknown_type(str(fault["input"]), _choices(context), place, where(place))
    if fault["loc"][-1:] == ("[key]",) and fault["type"] == "string_type":
        what = f"`{'.'.join(place[:-1])}` has the key {shown(fault['input'])}{where(place)}"
        hint = "give a name as the key; clients are named t0, t1 and so on"
        return ConfigError(what, hint + _about(model, fault, place))
    same = [other for other in faults if _place(other["loc"], data) == place]
    return ConfigError(
        f"`{key}` is {shown(fault['input'])}{where(place)}",
        ", or ".join(dict.fromkeys(_remedy(other, place) for other in same))
        + _about(model, fault, place),
    )


def _about(model: type[BaseModel], fault: Any, place: Place) -> str:
    """Return lines on a wrongly given setting: an example, its meaning, and what it takes."""
    loc, value = fault["loc"], fault["input"]
    on_the_way = [
        (owner, name)
        for depth, name in enumerate(loc)
        for owner in _walk(model, loc[:depth])
        if name in owner.model_fields and name != "type" and name in (*place, "rounds")
    ]
    if not on_the_way:
        return ""
    owner, name = on_the_way[-1]
    section = section_of(owner)
    path = name if section is None else shown_path(section + name)
    usual, lines = path.rpartition(".")[2], [""]
    if examples := [*map(json.dumps, examples_of(owner, name))]:
        example = next((each for each in examples if shown(value)[1:-1] in each), examples[0])
        lines.append(f"For example: `{usual}: {example}`")
    if meaning := meanings_of(owner).get(usual):
        lines.append(f"`{path}`: {meaning}")
    inner = [*models_in(owner.model_fields[name].annotation)]
    keys = [key for it in inner for key in it.model_fields]
    if tags_of(*inner):
        lines.append(f"Its types: {', '.join(tags_of(*inner))}")
    elif len(keys) > 1:
        lines.append(f"Its keys: {', '.join(keys)}")
    elif isinstance(value, list) and section is not None and fault["type"].endswith("_type"):
        lines.append(f"To try several values: `tune: {{grid: {{{path}: [...]}}}}`")
    related = (other for other in index() if re.fullmatch(rf"{path}_\w+", other))
    return "\n  ".join(lines) + "".join(map(line_on, related))


def _missing(
    place: Place, lacking: Sequence[int | str], data: Any, where: Callable[[Place], str]
) -> ConfigError:
    """Report a missing key, together with the `type` that needs it, since another type drops the
    settings of the old one.
    """
    *outer, key = place
    there, inside = data, ".".join(outer)
    for name in outer:
        there = there[int(name)] if isinstance(there, list | tuple) else there[name]
    named = {"type": there} if isinstance(there, str) else there if outer else {}
    origin = where(
        (*outer, "type") if named is there and "type" in named else tuple(outer) or place
    )
    message = f"`{'.'.join(place)}` is missing{origin}"
    if named.keys() != {"type"}:
        return ConfigError(message, f"add `{key}: ...`")
    whole = "{" + ", ".join([f"type: {named['type']}", *(f"{name}: ..." for name in lacking)]) + "}"
    beside = f", or give `--set {inside}.{key}=...` behind it" if "`--" in origin else ""
    in_whole = beside and not any(name.isdecimal() for name in outer)
    return ConfigError(
        message, (f"give `--set '{inside}={whole}'`" if in_whole else f"write `{whole}`") + beside
    )


def _remedy(fault: Any, place: Place) -> str:
    """Return what to write instead."""
    value, context = fault["input"], fault.get("ctx", {})
    kind = fault["type"].partition("_")[0]
    match fault["type"]:
        case "literal_error":
            choices = _choices(context)
            return (
                f"{nearest(str(value), choices) if len(choices) > 1 else ''}give {_one_of(choices)}"
            )
        case _ if kind in WANTED:
            return f"give {WANTED[kind]}" + (
                f", without quotes: `{place[-1]}: {value}`" if _reads_as(kind, value) else ""
            )
        case "finite_number":
            return "give a finite number, or leave the key out"
        case "string_type" | "string_unicode":
            return f'give a name; in quotes if it looks like a number: `{place[-1]}: "{value}"`'
        case "greater_than" | "greater_than_equal" | "less_than" | "less_than_equal":
            words = {"gt": "over", "ge": "of at least", "lt": "under", "le": "of at most"}
            return " and ".join(
                f"give a number {words[name]} {bound:g}"
                for name, bound in context.items()
                if name in words
            )
        case "too_short" | "too_long" | "string_too_short" | "string_too_long":
            words = {"min_length": "at least", "max_length": "at most"}
            bound = " and ".join(
                f"{words[name]} {length}" for name, length in context.items() if name in words
            )
            return f"give {bound} {'letters' if kind == 'string' else 'entries'}"
        case "string_pattern_mismatch":
            return f"write it in the form `{context['pattern']}`"
        case "none_required":
            return "or leave it out"
        case "tuple_type" | "list_type":
            return "write it as a list"
        case "model_type" | "model_attributes_type" | "dataclass_type" | "dict_type":
            return "write it as a dict"
    return f"give a value of another kind ({fault['msg']})"


def _unknown_type(name: str, known: Sequence[str], place: Place, where: str) -> ConfigError:
    setting = ".".join(key for key in place if key != "type" and not key.isdecimal())
    return unknown("type", name, known, f" of `{setting}`{where}")


def _reads_as(kind: str, value: Any) -> bool:
    if not isinstance(value, str):
        return False
    try:
        return bool({"int": int, "float": float}[kind](value) is not None)
    except KeyError, ValueError:
        return value.lower() in ("true", "false") if kind == "bool" else False


def _choices(context: Mapping[str, Any]) -> list[str]:
    return [
        part for part in str(context["expected"]).split("'") if part.strip() not in ("", ",", "or")
    ]


def _one_of(choices: Sequence[str]) -> str:
    ticked = [f"`{choice}`" for choice in choices]
    return ticked[0] if len(ticked) == 1 else f"{', '.join(ticked[:-1])} or {ticked[-1]}"


def _place(loc: Sequence[int | str], data: Any) -> Place:
    """Return the keys of an error's location, without tags of unions and names of validators."""
    keys: list[str] = []
    for number, part in enumerate(loc):
        last = number == len(loc) - 1
        if (
            isinstance(data, str) and data == part and not last
        ):  # a bare name that lacks a required key
            data = {"type": data}
        if isinstance(data, list | tuple) and isinstance(part, int):
            data = data[part] if part < len(data) else None
        elif isinstance(data, Mapping) and (part in data or last):
            data = data.get(part)
        else:
            continue
        keys.append(str(part))
    return tuple(keys)


def _walk(model: type[BaseModel], loc: Sequence[int | str]) -> list[type[BaseModel]]:
    """Return the models that are possible at a location, narrowed down by tags."""
    here = [model]
    for part in loc:
        if isinstance(part, int):
            continue
        deeper = [
            kind
            for inner in here
            if part in inner.model_fields
            for kind in models_in(inner.model_fields[part].annotation)
        ]
        here = deeper or [inner for inner in here if part in tags_of(inner)] or here
    return here


# ---- Finds a valid value of a setting, for the message on a wrong one.


PLAIN: dict[Any, tuple[Any, ...]] = {int: (10, 1), float: (0.5, 10), bool: (True,)}


def examples_of(model: Model, name: str) -> Iterator[Any]:
    """Yield valid values of a setting: its docstring's, its default, then simple ones."""
    field = model.model_fields[name]
    quoted = re.findall(r"such as `(.*?)`", meanings_of(model).get(name, ""))
    default = [field.default] if field.default and isinstance(field.default, str | float) else []
    # A user's class may have any docstring and any type.
    with suppress(yaml.YAMLError, TypeError, RuntimeError):
        adapter = TypeAdapter[Any](field.rebuild_annotation())
        for value in chain(map(yaml.safe_load, quoted), default, _guesses(field.annotation)):
            with suppress(ValueError, ConfigError):
                adapter.validate_json(json.dumps(value))
                yield value


def _guesses(kind: Any) -> Iterator[Any]:
    if isinstance(kind, type) and issubclass(kind, BaseModel):
        fields = {name: field for name, field in kind.model_fields.items() if name != "type"}
        values = {name: next(examples_of(kind, name), None) for name in fields}
        needed = {name: values[name] for name in fields if fields[name].is_required()}
        yield from ({"type": tag} | needed for tag in tags_of(kind))
        if not tags_of(kind):
            yield from (needed | {name: value} for name, value in values.items() if value)
    elif get_origin(kind) is Literal:
        yield from get_args(kind)
    elif isinstance(kind, type):
        yield from PLAIN.get(kind, ())
    else:
        for value in chain(*map(_guesses, getattr(kind, "__args__", ()))):
            yield from (value, [value], {"name": value})
