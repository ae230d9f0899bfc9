"""The pages for developers name only paths that exist, and the design page has every package."""

import re

import pytest

from bench.manual import sizes
from tests.docs.pages import ROOT

PATH = re.compile(r"`((?:flame|parity|tests|bench|docs)/[\w./]+)`")


@pytest.mark.parametrize("page", ["CONTRIBUTING.md", "docs/architecture.md"])
def test_each_path_exists(page):
    paths = set(PATH.findall((ROOT / page).read_text()))
    assert len(paths) > 10
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_each_package_is_in_the_table_of_parts():
    missing = sizes.in_no_row(sizes.PAGE.read_text())
    assert not missing, (
        "Add them to docs/architecture.md, and run `python -m bench.manual.sizes --write`."
    )


def test_a_package_that_is_left_out_is_named():
    assert "flame/roles" in sizes.in_no_row("| `flame/core` | 0 | events |")
