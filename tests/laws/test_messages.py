"""Messages are data: their class and parts are fields, and a conditional leaves a part out."""

import ast
from collections.abc import Iterator

import pytest

from .laws import Fault
from .sources import faults

EXEMPT = {
    ("flame/errors.py", "split"): "reads the documented `reason; remedy`, and prepared data",
    ("flame/config/files/yaml_files.py", "subclass"): "a scalar of YAML, and no message",
    ("flame/store/rundir.py", "split"): "reads the field `kernels` of stored records",
    ("flame/cli/screens/run_progress.py", "split"): "lays out the clauses of a run's ending",
    ("parity/reports/portal_card.py", "split"): "lays out the clauses of a pair's outcome",
}
SPLITS = ("split", "rsplit", "partition", "rpartition")
TESTS = ("bool", "any", "all", "isinstance", "startswith", "endswith", "is_", "has_", "are_")


def messages_as_text(tree: ast.Module) -> Iterator[Fault]:
    texts = {
        ast.unparse(node.targets[0])
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign) and is_text(node.value)
    }
    for node in ast.walk(tree):
        match node:
            case ast.ClassDef(bases=bases) if "str" in map(ast.unparse, bases):
                yield node.lineno, "subclass"
            case ast.Call(ast.Attribute(attr=name), [ast.Constant("; "), *_]) if name in SPLITS:
                yield node.lineno, "split"
            case ast.BinOp(left, ast.Mult(), right):
                for text, times in ((left, right), (right, left)):
                    is_named = ast.unparse(text) in texts
                    if (is_named or is_text(text)) and (is_test(times) or has_words(text)):
                        yield node.lineno, "product"


def is_text(node: ast.expr) -> bool:
    match node:
        case ast.JoinedStr() | ast.Constant(str()):
            return True
        case ast.List([one]):
            return is_text(one)
    return False


def has_words(node: ast.expr) -> bool:
    """Signs are repeated for a layout, but words never are."""
    parts = [part.value for part in ast.walk(node) if isinstance(part, ast.Constant)]
    return any(" " in str(part) and str(part).strip() for part in parts)


def is_test(node: ast.expr) -> bool:
    name = ast.unparse(node.func if isinstance(node, ast.Call) else node).rpartition(".")[2]
    is_negation = isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not)
    return is_negation or isinstance(node, ast.Compare) or name.lstrip("_").startswith(TESTS)


def test_no_text_stands_for_data() -> None:
    """An exemption that isn't needed any more fails too."""
    found = faults(messages_as_text, ("flame/", "parity/"))
    assert set(found) == set(EXEMPT), found


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("class Guess(str): ...", ["subclass"]),
        ("class Kind(StrEnum): ...", []),
        ('text.partition("; ")', ["split"]),
        ('"s" * (count > 1)', ["product"]),
        ('flag * f", and {more}"', ["product"]),
        ('["left out"] * bool(rows)', ["product"]),
        ('MORE = "..."; MORE * self._is_cut', ["product"]),
        ('" " * depth + "-" * len(title)', []),
    ],
)
def test_the_law_can_fail(source: str, found: list[str]) -> None:
    assert [what for _, what in messages_as_text(ast.parse(source))] == found
