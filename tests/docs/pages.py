"""The pages of the manual, and the commands in them."""

import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGES = [
    *sorted(ROOT.glob("*.md")),
    *sorted((ROOT / "docs").rglob("*.md")),
    ROOT / "examples" / "README.md",
    *sorted((ROOT / "examples").glob("*/*.md")),
    *sorted((ROOT / "studies").glob("*/*.md")),
    *sorted((ROOT / "bench").glob("*/*.md")),
]
OWN = {"docs/reference/commands.md", "CHANGELOG.md"}
CODE = re.compile(r"^(?: {4,}|\t)([^\n]*)$|^```[^\n]*\n(.*?)^```", re.MULTILINE | re.DOTALL)
START = re.compile(r"^(?:[A-Z_]+=\S+ )*(?:\$ )?(flame|python|expt_scripts/\S+|make)(?= |$)")


def commands(page: Path) -> Iterator[str]:
    """The commands in a page's blocks of code: comments cut off, chains taken apart."""
    for block in CODE.finditer(page.read_text()):
        for line in (block[1] or block[2] or "").splitlines():
            for part in re.split(r"\s*(?:;|&&)\s*|\s+[|>]\s+", re.sub(r"(^|\s)#.*", "", line)):
                if START.match(part.strip()):
                    yield part.strip().removeprefix("$ ")


FOUND = [
    (page, command)
    for page in PAGES
    if str(page.relative_to(ROOT)) not in OWN
    for command in commands(page)
]
