"""The served page beside `flame table`, for baselines with personal models and without traffic."""

import csv
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.portal.node_records import History
from flame.store.rundir import RunDir
from tests.portal.asking import compared, listed
from tests.portal.browsing import needs_chromium
from tests.portal.served import serving
from tests.results.forecasting import Declared
from tests.waiting import EVENT_S

pytestmark = pytest.mark.slow
IS_WHOLE = "(each) => (each = document.querySelector(each)).scrollWidth <= each.clientWidth"


def command(*words):
    done = CliRunner().invoke(app, [*map(str, words)], env={"FLAME_CORES": "1"})
    assert done.exit_code == 0, done.output
    return done.output


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    runs = tmp_path_factory.mktemp("runs")
    some = ("--only", "fedavg,ditto,fedrep", "--seeds", "1,2", "--set", "eval.held_out=0.2")
    command("run", "local", *some, "--runs", runs, "--yes")
    return runs


@pytest.fixture(scope="module")
def address(folder):
    with serving(folder) as (url, _):
        yield url


@pytest.fixture
def page(browser, address):
    with browser.new_context(viewport={"width": 1280, "height": 400}) as context:
        context.set_default_timeout(1000 * EVENT_S)
        page, errors = context.new_page(), []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(address)
        page.wait_for_selector("#newest .table-notes")
        yield page
    assert errors == []


def rows_of(page, selector):
    return [row.strip().split("\t") for row in page.locator(f"{selector} tr").all_inner_texts()]


def legend(page, chart):
    page.wait_for_selector(f"{chart} .values b >> nth=2")
    return [*map(float, page.locator(f"{chart} .values b").all_inner_texts())]


@needs_chromium
def test_the_leading_score_the_empty_cells_and_the_notes_are_the_tables(folder, page):
    table = flame.open_runs(folder).table()
    titles, *rows = ([cell.split(" ± ")[0] for cell in row] for row in table.cells())
    assert (titles[2:], rows[2][3]) == (["held-out accuracy", "accuracy", "loss"], "-")
    leading = [float(row[2]) for row in rows]
    assert page.inner_text("#newest figcaption b").lower().startswith(titles[2])
    assert legend(page, "#newest") == leading
    assert "fedrep, mean of 2: 0.9" in page.inner_text("#newest .values")
    assert page.locator(".table-notes p").all_inner_texts() == table.notes != []

    page.check("text=mean over seeds")
    means = {row[0].split()[0]: row[2:4] for row in rows_of(page, "#index tbody")}
    assert means == {row[0]: row[2:4] for row in table.cells()[1:]}

    page.click("#newest h2 a")
    page.wait_for_selector("#targets tbody tr")
    page.wait_for_selector("main > div > .table-notes")
    assert page.locator(".table-notes p").all_inner_texts() == table.notes
    head, *shown = rows_of(page, "#results")
    assert head[:3] == titles[2:]
    for ours, theirs in zip(shown, rows, strict=True):
        assert ours[1:4] == [cell.rstrip("0") for cell in theirs[2:]]
    assert legend(page, "#score") == leading
    with page.expect_download() as download:  # only a line within the scales has points
        page.click("#score [aria-label$='as SVG']")
    assert (
        len(re.findall(r'<polyline [^>]*points="\d', Path(download.value.path()).read_text())) == 3
    )
    assert page.evaluate(IS_WHOLE, "#children .scroll")
    page.locator("#metrics").scroll_into_view_if_needed()
    assert legend_of_server(page)[2] == "-"


def legend_of_server(page):
    values = page.locator(".chart:has(b:text-is('accuracy (server)')) .values b")
    values.nth(2).wait_for()
    return values.all_text_contents()


@needs_chromium
def test_the_filter_takes_the_words_and_numbers_that_are_shown(page):
    head, *rows = rows_of(page, "#index")
    scores = [row[head.index("score")] for row in rows]
    for bound in {*scores} - {"-"}:
        wanted = sum(score != "-" and score >= bound for score in scores)
        for words, count in (
            (f"score>={bound}", wanted),
            (f"accuracy>{bound}", wanted - scores.count(bound)),
            (f"score={bound}", scores.count(bound)),
        ):
            page.fill("#index input[type=search]", words)
            assert page.locator("#index tbody tr").count() == count, words


@needs_chromium
def test_a_comparison_has_the_visible_runs_and_begins_at_its_top(page):
    for words in ("ditto", "fedavg"):
        page.fill("#index input[type=search]", words)
        page.click("text=Select all")
    assert "2 runs chosen" in page.inner_text("#index")
    page.click("text=Clear")
    assert page.is_disabled("button:text-is('Compare')")
    page.click("text=Select all")
    assert page.evaluate("scrollY") > 0
    page.click("button:text-is('Compare')")
    page.wait_for_selector("#targets tbody tr")
    assert (page.inner_text("h1"), page.evaluate("scrollY")) == ("fedavg", 0)

    saved = {}
    for kind in ("CSV", "SVG"):
        with page.expect_download() as download:
            page.click(f"#score [aria-label$='as {kind}']")
        saved[kind] = Path(download.value.path()).read_text()
    head, *rows = csv.reader(saved["CSV"].splitlines())
    name = "fedavg, mean of 2"
    assert head[1:] == [name, f"{name}, minimum", f"{name}, maximum"]
    mean, low, high = map(float, next(row for row in rows if row[1])[1:])
    assert low < mean < high
    assert f">{name}</text>" in saved["SVG"]

    page.check("text=each run")
    page.wait_for_selector("#results >> text=seed 2")


@pytest.mark.parametrize("content", ["", "[]", '{"pairs": [{}]}'])
def test_a_comparison_that_cannot_be_read_spoils_only_its_cell(folder, content):
    file = min(folder.glob("*_sim")) / "parity.json"
    file.write_text(content)
    (entry,) = listed(file.parent)["runs"]
    file.unlink()
    assert (entry["outcome"], entry["baseline"]) == ("unreadable", "fedavg")


@needs_chromium
def test_the_list_says_which_comparison_is_unreadable(folder, page):
    (file := min(folder.glob("*_sim")) / "parity.json").touch()
    page.wait_for_selector("#index td >> text=unreadable")
    file.unlink()
    assert page.locator("#index tbody tr").count() == 6


def test_it_takes_the_names_that_a_table_takes(folder, tmp_path):
    out = tmp_path / "page.html"
    for names in ([], ["local"], [folder]):
        command("portal", "save", *names, "--runs", folder, "--out", out)
        assert all(path.name in out.read_text() for path in folder.glob("*_sim"))
        out.unlink()


@pytest.mark.parametrize("settings", [(), ("--set", "eval.held_out=0.2")])
def test_each_baseline_has_the_score_and_the_traffic_of_its_table(settings, tmp_path):
    command("run", "local", *settings, "--runs", tmp_path, "--yes")
    for baseline in ("centralized", "local_only"):
        scored = {"held_out": 0.2} if settings or baseline == "local_only" else {}
        made = flame.Condition(baseline=baseline, eval=scored, stop={"rounds": 2})
        flame.run(made, flame.World(pool=0), runs=tmp_path)
    for path in tmp_path.glob("*_sim"):
        results, run = flame.open_runs(path), RunDir(path)
        usual = results.table().frame.select("^.*_mean$")
        traffic = results.table(metrics="bytes").frame["bytes_mean"].item()
        (entry,), table = listed(path)["runs"], compared(path).table()
        last = table["rows"][0]["values"]
        assert f"{table['metric']}_mean" == usual.columns[0], path.name
        for column, value in usual.row(0, named=True).items():
            name = column.removesuffix("_mean")
            assert last[name] == entry["values"][name] == value, (path.name, name)
        total = History(run).load().node("root")["total"]
        sent = total.get("bytes_up", 0) + total.get("bytes_down", 0)
        assert last["bytes"] == (sent or None) == traffic, path.name


@pytest.mark.warns("times on `phones` are uncertain")
def test_a_cycle_without_training_has_exactly_no_training_time(tmp_path):
    fleet = {"clients": 20, "hardware": "phones", "network": {"seconds": 0.05, "up_mbit": 0.1}}
    made = flame.Condition(
        baseline="fedbuff", buffer_size=2, task=Declared(), stop={"commits": 60}, **fleet
    )
    history = History(RunDir(flame.run(made, flame.World(pool=0), runs=tmp_path).path)).load()
    rows = (row for path in history.paths() for row in history.rows(path))
    seconds = [row["metrics"]["work_s"][0] for row in rows if "work_s" in row["metrics"]]
    assert 0 in seconds
    assert not [each for each in seconds if 0 < abs(each) < 1e-9]
