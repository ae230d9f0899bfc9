"""Keeps the tutorial's notebook in step with its page, and executes it.

    python -m bench.manual.tutorial write    makes examples/start.ipynb from docs/start.md
    python -m bench.manual.tutorial run [--keep FOLDER]

`run` executes the notebook with nbconvert in an empty folder, and checks it against the page. With
`--keep`, the executed notebook stays there, with its figure as `start-accuracy.png`.
"""

import argparse
import json
import os
import re
import resource
import subprocess
import sys
from base64 import b64decode, b64encode
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any

ROOT = Path(__file__).parents[2]
PAGE, NOTEBOOK = ROOT / "docs" / "start.md", ROOT / "examples" / "start.ipynb"
BEGIN, END = "## From an idea to a figure", "## Where to go next"
CODE = re.compile(r"^```python[^\n]*\n(.*?)\n```$", re.MULTILINE | re.DOTALL)
OUTPUTS = re.compile(r"^```text\n((?:.*\n)*?)```\n|^!\[.*\n", re.MULTILINE)
"""The printed text and the picture of the page, which the notebook computes."""
WAIT_S = 1200


def notebook() -> dict[str, Any]:
    """Return the notebook that the page describes."""
    page = PAGE.read_text()
    tutorial = page[page.index(BEGIN) : page.index(END)]
    cells: list[dict[str, Any]] = []
    for place, part in enumerate(parts := CODE.split(tutorial)):
        if place % 2:
            cells.append(
                {
                    "cell_type": "code",
                    "execution_count": None,
                    "outputs": [*_outputs_in(parts[place + 1])],
                    "source": part,
                }
            )
        elif text := _for_notebook(part):
            cells.append({"cell_type": "markdown", "source": text})
    for number, cell in enumerate(cells):
        cell |= {"id": f"cell-{number}", "metadata": {}, "source": cell["source"].splitlines(True)}
    kernel = {"display_name": "Python 3", "language": "python", "name": "python3"}
    return {"cells": cells, "metadata": {"kernelspec": kernel}, "nbformat": 4, "nbformat_minor": 5}


def _outputs_in(text: str) -> Iterator[dict[str, Any]]:
    """Yield what the page shows below a cell. `run` checks that the cell gives it."""
    for shown in OUTPUTS.finditer(text):
        if shown[1]:
            yield {"output_type": "stream", "name": "stdout", "text": shown[1].splitlines(True)}
        else:
            picture = PAGE.parent / shown[0].rpartition("](")[2].rstrip(")\n")
            data = {"image/png": b64encode(picture.read_bytes()).decode()}
            yield {"output_type": "display_data", "data": data, "metadata": {}}


def _for_notebook(text: str) -> str:
    text = re.sub(r"\]\((?!\.\./|http)", "](../docs/", OUTPUTS.sub("", text))
    return re.sub(r"^#(#+) ", r"\1 ", text, flags=re.MULTILINE).strip()


def lines_of_code() -> list[str]:
    """Return the notebook's lines of code, without the empty ones."""
    cells = json.loads(NOTEBOOK.read_text())["cells"]
    lines = [line for cell in cells if cell["cell_type"] == "code" for line in cell["source"]]
    return [line for line in lines if line.strip()]


def run(folder: Path) -> int:
    """Execute the notebook in a folder, and print what it showed. Returns the exit code."""
    copy = folder / NOTEBOOK.name
    copy.write_text(NOTEBOOK.read_text())
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    command = [sys.executable, "-m", "nbconvert", "--execute", "--inplace", str(copy)]
    begin = monotonic()
    subprocess.run(command, env=os.environ | {"PATH": path}, timeout=WAIT_S, check=True)
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"{monotonic() - begin:.0f} s, {used.ru_utime + used.ru_stime:.0f} s of CPU", end=", ")
    print(f"load {os.getloadavg()[0]:.1f}, {len(lines_of_code())} lines of code")

    cells = json.loads(copy.read_text())["cells"]
    outputs = [output for cell in cells for output in cell.get("outputs", [])]
    [picture] = [
        each["data"]["image/png"] for each in outputs if "image/png" in each.get("data", {})
    ]
    (folder / "start-accuracy.png").write_bytes(b64decode("".join(picture)))
    printed = "".join("".join(each["text"]) for each in outputs if each.get("name") == "stdout")
    is_as_shown = printed.split() == "".join(OUTPUTS.findall(PAGE.read_text())).split()
    print(printed, "as on the page" if is_as_shown else "the page shows another output", sep="")
    return int(not is_as_shown)


def main() -> int:
    """Do what the command line asks for. Returns the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("what", choices=["write", "run"])
    parser.add_argument("--keep", type=Path)
    options = parser.parse_args()
    if options.what == "write":
        NOTEBOOK.write_text(json.dumps(notebook(), indent=1, ensure_ascii=False) + "\n")
        return 0
    with TemporaryDirectory() as temporary:
        folder = options.keep or Path(temporary)
        folder.mkdir(parents=True, exist_ok=True)
        return run(folder.resolve())


if __name__ == "__main__":
    raise SystemExit(main())
