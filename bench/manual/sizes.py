"""Counts the lines of the parts that the tables of docs/architecture.md name.

    python -m bench.manual.sizes [--write]

A row counts if its first cell has paths and its second a number. All lines of Python count, also
blank ones. The last line of the output names what no row has.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "architecture.md"
ROW = re.compile(r"^\| (`[^|]+`) \| [\d ]+ \|", re.MULTILINE)


def files_in(cell: str) -> set[Path]:
    """Return the Python files at the paths of a cell. Raises FileNotFoundError for a wrong path."""
    files = set[Path]()
    for name in re.findall(r"`(.+?)`", cell):
        path = ROOT / name
        if not path.exists():
            raise FileNotFoundError(f"{PAGE.name} names `{name}`, which doesn't exist")
        files.update(path.rglob("*.py") if path.is_dir() else [path])
    return files


def counted(row: re.Match[str]) -> str:
    """Return the head of a row with today's number, rounded so that it seldom changes."""
    lines = sum(len(file.read_bytes().splitlines()) for file in files_in(row[1]))
    rounded = f"{round(lines, -2 if lines >= 1000 else -1):,}".replace(",", " ")
    return f"| {row[1]} | {rounded} |"


def in_no_row(page: str) -> list[str]:
    """Return the packages of flame that the page leaves out."""
    named = set[Path]().union(*map(files_in, ROW.findall(page)))
    packages = (ROOT / "flame").glob("*/__init__.py")
    return sorted(f"flame/{file.parent.name}" for file in packages if file not in named)


def main() -> None:
    page = PAGE.read_text()
    print(*map(counted, ROW.finditer(page)), sep="\n")
    print("in no row:", ", ".join(in_no_row(page)) or "nothing")
    if "--write" in sys.argv:
        PAGE.write_text(ROW.sub(counted, page))


if __name__ == "__main__":
    main()
