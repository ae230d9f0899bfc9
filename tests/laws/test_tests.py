"""Laws for the tests: none imports from a test file, and none has a time limit of its own."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
IN_A_SETTING = re.compile(r"tests(\.\w+)+(?=:\w)")


def modules_used(source):
    """Yield the names that a source imports, or names in a setting like `task: module:Class`."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module or ''}.{alias.name}" for alias in node.names)
        elif isinstance(node, ast.Constant) and (named := IN_A_SETTING.match(str(node.value))):
            yield named[0]


def used_among(files, source):
    return files & {part for name in modules_used(source) for part in name.split(".")}


@pytest.mark.slow
def test_no_file_imports_from_a_test_file():
    test_files = {file.stem for file in (ROOT / "tests").rglob("test_*.py")}
    found = {
        str(file.relative_to(ROOT)): used
        for folder in ("tests", "bench")
        for file in (ROOT / folder).rglob("*.py")
        if (used := used_among(test_files - {file.stem}, file.read_text()))
    }
    assert not found, "Move what is shared into a module whose name doesn't begin with `test_`."


@pytest.mark.parametrize(
    "source",
    [
        "from tests.a.test_b import c",
        "from tests.a import test_b",
        "from .test_b import c",
        "from . import test_b",
        "def f():\n    import tests.a.test_b",
        "task = 'tests.a.test_b:Task'",
    ],
)
def test_each_form_of_import_is_found(source):
    assert used_among({"test_b"}, source) == {"test_b"}


WAITS = {"wait", "join", "poll", "communicate", "flush", "connect", "start", "wait_for_publish"}
LONGEST_PAUSE_S = 2
"""A shorter wait is one that is meant to expire."""
LIMITING_SETTINGS = {"ready_wait_s", "grace_s", "compute_s", "wall_s", "wait_s"}


def own_limits(source):
    """Yield the lines on which a source waits for something with a number as its limit.

    Settings count in files with real runs. Elsewhere they meet made-up clocks.
    """
    names = {"timeout"} | (LIMITING_SETTINGS if "mark.real" in source else set())
    for node in ast.walk(ast.parse(source)):
        limits = []
        if isinstance(node, ast.Call):
            limits = [keyword.value for keyword in node.keywords if keyword.arg in names]
            limits += node.args[:1] if getattr(node.func, "attr", None) in WAITS else []
        elif isinstance(node, ast.Dict):
            entries = zip(node.keys, node.values, strict=True)
            limits = [value for key, value in entries if getattr(key, "value", None) in names]
        elif isinstance(node, ast.BinOp) and ast.unparse(node.left).endswith("monotonic()"):
            limits = [node.right]
        numbers = [limit.value for limit in limits if isinstance(limit, ast.Constant)]
        if any(isinstance(number, int | float) and number > LONGEST_PAUSE_S for number in numbers):
            yield node.lineno


@pytest.mark.slow
def test_no_test_has_a_limit_of_its_own():
    found = [
        f"{file.relative_to(ROOT)}:{line}"
        for file in (ROOT / "tests").rglob("*.py")
        for line in own_limits(file.read_text())
    ]
    assert not found, "A busy machine breaks these. Use what tests/waiting.py has."


@pytest.mark.parametrize(
    "source",
    ["run(a, timeout=60)", "a.wait(9.0)", "time.monotonic() + 30", "mark.real, {'grace_s': 4}"],
)
def test_each_form_of_limit_is_found(source):
    assert list(own_limits(source)) == [1]
