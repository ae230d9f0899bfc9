"""The one reader of written numbers, for traces, published curves and the columns of a task.

A column has decimal points or decimal commas throughout, and the other sign or a space may set off
the thousands. `1,210` fits both, so the other cells decide: first those of its column, then those
of the other columns. If none does, a comma is refused, and a point is a decimal point. But a file
with `;` between its fields is often one with decimal commas, so there the point is refused too.
"""

import re
from collections.abc import Collection, Iterable, Sequence
from itertools import filterfalse

from flame.data.name_order import MISSING

SPACES = " \xa0\u202f"
FORM = r"[+\u2212-]?(\d+(P\d+|\.)?|[1-9]\d{0,2}([G]\d{3})+(P\d*)?|\.\d+)([eE][+-]?\d+)?\s?%?"
FORMS = {
    ".": re.compile(FORM.replace("G", f",{SPACES}").replace("P", "[.\uff0e]")),
    ",": re.compile(FORM.replace(r"|\.\d+", "").replace("G", f".{SPACES}").replace("P", ",")),
}
"""A number, for each decimal sign."""
AS_PYTHON = {
    sign: str.maketrans(f"{sign}\uff0e\u2212", "..-", f"{thousands}{SPACES}%")
    for sign, thousands in (".,", ",.")
}
INT64_DIGITS = 18
TWOFOLD = re.compile(r"^[+\u2212-]?[1-9]\d{0,2}[.,]\d{3}\s?%?$")
"""A number whose value depends on the decimal sign."""


class OddCell(Exception):
    """A cell that can't be read. str() says why. column: its place among the given ones."""

    def __init__(self, why: str, column: int, cell: str) -> None:
        super().__init__(why)
        self.column, self.cell = column, cell


def is_number(cell: str) -> bool:
    return any(form.fullmatch(cell) for form in FORMS.values())


def is_missing(cell: str) -> bool:
    return not cell or cell.lower() in MISSING


def is_word(cell: str) -> bool:
    return not (is_missing(cell) or is_number(cell))


def signs_of(cells: Iterable[str]) -> str:
    """Return the decimal signs under which all stripped cells are numbers or missing."""
    written = [*filterfalse(is_missing, cells)]
    return "".join(sign for sign, form in FORMS.items() if not _first_odd(written, form))


def proven_signs(columns: Iterable[Collection[str]], separator: str) -> set[str]:
    """Return the decimal signs that the columns of a file show."""
    found = set()
    for cells in columns:
        signs = signs_of(cells)
        has_comma = separator == ";" or any("," in cell for cell in cells)
        if signs == "." or (signs == "," and has_comma):  # 192.168.100.200 shows nothing
            found.add(signs)
    return found


def sign_for(cell: str, proven: Collection[str], separator: str) -> str:
    """Return the sign of a `TWOFOLD` cell whose own column shows none; empty if it is in doubt."""
    if proven:
        return min(proven) if len(proven) == 1 else ""
    return "" if "," in cell or separator == ";" else "."


def read_numbers(
    columns: Sequence[Sequence[str]], decimal: str | None = None
) -> list[list[float | None]]:
    """Return the values of stripped cells; None for a missing one. Raises OddCell.

    A number that is written as an integer is an int. decimal: for columns that fit both signs.
    """
    written = [[*filterfalse(is_missing, dict.fromkeys(column))] for column in columns]
    fitting = [_decimal_signs(cells, place) for place, cells in enumerate(written)]
    proven = {decimal} if decimal else {signs for signs in fitting if len(signs) == 1}
    found = []
    for place, (cells, own) in enumerate(zip(written, fitting, strict=True)):
        signs = min(proven) if len(own) > 1 and len(proven) == 1 else own
        for cell in (cell for cell in cells if "," in cell and len(signs) > 1):
            raise OddCell("may have a decimal comma or one for thousands", place, cell)
        values = {cell: _value(cell, signs[0]) for cell in cells}
        found.append([*map(values.get, columns[place])])
    return found


def _decimal_signs(cells: list[str], place: int) -> str:
    """Return the signs under which all cells are numbers."""
    odd = {sign: _first_odd(cells, form) for sign, form in FORMS.items()}
    if not all(odd.values()):
        return "".join(sign for sign in odd if not odd[sign])
    cell = max(odd.values(), key=cells.index)
    why = "has another decimal sign than those above" if is_number(cell) else "isn't a number"
    raise OddCell(why, place, cell)


def _first_odd(cells: Iterable[str], form: re.Pattern[str]) -> str:
    return next(filterfalse(form.fullmatch, cells), "")


def _value(cell: str, sign: str) -> float:
    plain = cell.translate(AS_PYTHON[sign])
    if cell[-1] == "%":
        return float(plain) / 100
    is_whole = plain.lstrip("+-").isdecimal() and len(plain) <= INT64_DIGITS
    return int(plain) if is_whole else float(plain)
