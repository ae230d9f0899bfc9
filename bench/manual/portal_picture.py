"""Runs a short pair, and takes a picture of it in the portal. Needs Chromium.

python -m bench.manual.portal_picture docs/portal.png
"""

import argparse
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import flame

WAIT_S = 600


@contextmanager
def portal_page(runs: Path, view: str, width: int, height: int, scale: float = 1) -> Iterator[Any]:
    """Serve a folder of runs, and open it in Chromium. view: the address after its `#`."""
    from playwright.sync_api import sync_playwright

    command = [sys.executable, "-m", "flame.cli", "portal", "--runs", str(runs), "--port", "0"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            address = next(
                found[0] for line in server.stderr or () if (found := re.search(r"http\S+", line))
            )
            with sync_playwright() as playwright:
                browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
                viewport = {"width": width, "height": height}
                page = browser.new_page(viewport=viewport, device_scale_factor=scale)
                page.set_default_timeout(WAIT_S * 1000)
                page.goto(f"{address}#{view}")
                yield page
        finally:
            server.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("picture", type=Path)
    picture = parser.parse_args().picture
    condition = flame.Condition(
        baseline="fedbuff",
        task="examples/digits/my_digits.py:Digits",
        method={"epochs": 2},
        clients=20,
        buffer_size=4,
        concurrency=6,
        hardware="phones",
        network={"down_mbit": 2, "up_mbit": 0.5},
        stop={"rounds": 40},
    )
    with TemporaryDirectory() as runs:
        pair = flame.pair(condition, runs=runs, wait=False)
        if pair.verdict != "EQUAL":
            sys.exit(pair.explain())
        view = f"runs={pair.real.path.name},{pair.sim.path.name}"
        with portal_page(Path(runs), view, width=1280, height=800, scale=1.5) as page:
            page.get_by_text("Equal, bit for bit").first.wait_for()
            page.wait_for_selector("canvas")
            page.wait_for_selector("#targets table")
            page.screenshot(path=picture)


if __name__ == "__main__":
    main()
