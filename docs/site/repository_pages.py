"""Put pages from outside `docs/` on the site, and make all links work there.

Pages are written for the repository, where a code host shows them. On the site `docs/` is the root,
and linked files that aren't pages are shown as code.
"""

import re
from os.path import normpath, relpath
from pathlib import Path, PurePosixPath

from mkdocs.structure.files import File

ROOT = Path(__file__).parents[2]
OUTSIDE = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"]
OUTSIDE += ["examples/README.md"]
OUTSIDE += [str(page.relative_to(ROOT)) for page in sorted(ROOT.glob("bench/**/*.md"))]
OUTSIDE += [str(page.relative_to(ROOT)) for page in sorted(ROOT.glob("examples/*/*.md"))]
OUTSIDE += [str(page.relative_to(ROOT)) for page in sorted(ROOT.glob("studies/**/*.md"))]
LINK = re.compile(r"(\]\()([^)#\s:]+)((?:#[^)]*)?\))")
FILE_NAME = re.compile(r"^```(\w+) ([\w./]+)$", re.MULTILINE)
DEEP_HEADING = re.compile(r"^### flame(?:\.\w+)+\.(\w+\.\w+)$", re.MULTILINE)


def on_files(files, config):
    """Add the pages from outside, and the files that pages link to."""
    shown = set(OUTSIDE)
    for page in [*OUTSIDE, *(str(path.relative_to(ROOT)) for path in ROOT.glob("docs/**/*.md"))]:
        shown |= {target for target in linked(page) if not target.startswith("docs/")}
    for name in sorted(shown):
        content = (ROOT / name).read_bytes() if name.endswith(".png") else text_of(name)
        files.append(File.generated(config, site_path(name), content=content))
    return files


def on_page_markdown(markdown, page, config, files):
    """Point links at pages of the site, and show the names of files above their code."""
    here = page.file.src_uri
    source = next((name for name in OUTSIDE if site_path(name) == here), f"docs/{here}")

    def moved(link):
        target = resolve(source, link[2])
        if not (ROOT / target).is_file():
            return link[0]
        return link[1] + relpath(site_path(target), PurePosixPath(here).parent) + link[3]

    # The contents would cut a long path off before the name of its class.
    markdown = DEEP_HEADING.sub(r'\g<0> {data-toc-label="\1"}', markdown)
    return FILE_NAME.sub(r'```\1 title="\2"', LINK.sub(moved, markdown))


def resolve(page, link):
    """The path of a link's target in the repository."""
    return normpath(PurePosixPath(page).parent / link)


def linked(page):
    targets = {resolve(page, link[2]) for link in LINK.finditer((ROOT / page).read_text())}
    return {target for target in targets if (ROOT / target).is_file()}


def site_path(name):
    """The path of a file of the repository on the site."""
    if name.startswith("docs/"):
        return name.removeprefix("docs/")
    return name if name.endswith((".md", ".png")) else f"{name}.md"


def text_of(name):
    """A page, or a page that shows a file as code."""
    text = (ROOT / name).read_text()
    return (
        text
        if name.endswith(".md")
        else f"# {name}\n\n~~~~{PurePosixPath(name).suffix[1:]}\n{text}~~~~\n"
    )
