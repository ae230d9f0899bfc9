"""Finds the seeds of an arm that had other inputs than its newest one. No mean may have both.

What may follow the seed doesn't count: a number that equals it, and then whatever the script may
have derived from that. Nor does a file that one of the runs has written, or that only one has read.

A curve file has the inputs by hashes of their names, with short digests (`published_inputs`).
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Annotated, NamedTuple

from pydantic import Field, TypeAdapter

from flame.errors import TelemetryError
from flame.store.curve_file import CurveFile, run_at
from flame.store.identity import compare
from flame.store.origin import Origin, origin_of
from flame.store.rundir import RunDir
from flame.store.user_values import other_values
from flame.user_code import inputs
from flame.user_code.changed_inputs import OTHER_CONTENTS, described, digests_by_name
from flame.user_code.modules import short_digest
from flame.user_code.recording import ignored_names
from flame.user_code.value_texts import ValueText

KEY = "inputs"
_PUBLISHED = TypeAdapter(dict[Annotated[str, Field(min_length=1)], str])


class _Had(NamedTuple):
    """read: as `published_inputs`. names: those behind its keys, unless it is a curve file."""

    seed: int
    origin: Origin
    read: Mapping[str, str]
    names: Mapping[str, str]


def published_inputs(run: RunDir) -> dict[str, str]:
    """Return what tells the inputs of two runs apart, and shows no file's name and no value."""
    return {_key(name): _term(_key(name), digest) for name, digest in _inputs_of(run).items()}


def _inputs_of(run: RunDir) -> dict[str, str]:
    record = inputs.read_record(run.path)
    return digests_by_name(record) if record else {}


def _key(name: str) -> str:
    """It is the same on Windows."""
    return name if name[0] == "$" else short_digest(ascii(name.replace("\\", "/")).encode())


def _term(key: str, digest: str) -> str:
    return digest and short_digest(f"{key} {digest}".encode())[:8]


def other_inputs_of_seed(run: Path, newest: Path) -> str:
    """Name what differs, as in `other contents of ...`. Empty if nothing does."""
    try:
        one, other = (_had(path, _last_change(path)) for path in (run, newest))
    except TelemetryError:  # whatever shows a damaged run says so
        return ""
    seeds = one.seed, other.seed
    changed = {it for it, digest in one.read.items() if other.read.get(it, digest) != digest}
    changed = {it for it in changed if "" not in (one.read[it], other.read[it])}
    of_seed = {it for it in changed if all(_is_seed(each, it) for each in (one, other))}
    if not changed and not compare(one.origin, other.origin, same_draws=False).inputs:
        return ""
    ignored = ignored_names()
    names = {_key(each): each for each in ignored} | {**one.names, **other.names}
    shown = {names.get(it, it if it[0] == "$" else "") for it in changed - of_seed}
    found = described(sorted(it for it in shown if it and not inputs.is_ignored(it, ignored)))
    if "" in shown:
        found.append(f"{OTHER_CONTENTS} a file")
    two = one.origin, other.origin
    follows = bool(of_seed) or other_values(*two) != other_values(*two, seeds)
    two = _counted(one.origin, ignored, follows), _counted(other.origin, ignored, follows)
    values = [*filter(None, [other_values(*two, seeds)])]
    rest = values if follows else compare(*two, same_draws=False).inputs
    return " and ".join([*found, *rest])


def _last_change(run: Path) -> str:
    return inputs.stamp_of(str(run / "checksums.json")) or inputs.stamp_of(str(run))


@lru_cache(4096)
def _had(path: Path, _stamp: str) -> _Had:
    """The portal asks every few seconds."""
    if isinstance(run := run_at(path), CurveFile):  # those up to release 0.14 lack the inputs
        read = run.part(KEY, _PUBLISHED) if run.has(KEY) else {}
        return _Had(run.condition.seed, origin_of(run), read, {})
    names = {_key(name): name for name in _inputs_of(run)}
    return _Had(run.condition.seed, origin_of(run), published_inputs(run), names)


def _is_seed(run: _Had, name: str) -> bool:
    digest = name[0] == "$" and inputs.digest_of_variable(name[1:], str(run.seed))
    return run.read[name] == (digest and _term(name, digest))


def _counted(origin: Origin, ignored: list[str], only_readable: bool) -> Origin:
    ends = tuple(f".{each}." for each in ignored)
    values = {
        name: text
        for name, text in (origin.values or {}).items()
        if not any(end in f".{name}." for end in ends)
        if ValueText.parse(text).is_readable or not only_readable
    }
    return replace(origin, values=origin.values and values)
