"""The portal's list of a sweep, in a real browser, held against `flame.open_runs`."""

import pytest

import flame
from flame.launch.folder.run_list import verdict_of
from flame.portal import html_export
from flame.store.rundir import RunDir
from tests.portal.browsing import browser, needs_chromium, reader  # noqa: F401

pytestmark = needs_chromium


@pytest.fixture(scope="module")
def page(project, tmp_path_factory):
    file = tmp_path_factory.mktemp("page") / "sweep.html"
    html_export.save(
        file, [RunDir(path) for path in sorted((project / "runs").iterdir())], None, verdict_of
    )
    return file


def cells(page):
    rows = page.locator("#index tbody tr").all_inner_texts()
    return [[cell.strip() for cell in row.split("\t")] for row in rows]


@pytest.mark.slow
@pytest.mark.warns("the best settings were chosen on the test set")
def test_the_list_names_sorts_and_filters_by_settings(page, project, reader):  # noqa: F811
    results = flame.open_runs(project / "runs")
    reader.open(page)
    assert reader.text("#index thead").split()[:4] == ["baseline", "method.lr", "seed", "score"]
    named = reader.page.locator(".best").all_inner_texts()
    for line, (baseline, rate, _, score, _) in zip(
        named, results.best().table().cells()[1:], strict=True
    ):
        assert line.startswith(f"Best of {baseline} mine: method.lr={rate} with {score}")

    reader.page.click("#index thead >> text=score")
    scores = results.finals()["score"].sort(descending=True)
    assert [row[3] for row in cells(reader.page)] == [f"{score:.3f}" for score in scores]

    reader.page.check("text=mean over seeds")
    reader.page.fill("#index input[type=search]", "fedprox lr>0.001")
    reader.page.click("#index thead >> text=method.lr")
    reader.page.click("#index thead >> text=method.lr")
    expected = [row[1:4] for row in results.where(baseline="fedprox").table().cells()[2:]]
    assert [row[1:4] for row in cells(reader.page)] == expected
    reader.open(page, reader.page.evaluate("location.hash"))
    assert [row[1:4] for row in cells(reader.page)] == expected

    for box in reader.page.locator("#index tbody input").all():
        box.check()
    reader.page.click("button:text-is('Compare')")
    reader.title("fedprox")
    assert "method.lr=0.013 seed 1" in reader.text("main")
    assert "method.lr=0.27 seed 2" in reader.text("main")
    axes = reader.page.locator("#metrics select option").all_inner_texts()
    assert axes[0] == "rounds"
    assert not {"cycle", "lap"} & {*axes}
    assert "6 clients" in reader.text("main")
