"""Whole figs.yaml files: all figures are drawn, and drawing them again gives the same bytes."""

import os
import re
import subprocess
import sys
import zlib
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from unittest.mock import Mock

import orjson
import pytest

from flame.figures.figure_input import Style
from flame.figures.figure_set import Choice, _point, make
from tests.figures.conftest import FIGURES
from tests.figures.reading import drawn, words
from tests.waiting import COMMAND_S

pytestmark = pytest.mark.slow

UNIT = re.compile(r".+\(.+\)$")


def silent(line: str) -> None:
    """Drop a line of progress."""


def digests(folder: Path) -> dict[str, str]:
    return {path.name: sha256(path.read_bytes()).hexdigest() for path in sorted(folder.iterdir())}


@pytest.mark.warns("the loss drop starts from an estimate")
def test_drawing_again_gives_the_same_bytes(figs: Callable[..., Path], tmp_path: Path) -> None:
    file = figs()
    here = digests(make(file, tmp_path / "here", Choice(), silent))
    code = "from flame.cli import main; main()"
    done = subprocess.run(
        [sys.executable, "-c", code, "figs", str(file), "--out", str(tmp_path / "there")],
        env=os.environ | {"PYTHONHASHSEED": "1"},
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert here == digests(tmp_path / "there" / "latest")
    assert set(here) == {f"{name}.{kind}" for name in FIGURES for kind in ("pdf", "png")} | {
        "captions.md",
        "sources.json",
    }


@pytest.fixture(scope="module")
def pages(home: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with two saved figures: a curve of accuracy and a map."""
    folder = tmp_path_factory.mktemp("pages")
    (folder / "figs.yaml").write_text(
        f"runs: {home / 'runs'}\nexperiments: {home / 'experiments.yaml'}\narms: {{fwdllm:"
        " {run_set: paper}}\nfigures:\n  one: {family: learning, caption: What it learns.}\n "
        " two: {family: sweep, sweep: steps, x: goal, y: server_opt.lr}\n"
    )
    return make(folder / "figs.yaml", folder / "out", Choice(), silent)


def test_a_pdf_embeds_truetype_and_has_no_date(pages: Path) -> None:
    for path in pages.glob("*.pdf"):
        raw = path.read_bytes()
        plain = raw + b"".join(
            _inflated(stream)
            for stream in re.findall(rb"stream\r?\n(.*?)\r?\nendstream", raw, re.DOTALL)
        )
        assert b"/FontFile2" in plain
        assert b"/CIDFontType2" in plain or b"/TrueType" in plain
        assert b"/Type3" not in plain
        assert b"CreationDate" not in plain
        width = re.search(rb"/MediaBox \[ ?0 0 ([\d.]+) ", plain)
        assert width is not None
        assert float(width[1]) == pytest.approx(3.3 * 72, abs=0.5)


def _inflated(stream: bytes) -> bytes:
    try:
        return zlib.decompress(stream)
    except zlib.error:
        return b""


def test_captions_and_sources_describe_the_figure(pages: Path, home: Path) -> None:
    captions = (pages / "captions.md").read_text()
    assert (
        "**one**: What it learns. Results are of n = 3 seeds. Lines are means, and bands run from"
        in captions
    )
    assert "8 of 8 simulations have a value" in captions
    told = orjson.loads((pages / "sources.json").read_bytes())
    assert sorted(each["run"] for each in told["arms"]["fwdllm"]) == sorted(
        path.name for path in (home / "runs").glob("*_paper_fwdllm_*")
    )
    assert (pages.parent / "latest").resolve() == pages.resolve()


def test_latest_points_to_the_newest_folder_and_old_ones_stay(
    figs: Callable[..., Path], tmp_path: Path
) -> None:
    file = figs({"time": {"family": "utilisation", "arms": ["fwdllm"]}})
    first, second = (make(file, tmp_path / "out", Choice(), silent) for _ in range(2))
    assert first != second
    assert (tmp_path / "out" / "latest").resolve() == second.resolve()
    assert digests(first) == digests(second)


def test_without_links_latest_is_a_copy(tmp_path, monkeypatch):
    for name, has_links in zip("abcd", (True, False, False, True), strict=True):
        (folder := tmp_path / name).mkdir()
        for file in ("sources.json", f"{name}.pdf"):
            (folder / file).touch()
        with monkeypatch.context() as patch:
            if not has_links:
                patch.setattr(Path, "symlink_to", Mock(side_effect=PermissionError))
            _point(tmp_path / "latest", folder)
        assert [file.stem for file in tmp_path.glob("latest/*.pdf")] == [name]
    assert len([*tmp_path.glob("?/*.pdf")]) == 4


@pytest.mark.parametrize("name", sorted(FIGURES))
def test_axes_have_units_and_captions_name_the_seeds(figs: Callable[..., Path], name: str) -> None:
    picture = drawn(figs(), name)
    axes = picture.figure.axes[0]
    labels = [label for label in (axes.get_xlabel(), axes.get_ylabel()) if label]
    assert labels
    assert [label for label in labels if not UNIT.match(label)] == []
    assert all(UNIT.match(other.get_ylabel()) for other in picture.figure.axes[1:])
    legend = {text.get_text() for each in picture.figure.legends for text in each.get_texts()}
    assert re.search(r"n = [23] seeds", picture.caption) or any("n=3" in text for text in legend)
    assert picture.figure.get_size_inches()[0] == pytest.approx(3.3)


def test_anonymous_figures_do_not_contain_the_name(figs: Callable[..., Path]) -> None:
    for name in ("accuracy-time", "cost", "traffic", "stays", "decay"):
        told = " ".join(words(drawn(figs(), name).figure))
        hidden = " ".join(words(drawn(figs(), name, Style(blind=True)).figure))
        assert "FluxTune" in told
        assert "FluxTune" not in hidden
        assert "Ours" in hidden
        assert "FwdLLM" in hidden


def test_single_figures_can_be_drawn_from_given_runs(
    figs: Callable[..., Path], home: Path, tmp_path: Path
) -> None:
    one, *_ = sorted((home / "runs").glob("*_paper_fwdllm_*"))
    folder = make(
        figs(), tmp_path / "out", Choice(only=["time"], instead={"fwdllm": [one]}), silent
    )
    assert {path.name for path in folder.iterdir()} == {
        "time.pdf",
        "time.png",
        "captions.md",
        "sources.json",
    }
    told = orjson.loads((folder / "sources.json").read_bytes())
    assert [each["run"] for each in told["arms"]["fwdllm"]] == [one.name]
    assert "FwdLLM n = 1" in (folder / "captions.md").read_text()
