"""Every page that code, tests and other pages cite exists, and so does every section cited."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
FOLDERS = ("bench", "docs", "examples", "expt_scripts", "flame", "parity", "studies", "tests")
KINDS = (".md", ".py", ".sh", ".toml", ".yaml")
CITATION = re.compile(
    r"(?:(?<![\w./:-])([\w./-]+\.md)|(?<=\]\()(?=#))(?:(?:#|, sections? )([\w-]+))?"
)
"""A page and a section of it, `page.md#heading`.

Numbers of sections match too, and are never found: they go stale.
"""
NOT_PAGES = ("captions.md",)
"""Written by `flame figs`."""


def anchors(page: Path) -> set[str]:
    """The page's headings as GitHub links to them."""
    titles = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def broken(file: Path) -> list[str]:
    found = []
    for citation in CITATION.finditer(file.read_text()):
        name, anchor = citation.groups()
        folders = (file.parent, ROOT, ROOT / "docs", ROOT / "docs" / "reference")
        places = [folder / name for folder in folders] if name else [file]
        page = next((place for place in places if place.is_file()), None)
        if page is None or (anchor and anchor not in anchors(page)):
            found.append(citation[0])
    return found


def test_every_citation_leads_somewhere() -> None:
    files = [*ROOT.iterdir(), *(path for folder in FOLDERS for path in (ROOT / folder).rglob("*"))]
    cited = [
        (str(file.relative_to(ROOT)), broken(file))
        for file in files
        if file.suffix in KINDS and file != Path(__file__)
    ]
    assert [
        (file, citation)
        for file, found in cited
        for citation in found
        if not citation.startswith(NOT_PAGES)
    ] == []
    assert len(cited) > 100


def test_a_wrong_citation_is_found(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("# What `it` does\n[here](#what-it-does), [nowhere](#what)")
    assert broken(page) == ["#what"]
    code = tmp_path / "code.py"
    code.write_text(
        "# page.md, page.md#what-it-does, page.md#what, page.md, section 1, gone.md, https://example.org/gone.md"
    )
    assert broken(code) == ["page.md#what", "page.md, section 1", "gone.md"]
