"""The first page draws the newest experiment from its evaluations alone."""

import asyncio
import re
import subprocess
import sys

import orjson
import polars as pl
import pytest

import flame
from flame.portal import node_records, overview_scores, server
from flame.portal.derived_records import ROOT
from flame.portal.node_records import History
from flame.store.rundir import RunDir
from tests.parity.fixtures import asynchronous, write_run
from tests.portal.asking import Growing, get
from tests.portal.browsing import needs_chromium
from tests.waiting import EVENT_S

pytestmark = pytest.mark.slow
SMALL = {"task": "toy", "clients": 2, "clients_per_round": 2, "method": {"steps": 2}}
KEEP_LINES = """addEventListener("DOMContentLoaded", () => { const draw = Chart.prototype.draw;
  Chart.prototype.draw = function (lines) {
    window.drawn ??= lines; return draw.call(this, lines); }; })"""


def points(rows):
    return [(round(row["vt"], 9), row["metrics"]["score"][0]) for row in rows]


def test_thinned_scores_are_rows_of_the_curve_and_those_of_the_runs_page(tmp_path, monkeypatch):
    for module in (node_records, overview_scores):
        monkeypatch.setattr(module, "MOST_POINTS", 8)
    run = flame.run(flame.Condition(baseline="fedavg", stop={"rounds": 50}, **SMALL), runs=tmp_path)
    found = points(overview_scores.read_scores(RunDir(run.path))["records"])
    curve = run.curve().select(pl.col("time").round(9), "score").rows()
    assert 4 < len(found) <= 8
    assert set(found) < set(curve)
    assert found[-1] == curve[-1]
    whole = History(RunDir(run.path)).load().since(ROOT)
    assert found == points(row for row in whole if "evaluated" in row)


def test_a_live_run_has_the_scores_so_far(tmp_path):
    growing = Growing(write_run(tmp_path, asynchronous(stop={"cycles": 40}), "sim"))
    (growing.run.path / "verdict.json").unlink()
    whole, counts = points(row for row in growing.records if "evaluated" in row), []
    for part in (0, 0.5, 1):
        growing.grow(part)
        _, body = asyncio.run(get(growing.app(), "/scores", {"run": growing.run.label}))
        found = points(orjson.loads(body)["records"])
        assert found == whole[: len(found)]
        counts.append(len(found))
    assert 0 == counts[0] < counts[1] < counts[2] == len(whole)


def test_a_reader_that_a_request_awaits_is_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "KEPT", 1)
    run = write_run(tmp_path, asynchronous(stop={"cycles": 40}), "sim")
    paths = dict.fromkeys("abc", run.path)
    app = server.application(server.Sources(lambda: paths, lambda _: "COMPLETED", lambda _: None))

    async def ask():
        async with asyncio.timeout(EVENT_S):
            return await asyncio.gather(*(get(app, "/paths", {"run": name}) for name in paths))

    assert [status for status, _ in asyncio.run(ask())] == [200] * 3


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """The address of a portal, and its runs, whose last model only `eval.final` scores."""
    folder = tmp_path_factory.mktemp("runs")
    settings = {"stop": {"rounds": 7}, "eval": {"every": 3, "final": True}, **SMALL}
    settings |= {"delays": {"values": [20]}, "seeds": [1], "runs": folder}
    results = flame.experiment(["fedavg", "fedprox"], **settings)
    command = [sys.executable, "-m", "flame.cli", "portal", "--runs", str(folder), "--port", "0"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield re.search(r"http://127\.0\.0\.1:\d+/\S+", process.stderr.readline())[0], results
        finally:
            process.terminate()


@pytest.fixture
def page(browser):
    with browser.new_context() as context:
        context.set_default_timeout(1000 * EVENT_S)
        yield context.new_page()


@needs_chromium
def test_the_chart_has_the_numbers_of_the_curves(served, page):
    (address, results), asked = served, []
    page.on("request", lambda request: asked.append(request.url.split("/", 3)[-1]))
    page.add_init_script(KEEP_LINES)
    page.goto(address)
    page.wait_for_selector("#newest")
    drawn = page.evaluate("drawn.map((line) => [line.label, line.points])")
    assert dict(drawn) == {
        label: [pytest.approx(run.curve()[name].to_list()) for name in ("time", "score")]
        for label, run in zip(("fedavg", "fedprox"), results, strict=True)
    }
    assert {url.partition("?")[0] for url in asked} <= {"", "runs", "table", "scores"}


@needs_chromium
def test_it_says_that_it_loads_and_why_it_has_failed(served, page):
    held = []
    page.route("**/scores?*", lambda route, _: held.append(route))
    with page.expect_request("**/scores?*"):
        page.goto(served[0])
    assert page.inner_text("[role=status]") == "Loading the curves of 2 runs…"
    page.wait_for_selector("#index table")
    held[0].fulfill(status=422, body="a file is corrupt")
    assert page.inner_text("[role=alert]") == "The curves can't be shown: a file is corrupt"
    assert not page.locator("[role=status]").count()


@needs_chromium
def test_a_narrow_list_has_the_score_first_and_times_have_one_form(served, page):
    page.set_viewport_size({"width": 400, "height": 800})
    page.goto(served[0])
    assert page.inner_text("#index th >> nth=1") == "score"
    box = page.locator("#index td").first.bounding_box()
    assert box["x"] + box["width"] < 400
    heads, cells = (page.locator(f"#index {each}").all_inner_texts() for each in ("thead th", "td"))
    assert len({cells[heads.index(name) - 1].split()[-1] for name in ("time", "wall time")}) == 1
    assert page.evaluate("[0.25, 20.879].map(inOneUnit([0.25, 20.879], 's'))") == [
        "0.25 s",
        "20.9 s",
    ]
    assert page.evaluate("[0.8125, 0.8135, 2e30].map((each) => fmt(each))") == [
        f"{0.8125:.3f}",
        f"{0.8135:.3f}",
        "2.00e+30",
    ]
    assert page.evaluate("tickLabels([0, 60, 120], 's')") == ["0 min", "1 min", "2 min"]
    assert page.evaluate("tickLabels([885, 890], 's')") == ["885 s", "890 s"]
    assert page.evaluate("[fmt(890, 's'), inOneUnit([890], 's')(890)]") == ["14.8 min"] * 2
