"""A prompt such as `{premise}? {label}, {hypothesis}`, and the text that it makes of a row.

Only the template is parsed, so braces in a row's texts stay as they are.
"""

from collections.abc import Mapping
from string import Formatter
from typing import NamedTuple

from flame.errors import Misfit

LABEL = "label"


class FilledField(NamedTuple):
    """Where a column, or the label, stands in a filled template, in characters."""

    name: str
    start: int
    end: int


class PromptTemplate:
    """A parsed template.

    fields: the names in its braces, in order.
    literals: the text before each field, and that after the last.
    """

    def __init__(self, template: str) -> None:
        """Raises ValueError."""
        remedy = "write a column as `{text}`, and a brace itself as `{{` or `}}`"
        try:
            pieces = list(Formatter().parse(template))
        except ValueError:
            raise Misfit("`template` has a brace without its partner", remedy) from None
        self.fields: list[str] = []
        self.literals = [""]
        for literal, name, form, conversion in pieces:
            self.literals[-1] += literal
            if name == "" or form or conversion:
                raise Misfit("`template` has braces that hold no plain name", remedy)
            if name:
                self.fields.append(name)
                self.literals.append("")
        if not self.columns:
            raise Misfit("`template` names no column of texts", remedy)
        if self.fields.count(LABEL) > 1:
            raise Misfit("`template` has `{label}` more than once", "keep one")

    @property
    def columns(self) -> list[str]:
        """The fields that stand for texts."""
        return [name for name in self.fields if name != LABEL]

    @property
    def before_label(self) -> str:
        """The literal text that leads up to the label."""
        return self.literals[self.fields.index(LABEL)]

    def fill(self, values: Mapping[str, str]) -> tuple[str, list[FilledField]]:
        """Return the text with these values in its fields, and the place of each.

        Without a value for the label, the text ends where a decoder would write it. That is before
        the last space, which belongs to the word.
        """
        text = self.literals[0]
        filled: list[FilledField] = []
        for name, literal in zip(self.fields, self.literals[1:], strict=True):
            if name not in values:
                return text.removesuffix(" "), filled
            filled.append(FilledField(name, len(text), len(text) + len(values[name])))
            text += values[name] + literal
        return text, filled
