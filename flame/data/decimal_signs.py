"""Settles the decimal sign of a table while the whole file is at hand.

Its cells stay texts, and a task may return any of its rows and columns, which no longer show what
`448.500` means. So such a cell is rewritten to have one reading: `448500`, or `1,2100` for 1.21.
But without `decimal`, a `;` or decimal points, `1,210` may be a text or a list, and stays. A task
that returns it as a number is refused if its other cells leave a doubt.

If the file doesn't settle a cell, its column refuses only those who use it. The cell gets the mark
`IN_DOUBT`, so that nothing takes it for a number, wherever the frame goes.
"""

from collections.abc import Collection, Sequence

import polars as pl

from flame.data.number_parser import TWOFOLD, proven_signs, sign_for, signs_of

OF_OTHER_COUNTRIES = r"\d,\d|\d\.\d{3}\.\d"
"""A file with `,` between its fields and without this has plain decimal points."""
IN_DOUBT = " (decimal sign unknown)"


class WrittenNumbers:
    """The columns of texts in one file."""

    def __init__(self, columns: Sequence[pl.Series], separator: str) -> None:
        self._columns = [column.str.strip_chars() for column in columns]
        self._separator = separator

    def proven(self) -> set[str]:
        """Return the decimal signs that its columns show."""
        return proven_signs(map(_distinct, self._columns), self._separator)

    def twofold(self, decimal: str | None) -> list[pl.Series]:
        """Return the columns with a cell that may have to be rewritten."""
        is_odd = (each.str.contains(OF_OTHER_COUNTRIES).any() for each in self._columns)
        if self._separator == "," and decimal != "," and not any(is_odd):
            return []
        found = [each for each in self._columns if each.str.contains(TWOFOLD.pattern).any()]
        if not found or decimal or self._separator == ";" or self.proven() == {"."}:
            return found
        return [each for each in found if each.str.contains(r"\.\d{3}").any()]

    def rewritten(
        self, column: pl.Series, proven: Collection[str], decimal: str | None
    ) -> pl.Series | None:
        """Return one of `twofold` with one reading; None if it has words."""
        cells = _distinct(column)
        if not (sign := signs_of(cells)):
            return None
        twofold = [*filter(TWOFOLD.match, cells)]
        if len(sign) > 1:
            cell = max(twofold, key=lambda each: "," in each)
            sign = sign_for(cell, proven, self._separator)
            # Without `;` between the fields, the commas of another column may be those of lists.
            if not sign or (sign == "," and not decimal and self._separator != ";"):
                return column.replace({cell: cell + IN_DOUBT for cell in twofold})
        return column.replace({cell: _with_one_reading(cell, sign) for cell in twofold})


def _distinct(column: pl.Series) -> list[str]:
    return column.drop_nulls().unique(maintain_order=True).to_list()


def _with_one_reading(cell: str, sign: str) -> str:
    if sign not in cell:
        return cell.replace(".", "").replace(",", "")
    end = cell.index(sign) + 4
    return cell if sign == "." else f"{cell[:end]}0{cell[end:]}"
