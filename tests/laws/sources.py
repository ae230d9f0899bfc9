"""The files of the source, and what a law finds in them."""

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
SOURCES = sorted(path for folder in ("flame", "parity") for path in (ROOT / folder).rglob("*.py"))


def name(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def faults(law, places):
    """Return the line of each (file, fault). A place without files has been moved, and fails."""
    found = {}
    for place in places:
        paths = [path for path in SOURCES if name(path).startswith(place)]
        assert paths, place
        for path in paths:
            found |= {(name(path), what): line for line, what in law(ast.parse(path.read_text()))}
    return found
