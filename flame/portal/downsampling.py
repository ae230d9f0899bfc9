"""Merges the rows of a long run, so that few of them cover all of it, and keep its sums.

A merged row has the place and the number of its last part. `merged` counts its parts.
"""

from collections import defaultdict
from collections.abc import Sequence

from flame.portal.derived_records import Record
from flame.telemetry.metric_tree import Total

SERIES = ("cycles", "laps", "evaluations")
"""The kinds of a node's rows. Each is thinned by itself."""
MANY = 64
"""From so many rows on, a few more show the start of the run, where most is learned."""


def series_of(row: Record) -> str:
    return "laps" if "complete" in row else "evaluations" if "evaluated" in row else "cycles"


def thinned(rows: Sequence[Record], most: int) -> list[Record]:
    """Return about `most` rows at most, which stand for equally many."""
    count = sum(row.get("merged", 1) for row in rows)
    span = 1 << ((count - 1) // most).bit_length()  # a power of two never splits a merged row
    groups, place = defaultdict[tuple[int, int], list[Record]](list), 0
    for row in rows:
        finer = min(place, span).bit_length() if most >= MANY else 0
        groups[place // span, finer].append(row)
        place += row.get("merged", 1)
    return [group[0] if len(group) == 1 else _merged(group) for group in groups.values()]


def _merged(rows: Sequence[Record]) -> Record:
    total = Total()
    for row in rows:
        total.add(row["metrics"])
    count = sum(row.get("merged", 1) for row in rows)
    return rows[-1] | {"metrics": total.value(), "merged": count}
