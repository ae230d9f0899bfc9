"""Names the user's values in which runs differ. A variable that modules import counts once."""

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import reduce
from itertools import chain, zip_longest
from operator import xor
from typing import NamedTuple

from pydantic import TypeAdapter

from flame.store.curve_file import CurveFile
from flame.store.files.kept_versions import kept_origin
from flame.store.provenance import Origin
from flame.store.redaction import IS_FOR_OTHERS
from flame.store.rundir import RunDir
from flame.user_code.module_search import short_digest
from flame.user_code.secrets import is_named_as_secret
from flame.user_code.value_texts import DECLARED, IGNORED, SECRET, ValueText, shared_names

MOST_NAMED, MOST_TEXTS = 8, 4
TextsByName = dict[str, list[ValueText]]


class ValuesInRow(NamedTuple):
    """A run of a table. row: equal for the seeds of one condition."""

    row: str
    seed: int
    origin: Origin


def other_values(
    one: Origin, other: Origin, seeds: Sequence[int] = (), *, of_script: bool = False
) -> str | None:
    """Name the values in the user's modules that differ, unless they only follow these seeds.

    of_script: name those of the script instead, which are a part of the fingerprint.
    """
    texts = _of_scripts(one, other) if of_script else _of_modules(one, other)
    return _described({name: two for name, two in texts.items() if _are_apart(two, seeds)})


def changed_values(one: Origin, other: Origin) -> dict[str, object]:
    """Return each value of the modules that differs, with what counts of its two texts."""
    both = sorted(_of_modules(one, other).items())
    return {name: [it.hashed()[:2] for it in two] for name, two in both if _are_apart(two, ())}


def other_readable_values(one: Origin, other: Origin) -> bool:
    """Whether a number or a word of the script differs, which no release describes otherwise."""
    return any(
        all(text.is_readable for text in two) and _are_apart(two, ()) and not name.endswith(".seed")
        for name, two in _of_scripts(one, other).items()
    )


def uncompared_values(before: Origin, now: Origin) -> list[str]:
    """Name the values that may have changed since a run, but that cost no new one."""
    texts = _of_modules(before, now)
    unsure = {name: two for name, two in texts.items() if two[0].may_differ_from(two[1])}
    of_scripts = chain(now.script_values.items(), before.script_values.items())
    keys = dict.fromkeys(name for name, text in of_scripts if ValueText.parse(text).rest == SECRET)
    return [*_each_once(unsure), *keys]


def notes_on_values(runs: Iterable[ValuesInRow]) -> Iterator[str]:
    """Name each value once that differs between the rows of a table, or else within one."""
    by_name = defaultdict[str, list[tuple[ValuesInRow, ValueText]]](list)
    for run in runs:
        for name, text in {**(run.origin.values or {}), **run.origin.script_values}.items():
            if text != IGNORED:
                by_name[name].append((run, ValueText.parse(text)))
    found = defaultdict[str, TextsByName](dict)
    for name, its in by_name.items():
        if subject := _where_apart(its):
            found[subject][name] = [text for _, text in its]
    return (f"{subject} have {_described(texts)}" for subject, texts in found.items())


def _where_apart(texts: Sequence[tuple[ValuesInRow, ValueText]]) -> str | None:
    def differs_among(key: Callable[[ValuesInRow], Hashable]) -> bool:
        first_with: dict[Hashable, tuple[ValuesInRow, ValueText]] = {}
        for run, text in texts:
            first, its = first_with.setdefault(key(run), (run, text))
            if _are_apart([its, text], [first.seed, run.seed]):
                return True
        return False

    if not differs_among(lambda run: None):
        return None
    is_within = differs_among(lambda run: run.row) and not differs_among(lambda run: run.seed)
    return "a row averages seeds that" if is_within else "the rows"


def _of_modules(one: Origin, other: Origin) -> TextsByName:
    if one.values is None or other.values is None:
        return {}
    both = one.values, other.values
    return {it: [ValueText.parse(each.get(it)) for each in both] for it in shared_names(*both)}


def _of_scripts(one: Origin, other: Origin) -> TextsByName:
    both = one.script_values, other.script_values
    shared = (name for name in one.script_values if name in other.script_values)
    return {name: [ValueText.parse(each[name]) for each in both] for name in shared}


def _are_apart(two: Sequence[ValueText], seeds: Sequence[int]) -> bool:
    """A value follows the seed if it is that number, or a text such as `run-3` that has it."""
    if not two[0].differs_from(two[1]):
        return False
    changes = {pair for pair in zip_longest(*map(numbers_and_rest, two)) if pair[0] != pair[1]}
    return changes != {tuple(map(str, seeds))}


def numbers_and_rest(text: ValueText) -> list[str]:
    """Return the parts of a value, of which any may be a seed."""
    return re.split(r"(\d+)", text.outline) if text.outline[0] == "'" else [text.outline]


def _each_once(texts: TextsByName) -> TextsByName:
    """Leave out the names that later imports have given to a value."""
    first_names: dict[Hashable, str] = {}
    found = {}
    for name, its in texts.items():
        first = first_names.setdefault((name.rpartition(".")[2], frozenset(its)), name)
        if first == name or not _is_imported(name, first):
            found[name] = its
    return found


def _is_imported(name: str, first: str) -> bool:
    """Whether two names that end alike are of two modules, and not like `a.up.lr`, `a.down.lr`."""
    one, other = name.split("."), first.split(".")
    return one[0] != other[0] or one[-2:] == other[-2:]


def _described(texts: TextsByName) -> str | None:
    readable, others = [], []
    for name, its in _each_once(texts).items():
        *first, last = outlines = [*dict.fromkeys(text.outline for text in its)]
        is_readable = not IS_FOR_OTHERS.get() and all(text.is_readable for text in its)
        shown = f"`{re.sub(r'\.<(place|code)>$', '', name)}`"
        if is_readable and 1 < len(outlines) <= MOST_TEXTS:
            readable.append(f"{shown} ({', '.join(first)} and {last})")
        else:
            others.append(shown)
    names = [*dict.fromkeys(readable + others)]
    more = f" and {len(names) - MOST_NAMED} more" if len(names) > MOST_NAMED else ""
    return f"other values of {', '.join(names[:MOST_NAMED])}{more}" if names else None


# ---- The digest that stands for the values of a run's modules in its curve file.
#
# It leaves out secrets, ignored values and `definitions`. One run can't show which values follow
# the seed: with the seed 1, `EPOCHS = 1` seems to. So the digest is the XOR of a term for each
# value, and is followed by the terms of those that have the seed. What has the seed in both of two
# runs is then taken out. One more key stands for the names of all values.


KEY, OF_READABLE = "values_digest", "readable_values_digest"
WHOLE, NAMES = "all", "0"
Terms = dict[str, str]


def values_digest(run: RunDir, key: str = KEY) -> Terms | None:
    """Return None if the run has recorded no values. Raises TelemetryError.

    key: OF_READABLE leaves out the arrays and objects, which a script may derive from its seed.
    """
    if isinstance(run, CurveFile) and run.has(key):
        return run.part(key, TypeAdapter[Terms | None](Terms | None))
    values = kept_origin(run).values or {}
    if not (texts := {it: ValueText.parse(values[it]) for it in sorted(values) if it[-1] != ">"}):
        return None
    texts = {name: text for name, text in texts.items() if _counts(name, text)}
    texts = {name: text for name, text in texts.items() if key == KEY or text.is_short}
    # With this in each term, nobody can guess one value by itself.
    salt = _digest([(name, re.sub(r"\d+", "", text.outline)) for name, text in texts.items()])
    terms = {name: _digest([salt, name, text.outline, text.digest]) for name, text in texts.items()}
    whole = reduce(xor, (int(term, 16) for term in terms.values()), 0)
    seeded = (name for name in texts if str(run.condition.seed) in numbers_and_rest(texts[name]))
    keyed = {_digest([[*texts], name]): terms[name] for name in seeded}
    return {WHOLE: f"{whole:x}", _digest([*texts]): NAMES} | keyed


def stand_for_other_values(one: Terms, other: Terms, *, have_one_seed: bool) -> bool:
    keys = [WHOLE] if have_one_seed else one.keys() & other.keys()
    return reduce(xor, (int(terms[key], 16) for terms in (one, other) for key in keys)) != 0


def _counts(name: str, text: ValueText) -> bool:
    is_secret = text.rest == SECRET or is_named_as_secret(name.rpartition(".")[2], text.outline)
    return not is_secret and text.outline not in (IGNORED, DECLARED)


def _digest(parts: list[object]) -> str:
    return short_digest(ascii(parts).encode())
