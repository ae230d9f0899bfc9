"""Writes into the README and the guides what their examples print today.

    python -m bench.manual.outputs [--check] [NAME ...]

It follows the walk-throughs, and gives each shown line the numbers of the printed line that has the
same words. A shown line is one in a block of `text`, or an indented one that a command of `QUOTED`
prints. If the words have changed, it stops: edit the page by hand. Then read the sentences around
each changed output. With `--check` nothing is written, and the exit code is 1 if a page is stale.

The reports on planted bugs in parity.md are left alone, since they need more than a command.
"""

import argparse
import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.manual.walkthroughs import BLOCK, ROOT, WALKTHROUGHS, Walkthrough, carry_out, type_in

PAGES = WALKTHROUGHS | {
    "readme": Walkthrough(["README.md"], []),
    "fluxtune": Walkthrough(["docs/fluxtune.md"], [], only="no block"),
}
QUOTED = {
    "parity": [
        "flame run toy --only fwdllm --mode both --no-wait",
        "flame parity runs --rung cohort_sequence --rung residence --rung clock-rate",
    ],
    "fluxtune": [
        f"FLAME_DATA='{ROOT}/data' '{ROOT}/expt_scripts/run_sequential.sh' --mode both"
        " --only fluxtune --no-wait"
    ],
}
"""Commands whose output a page quotes in part, in indented lines."""


def words_of(line: str) -> str:
    """Return a line without the values of its numbers, and without its layout."""
    return re.sub(r"[\s─═]", "", re.sub(r"-?\d+(\.\d+)?(e-?\d+)?", "0", line))


def with_printed_blocks(page: str, shown: list[str], output: str) -> str:
    """Replace these blocks of `text`, in their order. Raises LookupError if one isn't printed."""
    printed, done = iter(output.splitlines()), 0
    for block in shown:
        lines = []
        for line in block.splitlines():
            new = next((each for each in printed if words_of(each) == words_of(line)), None)
            if new is None:
                raise LookupError(f"{output}\nno printed line has the words of:\n{line}")
            lines.append(f"{new.rstrip()}\n")
        before, after = (f"```text\n{text}```" for text in (block, "".join(lines)))
        done = page.index(before, done)
        page = page[:done] + page[done:].replace(before, after, 1)
        done += len(after)
    return page


def with_printed_lines(page: str, output: str) -> str:
    """Replace the indented lines that were printed. Raises LookupError if there is none."""
    printed = {words_of(line): line.strip() for line in output.splitlines() if line.strip()}
    quoted = [line for line in re.findall(r"(?m)^    (\S.*)", page) if words_of(line) in printed]
    if not quoted:
        raise LookupError(f"{output}\nthe page quotes no line of this")
    for line in quoted:
        page = page.replace(f"    {line}\n", f"    {printed[words_of(line)]}\n")
    return page


def check_quoted(page: str, output: str) -> None:
    """Raise LookupError if only some lines of an indented block were printed."""
    printed = {*map(words_of, output.splitlines())}
    for block in re.findall(r"(?m)(?:^    \S.*\n)+", page):
        stale = [line for line in block.splitlines() if words_of(line) not in printed]
        if 0 < len(stale) < len(block.splitlines()):
            raise LookupError(f"{output}\nno printed line has the words of:\n{stale[0]}")


def renewed(name: str, folder: Path) -> str:
    """Return the page of a walk-through with today's outputs. Raises LookupError."""
    walkthrough = PAGES[name]
    page = (ROOT / walkthrough.pages[0]).read_text()
    output, problem = carry_out(walkthrough, folder)
    if problem is not None:
        raise LookupError(f"{output}\n{problem}")
    shown = [text for kind, _, text in walkthrough.blocks() if kind == "text"]
    page = with_printed_blocks(page, shown, output)
    for command in QUOTED.get(name, ()):
        printed = type_in("sh", command, folder).stdout
        check_quoted(page, printed)
        page = with_printed_lines(page, printed)
    return page


def shows_output(name: str) -> bool:
    blocks = BLOCK.findall((ROOT / PAGES[name].pages[0]).read_text())
    return name in QUOTED or any(kind == "text" for kind, _, _ in blocks)


def main() -> int:
    """Renew or check the named pages, or all. Returns the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(PAGES))
    parser.add_argument("--check", action="store_true")
    asked, is_stale = parser.parse_args(), False
    for name in asked.names or filter(shows_output, PAGES):
        file = ROOT / PAGES[name].pages[0]
        with TemporaryDirectory() as folder:
            try:
                page = renewed(name, Path(folder))
            except LookupError as error:
                sys.exit(f"{name}: {error}")
        has_changed = page != file.read_text()
        print(f"{file.relative_to(ROOT)}: {'other numbers' if has_changed else 'as printed'}")
        is_stale |= has_changed
        if has_changed and not asked.check:
            file.write_text(page)
    return int(is_stale and asked.check)


if __name__ == "__main__":
    raise SystemExit(main())
