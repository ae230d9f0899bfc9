"""Holds a run against a pin, with the search that compares two runs.

Decisions and counts must be equal, and times to a microsecond. Computed numbers may differ by the
share `rounding`. A number close to 0 is mostly rounding, so each counts as at least a tenth of the
median of its column.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile, zip_longest
from math import isclose
from statistics import median
from typing import Any, TypeGuard

from flame.policies.plugins import is_external
from flame.policies.utility_readers import possible_readers
from parity.derived.policy_changes import conditions_of
from parity.explainer.difference_text import Difference, describe_split
from parity.explainer.first_difference import Plain, first_unequal, split_of
from parity.pin import COLUMNS, DIGITS, OF_CLIENTS, OF_JOBS, TIMES, PinLine, lines_of
from parity.rounding_gaps import FLIPPED, SMALLEST_NORM
from parity.run_pair import Pair, Run

PIN_ROUNDING = 1e-4
"""A hundredth of what a learning rate does that is 1 % off."""
COUNTS = ("down_bytes", "up_bytes", "passes")
LAST_DIGIT = 10.0 ** (1 - DIGITS)
"""The share by which a number may have changed when it was written."""


def pin_difference(
    pin: Sequence[PinLine],
    run: Run,
    rounding: float = PIN_ROUNDING,
    names: tuple[str, str] = ("the pin", "the run"),
    columns: Sequence[str] = COLUMNS,
) -> Difference | None:
    """Return where a run first leaves a pin in these columns; None if it doesn't."""
    readers = possible_readers(run.derived(conditions_of).values())
    if readers and all(map(is_external, readers)):
        # Pins up to 0.8 have other utilities. If a user's policy reads them, its decisions tell.
        columns = [name for name in columns if name != "utilities"]
    pinned, made = ([*_records(lines, columns)] for lines in (pin, lines_of(run)))
    least = _least_gaps(pinned, run, rounding)

    def is_same(one: Plain, two: Plain) -> bool:
        column, first, second = one["column"], one["value"], two["value"]
        if column != two["column"]:
            return False
        if column in COUNTS or not (_is_number(first) and _is_number(second)):
            return bool(first == second)
        share = 0.0 if column in TIMES else max(rounding, LAST_DIGIT)
        return isclose(first, second, rel_tol=share, abs_tol=least[column])

    _, one, two = first_unequal(pinned, made, is_same)
    if one is None or two is None:  # both have an end, where they differ at the latest
        return None
    if one["column"] == two["column"] == "sent":
        causes = zip(_before_choice(pinned, one, two), _before_choice(made, one, two), strict=False)
        one, two = next((cause for cause in causes if not is_same(*cause)), (one, two))
    split = split_of(one["cycle"], *(_as_record(each, one, two) for each in (one, two)))
    return split and describe_split(Pair(run, run), names, split, same_inputs=False)


def _records(lines: Sequence[PinLine], columns: Sequence[str]) -> Iterator[Plain]:
    """Yield each value by itself. Equal lists of clients keep two such sequences in step."""
    for cycle, line in enumerate(lines):
        is_last = cycle == len(lines) - 1
        of_line = ("end", "moved") if is_last else COLUMNS[1:-2]
        for column in (name for name in of_line if name in columns or name == "end"):
            place, value = {"cycle": cycle - is_last, "column": column}, line.get(column)
            owners = "sent" if column in OF_JOBS else "clients" if column in OF_CLIENTS else None
            if owners is None:
                yield place | {"value": value}
                continue
            for client, each in zip_longest(_listed(line.get(owners)), _listed(value)):
                yield place | {"trainer": client, "value": each}


def _before_choice(records: Sequence[Plain], one: Plain, two: Plain) -> list[Plain]:
    """Return the values of a cycle that can explain why it has two different lists of clients.

    Slots are refilled during a cycle. So the due times of its first jobs decide who is free for
    the later ones, and a rejected update adds a job.
    """
    first, second = _listed(one["value"]), _listed(two["value"])
    both = zip(first, second, strict=False)
    alike = len([*takewhile(lambda names: names[0] == names[1], both)])
    of_cycle = [record for record in records if record["cycle"] == one["cycle"]]
    dues = [record for record in of_cycle if record["column"] == "due"]
    rejected = [record for record in of_cycle if record["column"] == "rejected"]
    return dues[:alike] + (rejected if len(first) != len(second) else [])


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


def _is_number(value: Any) -> TypeGuard[float]:
    return isinstance(value, int | float)


def _least_gaps(pinned: Sequence[Plain], run: Run, rounding: float) -> dict[str, float]:
    """Return for each column the difference that counts as rounding even for a small number."""
    sizes = defaultdict[str, list[float]](list)
    for record in pinned:
        if _is_number(record["value"]):
            sizes[record["column"]].append(abs(record["value"]))
    gaps = {column: rounding * SMALLEST_NORM * median(each) for column, each in sizes.items()}
    if rounding and (samples := min(run.frame("agg_eval")["samples"], default=0)):
        gaps["score"] = FLIPPED / samples
    return gaps | dict.fromkeys(TIMES, 10.0**-DIGITS)


def _as_record(value: Plain, one: Plain, two: Plain) -> Plain:
    """Return a value in the form in which the explainer describes records."""
    if value["column"] == "end" and one["column"] != two["column"]:
        return {"kind": "run_end"}
    return {"kind": "pin", value["column"]: value["value"], "trainer": value.get("trainer")}
