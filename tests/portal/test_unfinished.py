"""A served page beside runs that are killed, fail, or are resumed and compared while it is open."""

import shutil
import subprocess
import sys
from contextlib import contextmanager
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.launch.pair import compare
from tests.portal.browsing import needs_chromium
from tests.portal.served import serving
from tests.results.forecasting import Declared
from tests.waiting import EVENT_S

pytestmark = [pytest.mark.slow, needs_chromium]
SMALL = {"task": "toy", "clients": 4, "clients_per_round": 2, "delays": {"values": [1]}}
ROUNDS = 30
HELD = f"""
import signal, sys, flame

class Hold(flame.Callback):
    def on_evaluation(self, round, metrics):
        if round == 5:
            print("held", flush=True)
            sys.stdin.readline()
            signal.raise_signal(signal.SIGINT)

made = flame.Condition(baseline="fedavg", seed=2, stop={{"rounds": {ROUNDS}}}, **{SMALL})
flame.run(made, flame.World(pool=0, checkpoint=1), runs=sys.argv[1], log=Hold())
"""


def run(folder, world="sim", **settings):
    settings = {"baseline": "fedavg", "stop": {"rounds": ROUNDS}, **SMALL, **settings}
    return flame.run(flame.Condition(**settings), world, runs=folder)


@contextmanager
def held(folder):
    """Yield a run that waits in its fifth round, and its process. A line of input interrupts it."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", HELD, str(folder)], **pipes) as process:
        try:
            assert "held\n" in iter(process.stdout.readline, "")
            yield max(folder.glob("*_s2_sim")), process
        finally:
            process.kill()


@pytest.fixture
def portal(browser, tmp_path):
    """A page, and `show`, which goes to runs without loading the page anew."""
    folder, errors = tmp_path / "runs", []
    with serving(folder) as (address, process), browser.new_context() as context:
        context.set_default_timeout(1000 * EVENT_S)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))

        def show(*paths, then="#targets tbody tr"):
            page.goto(f"{address}#runs=all")
            page.wait_for_selector("#index")
            if paths:
                page.goto(f"{address}#runs={','.join(path.name for path in paths)}")
                page.wait_for_selector(then)

        yield SimpleNamespace(page=page, show=show, folder=folder, process=process)
    assert errors == []


def final_score(path):
    return f"{flame.open_runs(path).table().frame['score_mean'][0]:.3f}"


def tile(page, name):
    return page.inner_text(f".tile:has(.quiet:text-is('{name}')) b")


def test_a_killed_run_has_crashed_also_in_a_file(portal, reader, tmp_path):
    with held(portal.folder) as (path, process):
        portal.show(path, then=".badge .live")
        portal.page.wait_for_selector("#score .values >> text=fedavg (running)")
        assert 0 < portal.page.evaluate("document.querySelector('progress').value") < 1
        assert "UNFINISHED" not in portal.page.inner_text("main")
        process.kill()
    portal.page.wait_for_selector("#alerts >> text=to go on: flame resume")
    assert "crashed" in portal.page.inner_text(".badge")
    assert float(portal.page.inner_text("#score .values b")) == float(final_score(path))
    assert (
        path.name + "  CRASH"
        in CliRunner().invoke(app, ["status", "--runs", str(path.parent)]).output
    )
    file = tmp_path / "page.html"
    assert CliRunner().invoke(app, ["portal", "save", str(path), "--out", str(file)]).exit_code == 0
    reader.open(file)
    assert "crashed" in reader.text(".badge")
    assert "killed" in reader.text("#alerts")


def test_the_chart_has_a_running_run_and_its_page_follows_a_resume(portal):
    page = portal.page
    portal.show()
    with held(portal.folder) as (path, process):
        page.wait_for_selector("#newest .values >> text=fedavg")
        for words, count in (("running", 1), ("ended=running", 1), ("going", 1), ("crashed", 0)):
            page.fill("#index input[type=search]", words)
            assert page.locator("#index tbody tr").count() == count, words
        page.fill("#index input[type=search]", "")
        page.focus("#index tbody input")
        process.kill()
    page.wait_for_selector("#index td >> text=crashed")
    assert page.evaluate("document.activeElement.ariaLabel") == f"Choose {path.name}"
    page.fill("#index input[type=search]", "crashed")
    page.click("#index tbody a")
    page.wait_for_selector(".badge >> text=crashed")
    assert CliRunner().invoke(app, ["resume", str(path)]).exit_code == 0
    page.wait_for_selector(".badge >> text=completed")
    page.wait_for_selector("#targets tbody tr")
    assert float(tile(page, "accuracy")) == float(final_score(path))


def test_an_interrupted_run_joins_the_mean_only_once_it_is_resumed(portal):
    page, whole = portal.page, run(portal.folder, seed=1).path
    with held(portal.folder) as (path, process):
        process.communicate("\n")
    portal.show(path)
    assert "interrupted" in page.inner_text("#alerts")
    assert int(tile(page, "rounds")) < ROUNDS
    portal.show(whole, path)
    rows = [line.split("\t") for line in page.inner_text("#results tbody").splitlines()]
    assert [row[0] for row in rows] == ["seed 1", "seed 2 (unfinished)"]
    assert float(rows[0][1]) == float(final_score(portal.folder))

    assert CliRunner().invoke(app, ["resume", str(path)]).exit_code == 0
    portal.show(path)
    assert "completed" in page.inner_text(".badge")
    assert page.inner_text("#alerts .good") == "✓ none"
    assert tile(page, "rounds") == str(ROUNDS)
    assert float(tile(page, "accuracy")) == float(final_score(path))
    portal.show(whole, path)
    assert float(tile(page, "accuracy")) == float(final_score(portal.folder))


def test_of_a_repeated_seed_the_later_run_counts(reader, tmp_path):
    former, other, later = (run(tmp_path, seed=seed, stop={"rounds": 1}).path for seed in (1, 2, 1))
    file = tmp_path / "page.html"
    CliRunner().invoke(app, ["portal", "save", *map(str, (former, other, later, "--out", file))])
    reader.open(file, "#runs=" + ",".join(path.name for path in (former, other, later)))
    reader.page.wait_for_selector("#targets tbody tr")
    rows = [line.split("\t")[0] for line in reader.text("#results tbody").splitlines()]
    assert rows == ["seed 1 (replaced by later ones)", "fedavg, mean of 2"]
    assert reader.text("#targets tbody").startswith("fedavg\t2")
    reader.open(file, f"#runs={former.name},{other.name}")
    assert "mean of 2" not in reader.text("#results")  # the page has no means of its own
    assert "saved with a table of 3 runs" in reader.text(".table-notes")


class Failing(flame.Algorithm):
    def send(self, server, client):
        if server.version == 5:
            raise ValueError("no such plan")
        return flame.Message(server.weights)


def test_an_error_of_an_algorithm_is_an_alert(portal):
    path = run(portal.folder, method=Failing(), task=Declared()).path
    portal.show(path)
    assert "no such plan" in portal.page.inner_text("#alerts .error")
    assert tile(portal.page, "wall time") != "0 s"
    score = float(final_score(path))
    assert float(tile(portal.page, "mae")) == pytest.approx(score, rel=0.01)
    portal.show()
    assert f"\t{score:.3f}\t" in portal.page.inner_text("#index tbody")


@pytest.mark.real
def test_the_list_follows_a_pair_and_keeps_what_the_reader_did(portal):
    page, few = portal.page, {"stop": {"rounds": 2}}
    sim = run(portal.folder, **few)
    portal.show()
    page.check("#index tbody input")
    page.fill("#index input[type=search]", "fedavg")
    real = run(portal.folder, flame.World(kind="real", wait=False), **few)
    page.wait_for_selector("#index >> text=with its sim twin")
    compare(real.path, sim.path)
    page.wait_for_selector("#index a >> text=EQUAL")
    assert page.is_checked(f"[aria-label='Choose {sim.path.name}']")
    assert page.evaluate("document.activeElement.value") == "fedavg"
    portal.show(sim.path)
    page.click("main a >> text=EQUAL")
    page.wait_for_selector(".outcome")


def test_a_page_follows_a_run_until_its_portal_is_gone(portal):
    page = portal.page
    portal.show()
    assert f"There are no runs in {portal.folder}" in page.inner_text("#index")
    assert "there are no runs in" in portal.process.stderr.readline()
    with held(portal.folder) as (path, _):
        page.wait_for_selector(r"#index td >> text=/^0\.\d{3}$/")
        portal.show(path, then=".badge .live")
        portal.process.terminate()
        page.wait_for_selector("#lost")
        assert "running" not in page.inner_text(".badge")


def test_the_legend_names_two_runs_and_the_filter_knows_all_settings(portal):
    page = portal.page
    for seed, baseline in enumerate(("fedavg", "fedprox")):
        run(portal.folder, baseline=baseline, seed=seed, method={"lr": 0.1})
    portal.show()
    for name in ("fedavg", "fedprox"):
        page.wait_for_selector(f"#newest .values >> text={name}")
    best = flame.open_runs(portal.folder).finals()["score"].max()
    for words, count, note in (
        ("method.lr=0.1 run_set=custom clients=4", 2, None),
        ("lr=0.1", 2, "“lr” stands for"),
        (f"score>={best} score <= 1", 1, None),
        ("seed = 1", 1, None),
        ("baseline!=fedavg", 1, None),
        ("method.lr=0.2", 0, "No run fits “method.lr=0.2”."),
        ("speed=1", 0, "No run has a setting or a column “speed”."),
        ("fedavg seed=1", 0, "No run fits all of these."),
    ):
        page.fill("#index input[type=search]", words)
        assert page.locator("#index tbody tr").count() == count, words
        notes = page.locator("#index .note").all_inner_texts()
        assert [each[: len(note or "")] for each in notes] == [note] * bool(note), words


def test_a_timeline_says_who_is_missing_and_its_range_stays_with_its_run(portal):
    page, few = portal.page, {"stop": {"rounds": 1}}
    crowd = run(portal.folder, clients=50, clients_per_round=50, **few).path
    other = run(portal.folder, baseline="fedprox", **few).path
    portal.show(crowd, then="#timeline >> text=These are 40 of 50 clients")
    page.locator("#timeline").scroll_into_view_if_needed()
    page.wait_for_selector("#timeline canvas")
    page.click("[aria-label='Zoom in']")
    page.wait_for_function("location.hash.includes('&t=')")
    page.click("#bar >> text=runs")
    assert "&t=" not in page.get_attribute("#index tbody a >> nth=0", "href")
    portal.show(crowd, other)
    tinted = [row.get_attribute("class") for row in page.locator("#condition tbody tr").all()]
    assert tinted[0] == "apart"
    assert tinted == sorted(tinted, key=lambda kind: kind is None)


@pytest.mark.parametrize("is_saved", [False, True])
def test_a_timeline_begins_with_the_slowest_and_tells_short_times(portal, tmp_path, is_saved):
    delays = {"values": [0.001] * 44 + [0.002]}
    made = run(portal.folder, clients=45, clients_per_round=45, delays=delays, stop={"rounds": 1})
    slowest = made.frame("job").sort("computing_s").row(-1, named=True)
    page, file = portal.page, tmp_path / "page.html"
    portal.show(made.path)
    if is_saved:
        CliRunner().invoke(app, ["portal", "save", str(made.path), "--out", str(file)])
        page.goto(file.as_uri())
    page.locator("#timeline").scroll_into_view_if_needed()
    page.wait_for_selector("#timeline canvas")
    page.hover("#timeline .u-over", position={"x": 100, "y": 7})
    assert page.inner_text(".tip b").startswith(slowest["client"] + ",")
    assert f"training {1000 * slowest['computing_s']:g} ms, from" in page.inner_text(".tip")
    assert "longest job" in page.inner_text("#children thead")
    page.click("#timeline >> text=Faster")
    page.wait_for_selector("#timeline >> text=These are 5 of 45 clients, from place 41")


def test_an_experiment_of_many_seeds_has_its_curves(portal):
    for seed in range(26):
        run(portal.folder, seed=seed, stop={"rounds": 1})
    portal.show()
    portal.page.wait_for_selector("#newest .values >> text=mean of 26")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
def test_another_host_needs_the_token(browser, tmp_path):
    path = run(tmp_path).path
    with serving(tmp_path, "--host", "127.0.0.2") as (address, _), browser.new_context() as context:
        bare, token = address.split("?")
        for route in ("", "runs", "metrics", f"stream?run={path.name}"):
            with pytest.raises(HTTPError, match="403"):
                urlopen(bare + route)
        with urlopen(f"{bare}metrics?{token}") as answer:
            assert answer.headers.get_content_type() == "text/plain"
        context.set_default_timeout(1000 * EVENT_S)
        page = context.new_page()
        page.goto(address)
        page.click("#index tbody a")
        page.wait_for_selector("#targets tbody tr")
        assert float(tile(page, "accuracy")) == float(final_score(path))


def test_a_missed_seed_gives_the_median_of_the_table(portal):
    runs = [run(portal.folder, seed=seed, stop={"rounds": 4}) for seed in (1, 2, 3)]
    lowest, second, _ = sorted(each.curve()["score"].max() for each in runs)
    target = (lowest + second) / 2
    portal.show(*(each.path for each in runs))
    portal.page.fill("#targets input", str(target))
    portal.page.wait_for_selector("#targets [aria-busy]", state="detached")
    portal.page.wait_for_selector("#targets th >> text=median rounds")
    cell = flame.open_runs(portal.folder).table(target, ["rounds"]).cells()[1][-1]
    shown = portal.page.inner_text("#targets tbody td >> nth=1")
    assert shown.replace("\n", " ") == cell
    assert shown.endswith("(never in 1 of 3)")


def test_the_list_keeps_its_place_and_its_ticks_but_no_deleted_run(portal):
    page, waiting = portal.page, []
    paths = [run(portal.folder, seed=seed, stop={"rounds": 2}).path for seed in (1, 2, 3)]
    portal.show()
    page.click("text=Select all")
    page.click(".theme")
    page.wait_for_selector("[data-theme=dark] main:not([aria-busy])")
    shutil.rmtree(paths[2])
    page.wait_for_selector("text=2 runs chosen")

    page.check("text=mean over seeds")
    page.fill("#index input[type=search]", "seed=1")
    assert f"\t1\t{final_score(paths[0])}\t" in page.inner_text("#index tbody")

    page.route("**/history?*", lambda route, _: waiting.append(route))
    with page.expect_request("**/history?*"):
        page.click("button:text-is('Compare')")
    page.wait_for_selector("main[aria-busy]")
    page.go_back()
    page.wait_for_selector("main:not([aria-busy]) #newest")
    with page.expect_response("**/table?*") as late:
        page.unroute("**/history?*")
    late.value.finished()
    assert page.inner_text("h1") == "Runs"

    page.click("button:text-is('Compare')")
    page.check("[aria-label='log y']")
    page.wait_for_selector("main:not([aria-busy]) [aria-label='log y'][type]:checked")
    page.wait_for_function("location.hash.includes('logy') && !main.ariaBusy")
    assert page.evaluate("document.activeElement.ariaLabel") == "log y"
