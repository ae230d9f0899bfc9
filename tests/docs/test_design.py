"""The pages for developers name only paths that exist, and the design page has every package."""

import re

import pytest

from tests.docs.pages import ROOT

PATH = re.compile(r"`((?:flame|parity|tests|bench|docs)/[\w./]+)`")


@pytest.mark.parametrize("page", ["CONTRIBUTING.md", "docs/architecture.md"])
def test_each_path_exists(page):
    paths = set(PATH.findall((ROOT / page).read_text()))
    assert len(paths) > 10
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_each_package_is_in_the_table_of_parts():
    page = (ROOT / "docs/architecture.md").read_text()
    named = PATH.findall(" ".join(re.findall(r"^\| (`[^|]+`) \|", page, re.MULTILINE)))
    packages = {f"flame/{file.parent.name}" for file in ROOT.glob("flame/*/__init__.py")}
    assert "flame/roles" in packages
    assert packages - {*named} == set()
