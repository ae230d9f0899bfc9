"""Finds baselines that an experiment runs with the same settings.

An experiment's settings win over a baseline's, and replace a list such as `commit` as a whole. So
they can erase what made an arm differ. Twins may also be meant, so this is a note and no warning.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

import orjson

from flame.config.experiments import Resolved
from flame.config.layers import OF_METHOD, spelled_out


def twin_notes(baselines: Mapping[str, Resolved]) -> Iterator[str]:
    """Yield a note for each group of baselines that differ only in their names."""
    groups = defaultdict[bytes, list[str]](list)
    for name, resolved in baselines.items():
        settings = resolved.condition.model_dump(mode="json", exclude={"baseline", "seed"})
        groups[orjson.dumps(settings, option=orjson.OPT_SORT_KEYS)].append(name)
    for names in (names for names in groups.values() if len(names) > 1):
        replaced = [f"`{field}`" for field in _replaced([baselines[name] for name in names])]
        why = f", since the experiment replaces their {_listed(replaced)}" if replaced else ""
        yield f"{_listed(names)} have the same settings{why}"


def _replaced(twins: Sequence[Resolved]) -> list[str]:
    """Return the experiment's fields that have taken the place of those in which they differed."""
    given = {field for twin in twins for field in twin.given}
    first, *others = (spelled_out(twin.own) for twin in twins)
    differing = {
        field for own in others for field in {*first, *own} if first.get(field) != own.get(field)
    }
    if (differing - given).intersection(OF_METHOD):  # another method drops these
        differing.add("method")
    return sorted(differing & given)


def _listed(names: Sequence[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))
