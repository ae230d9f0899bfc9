"""Whatever a folder holds, each number, winner and note of the portal is that of `flame table`."""

import json
import os
import re
import shutil
import warnings
from random import Random
from urllib.request import urlopen

import pytest
from starlette.testclient import TestClient

import flame
from flame.analysis.results import read_results
from flame.errors import ConfigError, TelemetryError
from flame.launch.folder.run_list import run_paths, verdict_of
from flame.launch.run import RunJob
from flame.portal import html_export, server
from flame.store.rundir import RunDir
from flame.telemetry.checksums import forget_checksums
from tests.portal.browsing import needs_chromium
from tests.portal.failing import Failing
from tests.portal.served import serving
from tests.results.forecasting import Declared
from tests.waiting import EVENT_S

pytestmark = pytest.mark.slow
FOLDERS = int(os.environ.get("FOLDERS", "8"))
SMALL = {"clients": 5, "clients_per_round": 2, "stop": {"rounds": 4}}


class Diverging(flame.Algorithm):
    def combine(self, server, replies):
        super().combine(server, replies)
        for name in server.weights if server.version == 2 else ():
            server.weights[name].fill_(3e38)


@pytest.fixture(scope="module")
def stock(tmp_path_factory):
    """The runs from which folders are drawn."""
    runs = tmp_path_factory.mktemp("stock")

    def make(run_set, baseline, seeds, *, is_swept=False, **settings):
        for seed in seeds:
            condition = flame.Condition(baseline=baseline, seed=seed, **SMALL | settings)
            world = flame.World(pool=0)
            RunJob(condition, world, runs=runs, run_set=run_set, for_sweep=is_swept).make()

    with warnings.catch_warnings(action="ignore"), pytest.MonkeyPatch.context() as patch:
        patch.setenv("FLAME_CORES", "1")
        make("swept", "fedavg", (1, 2), method={"lr": 0.1})
        for lr in (0.01, 0.1, 0.5, 1e30):
            make("swept", "fedavg", (0, 1), is_swept=True, method={"lr": lr})
        make("other", "scaffold", (1, 2), eval={"every": 3, "rows": 32, "final": True})
        for baseline in ("fedavg", "ditto", "fedrep"):
            method = {"head": "bias"} if baseline == "fedrep" else {}
            make("personal", baseline, (1, 2), method=method, eval={"held_out": 0.25})
        make("personal", "fedprox", (1,))  # beside it, targets are of the server's model
        tune = {"grid": {"method.lr": [0.01, 0.3]}}
        flame.experiment(["fedprox"], seeds=[1, 2], tune=tune, runs=runs, run_set="tuned", **SMALL)
        for name, method in ("fedavg", {}), ("too fast", Diverging()), ("too short", Failing()):
            make("errors", name, (1, 2), task=Declared(), method=method)
    return runs


def kill(run):
    forget_checksums(run)
    for name in ("verdict.json", "launcher.json"):
        (run / name).unlink(missing_ok=True)


def cut(run):
    (file,) = run.glob("telemetry/*.blocks")
    file.write_bytes(file.read_bytes()[:300])


def empty(run):
    shutil.rmtree(run / "telemetry")


def drawn_folder(stock, folder, draw):
    shutil.copytree(stock / "tuning", folder / "tuning")
    runs, share = run_paths(stock), draw.uniform(0.3, 0.9)
    for run in draw.sample(runs, round(share * len(runs))):
        shutil.copytree(run, folder / run.name)
        if draw.random() < 0.15:
            draw.choice([kill, cut, empty])(folder / run.name)
    return {path.name: path for path in run_paths(folder)}


def numbers_of(results):
    """Return the mean and the deviation of each usual column, by the runs of each row."""
    rows = zip(results.named_arms().values(), results.table().frame.to_dicts(), strict=True)
    return {
        tuple(path.name for path in paths): {
            name: (row[f"{name}_mean"], row[f"{name}_std"])
            for name in (key.removesuffix("_mean") for key in row if key.endswith("_mean"))
        }
        for paths, row in rows
    }


def assert_rows(served, results):
    wanted = numbers_of(results)
    assert [tuple(row["runs"]) for row in served] == [*wanted]
    for row, cells in zip(served, wanted.values(), strict=True):
        assert {name: (row["values"][name], row["deviations"][name]) for name in cells} == cells


def assert_list(listed, folder):
    experiments = {each["run_set"]: each for each in listed["experiments"]}
    for name in {RunDir(path).name.run_set for path in run_paths(folder)}:
        try:
            table = (results := read_results(folder, name)).table()
        except ConfigError:  # none of its runs is whole
            assert name not in experiments
            continue
        arms, notes = experiments[name]["arms"], experiments[name]["notes"]
        assert_rows(arms, results)
        left_out = {note for note in table.notes if "left out" in note}
        assert left_out <= {*notes, *listed["notes"]}
        names = [run["baseline"] for run in table.frame.to_dicts()]
        has_rivals = {
            tuple(a["runs"]) for a, n in zip(arms, names, strict=True) if names.count(n) > 1
        }
        try:
            best = set() if name.endswith("-tuning") else {*numbers_of(results._best())}
        except ConfigError:
            best = set()
        assert {tuple(arm["runs"]) for arm in arms if arm["is_best"]} == best & has_rivals
    for entry in listed["runs"]:
        try:
            (cells,) = numbers_of(read_results(folder / entry["run"])).values()
        except TelemetryError:
            assert (entry["verdict"][0], entry["values"]) == ("UNREADABLE", {})
            continue
        assert {name: (entry["values"][name], None) for name in cells} == cells


def assert_targets(served, results, target):
    plain, table = results.table(), results.table(target)
    costs = [row[len(plain.cells()[0]) :] for row in table.cells()[1:]]
    assert [row["cells"] for row in served["rows"]] == costs
    assert served["notes"] == [note for note in table.notes if note not in plain.notes]


@pytest.mark.parametrize("seed", range(FOLDERS))
def test_the_portal_serves_and_saves_what_the_table_has(stock, tmp_path, seed):
    draw, folder = Random(seed), tmp_path / "runs"
    paths = drawn_folder(stock, folder, draw)
    application = server.application(server.Sources(lambda: paths, verdict_of, lambda _: None))
    with TestClient(application, "http://localhost") as client:
        listed = client.get("/runs").json()
        assert_list(listed, folder)
        readable = [run for run in listed["runs"] if run["values"]]
        run_set = draw.choice(readable)["run_set"]
        names = [run["run"] for run in readable if run["run_set"] == run_set]
        names = sorted(draw.sample(names, draw.randint(1, min(5, len(names)))))
        results, asked = read_results([paths[name] for name in names]), {"runs": ",".join(names)}
        table = client.get("/table", params=asked).json()
        assert_rows(table["rows"], results)
        assert table["notes"] == results.table().notes
        scores = results.curves()[table["metric"]].drop_nulls().to_list()
        target = draw.choice(scores) + draw.choice([0, 1e-3])
        if served := client.get("/targets", params=asked | {"target": target}).json():
            assert_targets(served, results, target)

    html_export.save(
        file := tmp_path / "page.html", [RunDir(paths[n]) for n in names], None, verdict_of
    )
    archive = json.loads(re.search(r'id="archive">(.*?)</script>', file.read_text("utf-8"))[1])
    saved = archive["tables"][-1]
    assert (saved["rows"], saved["notes"]) == (table["rows"], table["notes"])
    if served:
        steps, sign = saved["targets"]["steps"], served["sign"]
        step = next(s for s in steps if s["target"] is None or sign * s["target"] >= sign * target)
        assert saved["targets"]["are_all"]
        assert step["rows"] == served["rows"]


@needs_chromium
def test_the_legend_of_a_folder_has_the_cells_of_its_table(stock, tmp_path, browser):
    shutil.copytree(stock, folder := tmp_path / "runs")
    cut(min(folder.glob("*_errors_fedavg_*")))
    table = read_results(folder, "errors").table()
    with serving(folder) as (address, _), browser.new_context() as context:
        context.set_default_timeout(1000 * EVENT_S)
        (page := context.new_page()).goto(address)
        page.wait_for_selector("#newest .values b >> nth=1")
        legend = page.locator("#newest .values > span").all_inner_texts()
        notes = page.inner_text("main")
    (_, seeds, score, _), (_, _, diverged, _) = table.cells()[1:]
    assert (seeds, diverged) == ("1", "-")
    assert legend == [f"fedavg seed 2: {float(score):g}", "too fast, mean of 2: -"]
    assert [note for note in table.notes if note not in notes] == []


def test_the_list_has_a_renamed_run_as_the_table_does(stock, tmp_path):
    shutil.copytree(min(stock.glob("*_other_*")), tmp_path / "runs" / "my best run")
    with (
        serving(tmp_path / "runs") as (address, _),
        urlopen(address.replace("/?", "/runs?"), timeout=EVENT_S) as answer,
    ):
        (entry,) = json.load(answer)["runs"]
    score = read_results(tmp_path / "runs").table().frame["score_mean"].item()
    assert (entry["run"], entry["values"]["score"]) == ("my best run", score)
