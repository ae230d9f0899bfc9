"""The table of a paper: a row for each arm, with mean and standard deviation over its seeds."""

import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from itertools import groupby, permutations, zip_longest
from math import floor, isclose, log10
from shutil import get_terminal_size
from typing import Any
from unicodedata import normalize

import polars as pl

from flame.analysis.paired_differences import PairedDifference, SpeedUp, has_estimate
from flame.analysis.record_export import without_formulas
from flame.analysis.run_settings import as_text
from flame.analysis.statistics import MedianCost, OverSeeds, medians
from flame.analysis.tables.notes import Units, on_equal_terms
from flame.analysis.tables.row_names import ABSENT
from flame.analysis.tables.text_layout import aligned, fitted, wrap_words
from flame.analysis.targets_and_budgets import (
    GAPS,
    Span,
    could_overtake,
    note_on_gaps,
)
from flame.policies.setting_aliases import shown_path
from flame.system.attribute_hints import ListsMembers
from flame.system.quoting import markdown_cell

LATEX = {
    "<": r"\textless{}",
    ">": r"\textgreater{}",
    "|": r"\textbar{}",
    "[": "{[}",  # after the end of a row, these two would be arguments of `\\`
    "*": "{*}",
    "±": r"$\pm$",
    "×": r"$\times$",
    "\N{NON-BREAKING HYPHEN}": r"\mbox{-}",
    **{chr(code): chr(code) for code in range(0x400, 0x500)},  # XeTeX has no commands for Cyrillic
}
"""Where a table needs something else than pylatexenc writes."""
ACCENTS = {"\u0302": "hat", "\u0303": "tilde", "\u0304": "bar", "\u0307": "dot"}
"""Those of formulas. Unicode has no single sign for a Greek letter with one of them."""
MATH_GREEK = re.compile("[\U0001d6a8-\U0001d7cb]")
"""Greek as an editor of formulas writes it, which pylatexenc doesn't know."""
MEDIANS = "median: a seed that missed the target counts as infinite"


@dataclass(frozen=True)
class NumberColumn:
    """One column of numbers.

    key: its name in `Table.frame`.
    values: for each arm, those of its seeds; None where a seed has none.
    may_miss: a seed without a value missed a target.
    differences: of each arm from its reference; None for a reference. Empty if there is none.
    speed_ups: the same, for a cost that is shown as a factor instead.
    signs: for each arm, -1 if less is better, 1 if more is, and 0 if that isn't known.
    group: the settings that its column stands for, if these go across the table.
    contests: the rows that compete with each other for bold.
    missed: for each arm, the word for its seeds that missed the target; empty if none did.
    spent: for each arm, what these seeds had spent at their end.
    spans: for each arm, what its mean could be if each round had been scored.
    gaps: what unscored rounds do to its cells, in words.
    scales: for each arm, the units of its time and rounds. Only rows with the same ones compete.
    """

    key: str
    title: str
    values: Sequence[Sequence[float | None]]
    units: Sequence[tuple[float, str]] = ()
    may_miss: bool = False
    differences: Sequence[PairedDifference | None] = ()
    speed_ups: Sequence[SpeedUp | None] = ()
    signs: Sequence[int] = ()
    group: tuple[str, ...] = ()
    contests: Sequence[Sequence[int]] = ()
    missed: Sequence[str] = ()
    spent: Sequence[Sequence[float]] = ()
    spans: Sequence[Span | None] = ()
    gaps: Sequence[str] = ()
    scales: Sequence[Units] = ()

    @property
    def medians(self) -> list[MedianCost | None]:
        """What its cells show in place of means, if a minority of a row's seeds missed a target."""
        return medians(self.values, self.spent)

    def best_rows(self) -> list[int]:
        """Return the rows that are bold: those with the best mean of each contest."""
        if self.medians:
            return []
        means, best = [OverSeeds(seeds).mean for seeds in self.values], []
        contests = [part for rows in self.contests for part in on_equal_terms(rows, self.scales)]
        for rows in contests:
            signs = {self.signs[row] for row in rows} - {0}
            is_apart = len(rows) == 1 and len(contests) > 1
            if len(means) > 1 and len(signs) == 1 and not is_apart:
                [sign] = signs
                merits = {row: sign * mean for row in rows if (mean := means[row]) is not None}
                best += [row for row in merits if isclose(merits[row], max(merits.values()))]
        return best

    def effects_of_gaps(self) -> Iterator[str]:
        """Yield what unscored rounds do to its cells and to their bold marks."""
        yield from self.gaps
        best = self.best_rows() if self.spans else []
        pairs = (pair for rows in self.contests for pair in permutations(rows, 2))
        if any(
            could_overtake(self.spans[other], self.spans[bold], self.signs[bold])
            for bold, other in pairs
            if bold in best
        ):
            yield "could move a bold mark"

    def comparisons(self) -> list[SpeedUp | PairedDifference | None]:
        """Return what each cell shows in place of its mean, if anything."""
        cells = zip_longest(self.values, self.speed_ups, self.differences)
        return [
            None if OverSeeds(seeds).mean is None else factor or difference
            for seeds, factor, difference in cells
        ]

    def series(self) -> list[pl.Series]:
        """Return its columns of `Table.frame`."""
        rows = [*map(OverSeeds, self.values)]
        numbers = {"mean": [row.mean for row in rows], "std": [row.deviation for row in rows]}
        if self.differences:
            for suffix, field in (("diff", "mean"), ("diff_low", "low"), ("diff_high", "high")):
                numbers[suffix] = [getattr(each, field, None) for each in self.differences]
        found = [pl.Series(f"{self.key}_{end}", each, pl.Float64) for end, each in numbers.items()]
        if self.speed_ups:
            factors = [each and each.factor for each in self.speed_ups]
            bounds = [each and each.is_bound for each in self.speed_ups]
            found.append(pl.Series(f"{self.key}_speedup", factors, pl.Float64))
            found.append(pl.Series(f"{self.key}_speedup_is_bound", bounds, pl.Boolean))
        if self.may_miss:
            found.append(pl.Series(f"{self.key}_seeds", [len(row.known) for row in rows]))
        for end in ("low", "high") if self.speed_ups else ():
            ends = [getattr(each, end, None) for each in self.speed_ups]
            found.append(pl.Series(f"{self.key}_speedup_{end}", ends, pl.Float64))
        return found

    def column(self) -> list[str]:
        """Return the title and the cells. All cells have one unit and the same decimals."""
        rows = [*map(OverSeeds, self.values)]
        middles = self.medians
        medians: list[float | None] = [each.value for each in middles if each]
        shown = medians or [row.mean for row in rows]
        least = min((abs(value) for value in shown if value), default=0.0)
        size, unit = next((unit for unit in self.units if least >= 2 * unit[0]), (1.0, ""))
        unit = unit or (self.units[-1][1] if self.units else "")
        decimals = max(0, 2 - floor(log10(least / size))) if least else 0
        if not unit and least > 1 and all(map(_is_one_count, self.values)):
            decimals = 0

        def text(value: float, sign: str = "") -> str:
            return number_text(value / size, decimals, sign)

        cells = [("median " if middles else "") + self.title + (f" ({unit})" if unit else "")]
        by_row = zip_longest(rows, self.comparisons(), self.missed, middles)
        for row, compared, word, middle in by_row:
            if middle and not has_estimate(compared):
                misses = f" ({row.instead_of_mean(word)})" if middle.missed else ""
                cells.append(("at most " if middle.is_bound else "") + text(middle.value) + misses)
            elif row.mean is None:
                has_missed = self.may_miss and row.seeds and word != ""
                cells.append(row.instead_of_mean(word or "never") if has_missed else ABSENT)
            elif isinstance(compared, SpeedUp):
                cells.append(compared.text(ABSENT))
            elif compared is not None:
                cells.append(_difference_cell(compared, text))
            else:
                spread = "" if row.deviation is None else f" ± {text(row.deviation)}"
                cells.append(text(row.mean) + spread)
        return cells


def number_text(value: float, decimals: int, sign: str = "") -> str:
    """The score of a model that diverges may have sixty digits, so it gets an exponent."""
    return f"{value:{sign}.{decimals}f}" if abs(value) < 1e12 else f"{value:{sign}.2e}"


def _note_on_medians(measures: Sequence[NumberColumn]) -> Iterator[str]:
    if middles := [each for measure in measures for each in measure.medians if each]:
        bound = "; at most: it ended below the median, so going on might have lowered that"
        yield MEDIANS + (bound if any(each.is_bound for each in middles) else "")


def _is_one_count(seeds: Sequence[float | None]) -> bool:
    return len(seeds) == 1 and (seeds[0] is None or float(seeds[0]).is_integer())


def _difference_cell(difference: PairedDifference, text: Callable[[float, str], str]) -> str:
    if difference.mean is None:
        return ABSENT
    ends = [text(end, "+") for end in (difference.low, difference.high) if end is not None]
    return text(difference.mean, "+") + (f" ({', '.join(ends)})" if ends else "")


class Table(ListsMembers):
    """Mean and sample standard deviation over seeds. It prints as text, and displays in Jupyter."""

    _titles: Mapping[str, str] = {}
    """The user's labels of the columns of settings. An empty one hides its column."""

    def __init__(
        self,
        labels: Sequence[Mapping[str, Any]],
        measures: Sequence[NumberColumn],
        notes: Sequence[str],
        is_async: bool = False,
        renamed: Sequence[Mapping[str, str]] = (),
    ) -> None:
        self._renamed = renamed
        """For each row, the cells that show something else than `frame` has."""
        self._labels, self._measures, self._is_async = labels, measures, is_async
        # A table that is made from another may have bold marks, so it words this note anew.
        gaps = note_on_gaps(effect for each in measures for effect in each.effects_of_gaps())
        kept = (note for note in notes if not note.startswith((GAPS, MEDIANS)))
        self.notes = [*kept, *_note_on_medians(measures), *gaps]
        """What a reader must know, such as which runs were left out."""

    @property
    def frame(self) -> pl.DataFrame:
        """The unrounded numbers, in seconds and bytes: `score_mean`, `score_std`, and so on. With
        a reference also `score_diff`, `score_diff_low` and `score_diff_high`, and with speed-ups
        `time_to_target_speedup` with its `_low` and `_high`. Costs that `metrics` doesn't name have
        their stored names, as in `time_s_to_target_mean`.
        """
        numbers = (series for measure in self._measures for series in measure.series())
        return pl.DataFrame([*frame_of(self._labels), *numbers])

    def cells(self) -> list[list[str]]:
        """Return the titles and then each row, as text."""
        shown = as_shown(self._labels, self._renamed)
        columns = [
            [self._usual(name), *(as_text(label.get(name, ABSENT)) for label in shown)]
            for name in self._names
        ]
        for measure in self._measures:
            title, *cells = measure.column()
            columns.append([" ".join([*map(self._usual, measure.group), title]), *cells])
        return [[" ".join(cell.splitlines()) for cell in row] for row in zip(*columns, strict=True)]

    def csv(self) -> str:
        """Return `frame` as CSV."""
        return without_formulas(self.frame).write_csv()

    def markdown(self) -> str:
        """Return the table as Markdown, with the notes below it."""
        titles, *rows = self._padded(self._marked_up(markdown_cell, "**{}**"))
        rule = [
            "-" * len(title) if place < len(self._names) else "-" * (len(title) - 1) + ":"
            for place, title in enumerate(titles)
        ]
        lines = [f"| {' | '.join(row)} |" for row in (titles, rule, *rows)]
        return "\n\n".join(["\n".join(lines), *map(markdown_cell, self.notes)]) + "\n"

    def latex(self) -> str:
        """Return a `tabular` for the package booktabs, with the notes as comments."""
        cells = self._marked_up(_as_latex, r"\textbf{{{}}}")
        titles, *rows = (" & ".join(row) + r" \\" for row in self._padded(cells))
        alignment = "l" * len(self._names) + "r" * len(self._measures)
        lines = [
            rf"\begin{{tabular}}{{{alignment}}}",
            r"\toprule",
            *(self._latex_heads() if any(each.group for each in self._measures) else [titles]),
            r"\midrule",
            *rows,
            r"\bottomrule",
            r"\end{tabular}",
            *(f"% {' '.join(note.splitlines())}" for note in self.notes),
        ]
        return "\n".join(lines) + "\n"

    def text(self, width: int) -> str:
        """Return the table and its notes in lines of at most `width` characters.

        width: the longest line.
        """
        labels = sum(name != "seeds" for name in self._names)
        table = fitted([*zip(*self.cells(), strict=True)], labels, width)
        return "\n".join(
            [table, *(line for note in self.notes for line in wrap_words(note, width))]
        )

    def __repr__(self) -> str:
        return self.text(get_terminal_size(fallback=(sys.maxsize, 0)).columns)

    def _repr_html_(self) -> str:
        titles, *rows = self._marked_up(escape, "<b>{}</b>")
        head = "".join(f"<th>{title}</th>" for title in titles)
        body = "".join(
            "<tr>" + "".join(f"<td>{cell}</td>" for cell in row) + "</tr>" for row in rows
        )
        notes = "".join(f"<div><small>{escape(note)}</small></div>" for note in self.notes)
        return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>{notes}"

    @property
    def _names(self) -> list[str]:
        names = dict.fromkeys(name for label in self._labels for name in label)
        shown = (name for name in names if self._titles.get(name) != "")
        return sorted(shown, key=lambda name: name == "seeds")

    def _usual(self, heading: str) -> str:
        return self._titles.get(heading) or shown_path(heading, is_async=self._is_async)

    def _marked_up(self, escaped: Callable[[str], str], bold: str) -> list[list[str]]:
        titles, *rows = [[*map(escaped, row)] for row in self.cells()]
        for place, measure in enumerate(self._measures, len(self._names)):
            for row in measure.best_rows():
                rows[row][place] = bold.format(rows[row][place])
        return [titles, *rows]

    def _latex_heads(self) -> Iterator[str]:
        """Yield a line of titles for each setting, and one for the measures."""
        heads = [
            (*map(self._usual, measure.group), measure.column()[0]) for measure in self._measures
        ]
        if len({head[-1] for head in heads}) == 1:  # a single measure stands above all
            heads = [(head[-1], *head[:-1]) for head in heads]
        for level in range(1, len(heads[0])):
            cells, rules, last = [""] * len(self._names), [], len(self._names)
            for head, alike in groupby(head[:level] for head in heads):
                span = len([*alike])
                cells.append(rf"\multicolumn{{{span}}}{{c}}{{{_as_latex(head[-1])}}}")
                rules.append(rf"\cmidrule(lr){{{last + 1}-{last + span}}}")
                last += span
            yield from (" & ".join(cells) + r" \\", " ".join(rules))
        titles = [*map(self._usual, self._names), *(head[-1] for head in heads)]
        yield " & ".join(map(_as_latex, titles)) + r" \\"

    def _padded(self, rows: Sequence[Sequence[str]]) -> list[Sequence[str]]:
        return [*zip(*aligned([*zip(*rows, strict=True)], len(self._names)), strict=True)]


def as_shown(
    labels: Sequence[Mapping[str, Any]], renamed: Sequence[Mapping[str, str]]
) -> list[dict[str, Any]]:
    return [{**label, **(cells or {})} for label, cells in zip_longest(labels, renamed)]


def _as_latex(text: str) -> str:
    from pylatexenc.latexencode import UnicodeToLatexEncoder

    encode = UnicodeToLatexEncoder(unknown_char_warning=False).unicode_to_latex
    plain = MATH_GREEK.sub(lambda letter: normalize("NFKC", letter[0]), text)
    written = list[str]()
    for sign in normalize("NFC", " ".join(plain.splitlines())):
        if sign in ACCENTS and written and written[-1].isascii():
            written[-1] = rf"\ensuremath{{\{ACCENTS[sign]}{{{written[-1]}}}}}"
        else:
            written.append(LATEX.get(sign) or encode(sign))
    return "".join(written)


def frame_of(rows: Sequence[Mapping[str, Any]]) -> pl.DataFrame:
    """Return plain values as a frame. A column of lists or of mixed types becomes text."""
    columns = []
    for name in dict.fromkeys(name for row in rows for name in row):
        values = [row.get(name) for row in rows]
        types = {type(value) for value in values if value is not None}
        if types == {int, float}:
            values = [None if value is None else float(value) for value in values]
        elif len(types) > 1 or types & {list, dict}:
            values = [None if value is None else as_text(value) for value in values]
        columns.append(pl.Series(name, values))
    return pl.DataFrame(columns)
