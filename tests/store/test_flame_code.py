"""Which edits of flame can change a result."""

import ast
import io
import re
import tokenize

import pytest

from flame.store.flame_code import (
    UNUSED_BY,
    CodeEdits,
    FlameCode,
    code_edits,
    code_of_source,
    todays_code,
)
from flame.system.flame_source import _COMMENT_OR_STRING, running_source, without_comments
from tests.store.other_code import POLICY

CODE = '''"""A head."""
LIMIT = 2  # a comment with "quotes"
"""Of a constant."""

def tag(text):
    """What it does.

    It's # no comment.
    """
    return f"{text} # stays" + dedent(
        """an argument"""
    )
'''


def after_edit(file, edit, world="sim"):
    source = running_source()
    return code_edits([todays_code(world)], code_of_source({**source, file: edit(source[file])}))


@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ("A head", "Another\nhead", False),
        ("a comment", "it's another comment", False),
        ('  # a comment with "quotes"', "", False),
        ("Of a constant", "Of the limit", False),
        ('"""Of a constant."""\n', "", False),
        ("no comment", "none", False),
        ("def tag", "\n\n    # why\ndef tag", False),
        ("\n", "\r\n", False),
        ("LIMIT = 2", "LIMIT = 3", True),
        ("# stays", "# goes", True),
        ("an argument", "another one", True),
        ("    return", "return", True),
    ],
)
def test_only_code_counts(old, new, counts):
    assert old in CODE
    before, after = (without_comments(text.encode()) for text in (CODE, CODE.replace(old, new)))
    assert (before != after) == counts


def test_no_group_is_possessive_since_debian_12s_python_matches_those_wrongly():
    assert not re.search(rb"\)[*+?]\+", _COMMENT_OR_STRING.pattern)


@pytest.mark.slow
def test_of_flames_own_files_exactly_the_comments_and_docstrings_are_left_out():
    def words(text, docstrings=()):
        tokens = tokenize.tokenize(io.BytesIO(text).readline)
        kept = (tokenize.NAME, tokenize.NUMBER, tokenize.OP, tokenize.STRING)
        return [
            "".join(token.string.split())
            for token in tokens
            if token.type in kept and token.start not in docstrings
        ]

    for file, text in running_source().items():
        if file.endswith(".py") and not file.startswith(UNUSED_BY["sim"][:-1]):
            docstrings = {
                (node.lineno, node.col_offset)
                for node in ast.walk(ast.parse(text))
                if isinstance(node, ast.Expr) and isinstance(getattr(node.value, "value", 0), str)
            }
            assert words(without_comments(text)) == words(text, docstrings), file


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "worlds"),
    [
        (POLICY, ["real", "sim"]),
        ("flame/hardware/devices/a100.yaml", ["real", "sim"]),
        ("flame/runtime/simulation.py", ["sim"]),
        ("flame/real/driver.py", ["real"]),
        ("flame/cli/screens/run_progress.py", []),
        ("flame/figures/script_plots.py", []),
        ("flame/portal/server.py", []),
    ],
)
def test_an_edit_outdates_the_worlds_that_use_the_file(file, worlds):
    for world in ("real", "sim"):
        edits = after_edit(file, lambda text: text + b"\nmore: 1\n", world)
        assert edits.files == ((file,) if world in worlds else ())
        assert bool(edits) == (world in worlds)


@pytest.mark.parametrize("file", [POLICY, "flame/hardware/devices/a100.yaml"])
def test_a_comment_outdates_nothing(file):
    assert not after_edit(file, lambda text: b"# It's a comment.\n" + text)


def test_a_file_that_is_gone_counts():
    older = code_of_source({**running_source(), "flame/roles/old.py": b"A = 1"}, "sim")
    assert str(code_edits([older])) == "a file that is gone"


def test_another_release_is_named_in_place_of_its_files(monkeypatch):
    assert "flame 0.5.0; see CHANGELOG.md" in str(code_edits([FlameCode("0.5.0+1234")]))
    monkeypatch.setattr("flame.__version__", "9.0.0")
    assert not after_edit("flame/cli/entry.py", lambda text: text + b"A = 1")
    edits = after_edit(POLICY, lambda text: text + b"A = 1")
    assert (edits.releases, edits.files) == ((todays_code().release,), ())


def test_the_files_that_do_not_count_exist():
    for start in {*UNUSED_BY["real"], *UNUSED_BY["sim"]}:
        assert any(file.startswith(start) for file in running_source()), start


def test_releases_are_named_in_their_order():
    assert (CodeEdits(("0.10.0",)) | CodeEdits(("0.9.0",))).releases == ("0.9.0", "0.10.0")
