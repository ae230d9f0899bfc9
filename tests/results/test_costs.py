"""Work, memory and energy in tables, figures, exports and the portal."""

from itertools import accumulate

import polars as pl
import pytest
from starlette.testclient import TestClient

import flame
from flame.analysis.run_metrics import LearningRun
from flame.analysis.tuning.sweep_results import swept
from flame.config.experiments import load
from flame.cumulative_costs import COST_AXES
from flame.figures.families.ablation import Ablation
from flame.figures.families.bars import Bars
from flame.figures.figure_input import Scene
from flame.figures.script_plots import with_looks
from flame.launch.folder.run_list import verdict_of
from flame.launch.results.export_command import export_tables
from flame.portal import html_export, server
from flame.portal.node_records import History
from flame.store.rundir import RunDir
from tests.counting.small import GRADIENT, WATTS, TwoLayers, condition, device_file
from tests.portal.asking import listed
from tests.portal.browsing import browser, needs_chromium, reader  # noqa: F401
from tests.refusals import assert_refused

pytestmark = pytest.mark.slow

COSTS = ("flops", "peak_bytes", "joules")
LABELS = ("work (sum)", "energy (sum)", "memory (max)")
ROUNDS = 6
USUAL = ["rounds to 0", "time to 0", "traffic to 0"]


class OwnNames(TwoLayers):
    def metrics(self, outputs, y):
        accuracy = (outputs.argmax(1) == y).float().mean()
        return {"accuracy": accuracy, "flops": 7.0, "joules": 8.0, "memory": 9.0}


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    """Runs by name. The clients of `hardware` that are too slow are dropped."""
    folder = tmp_path_factory.mktemp("costs")
    boards = [device_file(folder), device_file(folder, "slow", speed=0.5)]
    on_boards = {"hardware": boards, "buffer_size": 2, "stragglers": "drop"}

    def run(level="full", **changes):
        made = condition(flame.FedAvg(lr=0.3), stop={"rounds": ROUNDS}, **changes)
        return flame.run(made, flame.World(level=level), runs=folder / "runs")

    return {
        "hardware": run(**on_boards),
        "second seed": run(**on_boards, seed=2),
        "summary": run("summary", **on_boards),
        "counted": run(task=OwnNames()),
        "plain": run(task=OwnNames(), count_work=False),
    }


def opened(runs, *names):
    return flame.open_runs([runs[name] for name in names])


def titles(table):
    return [title.partition(" (")[0] for title in table.cells()[0] if " to " in title]


@pytest.mark.parametrize(
    ("names", "shown", "hidden"),
    [
        (["hardware"], [*USUAL, "work to 0", "memory to 0", "energy to 0"], []),
        (["summary"], [*USUAL[:2], "work to 0", "memory to 0", "energy to 0"], ["traffic"]),
        (["counted"], [*USUAL, "work to 0", "memory to 0"], []),
        (["plain"], USUAL, []),
        (["hardware", "counted"], [*USUAL, "work to 0", "memory to 0"], ["energy"]),
        (["hardware", "plain"], USUAL, ["work", "memory", "energy"]),
    ],
)
def test_a_table_has_the_costs_that_all_runs_have(runs, names, shown, hidden):
    table = opened(runs, *names).table(target=0)
    assert titles(table) == shown
    assert [note.split()[0] for note in table.notes if "isn't shown" in note] == hidden


@pytest.mark.parametrize(("name", "column"), [("time", "time_s"), ("energy", "joules")])
def test_a_plain_name_chooses_a_cost_and_that_of_a_column_keeps_all(runs, name, column):
    results, curve = opened(runs, "hardware").best(name), runs["hardware"].curve()
    first, last = curve[column][0], curve[column][-1]
    assert results.table(0, name).frame.select("^.*_mean$").row(0) == (first,)
    assert results.table(None, name).frame[f"{name}_mean"].item() == last == curve[name][-1]
    assert results.finals(0)[f"{name}_to_target", name].row(0) == (first, last)
    assert len(titles(results.table(0, column))) == 6


@pytest.mark.parametrize("width", [40, 80, 200])
def test_a_table_fits_without_breaking_a_cell(runs, width):
    table = opened(runs, "hardware", "second seed").table(0)
    text, (heads, cells) = table.text(width), table.cells()
    assert max(map(len, text.splitlines())) <= width
    assert all(part in text for part in (*cells, *" ".join(heads).split()))


def test_a_table_says_if_local_work_differs(runs, tmp_path):
    other = flame.run(condition(flame.FedProx(epochs=2), stop={"rounds": 1}), runs=tmp_path)
    notes = flame.open_runs([runs["plain"], other]).table().notes
    assert "local work differs: epochs=1 in fedavg; epochs=2 in fedprox" in notes
    assert "local work" not in str(opened(runs, "plain", "counted"))


def test_a_tasks_metric_is_never_taken_for_a_cost(runs):
    plain = opened(runs, "plain")
    assert plain.table(metrics=["flops", "joules"]).cells()[0][-2:] == ["flops", "joules"]
    assert plain.finals()["flops", "joules"].row(0) == (7, 8)
    assert "flops_to_target" not in plain.finals(target=0).columns
    assert_refused(lambda: plain.plot(x="flops"), "hasn't recorded `flops`", "`count_work`")
    assert_refused(lambda: plain.table(metrics="energy"), "hasn't recorded `joules`", "watts")
    assert opened(runs, "counted").finals()["task_memory"].item() == 9

    mixed = opened(runs, "counted", "plain")
    finals = mixed.finals(target=0)
    assert finals["flops"].to_list() == [ROUNDS * 100 * GRADIENT, None]
    assert finals["flops_to_target"].to_list() == [100 * GRADIENT, None]
    assert finals["task_flops"].to_list() == [7, 7]
    assert mixed.where(count_work=False).finals()["flops"].to_list() == [7]
    for name, metric in (("counted", "task_flops"), ("plain", "flops")):
        assert {*opened(runs, name).plot(y=metric).figure.axes[0].lines[0].get_ydata()} == {7}


@pytest.mark.parametrize("cost", COSTS)
def test_figures_need_no_full_telemetry(runs, cost):
    lines = [
        opened(runs, name).plot(x=cost).figure.axes[0].lines for name in ("summary", "hardware")
    ]
    assert lines[0][0].get_xydata().tolist() == lines[1][0].get_xydata().tolist() != []
    assert not Bars(cost=cost).needs_full
    assert not Ablation(parts=("a", "b"), measure=cost).needs_full
    scene = Scene(with_looks({"a": [LearningRun(RunDir(runs["summary"].path))]}), 0.01)
    (axes,) = Bars(cost=cost).draw(scene).figure.axes
    size = next(size for size, unit in COST_AXES[cost].scales if f"({unit})" in axes.get_ylabel())
    assert axes.patches[0].get_height() * size == pytest.approx(runs["hardware"].curve()[cost][0])


def test_seeds_at_one_peak_have_a_whisker(runs):
    seeds = ("hardware", "second seed")
    (whisker,) = opened(runs, *seeds).plot(x="peak_bytes").figure.axes[0].collections
    last = sorted(runs[name].curve()["score"][-1] for name in seeds)
    assert whisker.get_segments()[0][:, 1].tolist() == last


def test_a_sweeps_figure_takes_the_costs_that_its_runs_have(tmp_path):
    (tmp_path / "experiments.yaml").write_text(
        "run_sets: {mine: {task: toy, clients: 3, buffer_size: 3, concurrency: 3,"
        " stop: {rounds: 1}, eval: {rows: 16}, baselines: [fedavg], seeds: [1]}}\n"
        "sweeps: {rates: {run_set: mine, grid: {method.lr: [0.1]}}}"
    )
    registry = load(tmp_path / "experiments.yaml")
    for _, resolved in registry.swept("rates"):
        run = flame.run(resolved.condition, run_set="mine", runs=tmp_path / "runs")
    whole = swept(registry, "rates", tmp_path / "runs", ["method.lr"], "traffic", None)
    assert whole["value"].to_list() == [run.curve()["bytes"][-1]]
    assert_refused(
        lambda: swept(registry, "rates", tmp_path / "runs", ["method.lr"], "joules_to", 0.1),
        "hasn't recorded `joules`",
        "watts",
    )


def test_the_exported_curve_has_them(runs, tmp_path):
    export_tables(runs["summary"].path, tmp_path, "csv")
    (file,) = tmp_path.glob("*/curve.csv")
    assert pl.read_csv(file)[COSTS].equals(runs["hardware"].curve()[COSTS])


@pytest.mark.parametrize("name", ["hardware", "summary"])
def test_the_portals_rows_add_up_to_the_curve(runs, name):
    history, curve = History(RunDir(runs[name].path)).load(), runs[name].curve()
    closes = [row for row in history.rows("root") if "cycle" in row and "flops" in row["metrics"]]
    for cost in ("flops", "joules"):
        sums = accumulate(row["metrics"][cost][0] for row in closes)
        assert [row[cost] for row in closes] == [*sums] == pytest.approx(curve[cost].to_list())
    total = history.node("root")["total"]
    assert [total[cost] for cost in COSTS] == pytest.approx(curve[COSTS].row(-1))
    values = listed(runs[name].path)["runs"][0]["values"]
    assert (values["time_s"], values["joules"]) == pytest.approx(curve["time", "energy"].row(-1))
    paths = map(history.derivation.path_of, history.condition.nodes)
    assert [history.node(path)["device"] for path in paths] == ["board", "slow"] * 2


def test_the_portals_list_has_the_energy_of_a_system_model(tmp_path):
    made = condition(flame.FedAvg(steps=2), system_model={"watts": WATTS}, count_work=False)
    run = flame.run(made, runs=tmp_path)
    rounds, clients, computing_s = 2, 4, 2 * 0.01
    by_hand = rounds * clients * computing_s * WATTS["computing"]
    assert listed(run.path)["runs"][0]["values"]["joules"] == pytest.approx(by_hand)


def test_the_server_has_the_costs_of_the_table_for_every_target(runs):
    paths = {name: run.path for name, run in runs.items()}
    sources = server.Sources(lambda: paths, lambda _: "COMPLETED", lambda _: None)
    with TestClient(server.application(sources), "http://localhost") as client:
        for name, run in runs.items():
            for target in run.curve()["score"]:
                found = client.get("/targets", params={"runs": name, "target": target}).json()
                assert found["rows"][0]["cells"] == opened(runs, name).table(target).cells()[1][4:]


@needs_chromium
def test_the_page_shows_them_only_where_they_were_recorded(runs, tmp_path, reader):  # noqa: F811
    file, page = tmp_path / "page.html", reader.page

    def show(*names, more=""):
        html_export.save(file, [RunDir(runs[name].path) for name in names], None, verdict_of)
        reader.open(file, f"#runs={','.join(runs[name].path.name for name in names)}{more}")
        page.wait_for_selector("#targets table")
        return [row.split("\t")[1:] for row in page.locator("#targets tr").all_inner_texts()]

    target = max(runs[name].curve()["score"].max() for name in ("hardware", "second seed"))
    for wanted in (0.2, target):
        heads, cells = show("hardware", "second seed", more=f"&target={wanted}&axis=joules")
        table = opened(runs, "hardware", "second seed").table(wanted)
        titles = [head.partition(" (")[0] for head in heads]
        assert titles == ["seeds", "rounds", "time", "traffic", "work", "memory", "energy"]
        assert [cell.replace("\n", " ") for cell in cells[1:]] == table.cells()[1][4:]
    means = page.evaluate("meanOf([[[1, 2], [0, 2]], [[1, 2, 3], [2, 4, 9]]])[1]")
    assert means == [1, 3, None]  # one seed alone gives no mean
    assert page.input_value("#metrics select") == "joules"
    page.fill("#targets input", "2")
    page.wait_for_selector("#targets td:text-is('never') >> nth=5")

    show("hardware", "plain", more="&axis=joules")
    assert "energy isn't shown" in reader.text("#targets")
    page.click("#metrics summary >> text=Cost")
    page.wait_for_selector("#metrics canvas")
    assert all(words in reader.text("#metrics") for words in LABELS)
    page.set_viewport_size({"width": 1280, "height": 800})
    show("hardware")
    traffic = page.evaluate("(of) => fmt(of, 'B')", runs["hardware"].curve()["traffic"][-1])
    assert f"traffic\n{traffic}" in reader.text(".tiles")
    assert page.evaluate("document.querySelector('.first').getBoundingClientRect().bottom") < 800
    assert show("plain")[0] == ["seeds", "rounds", "time (s)", "traffic (kB)"]
    assert not any(name in reader.text("#metrics select") for name in ("work", "energy"))
    assert not any(words in page.text_content("#metrics") for words in LABELS)
