"""A table has the runs that it claims, and says against which one it compares."""

from math import exp, inf
from pathlib import Path

import pytest
from typer.testing import CliRunner

import flame
from flame.analysis.finished_runs import own
from flame.analysis.paired_differences import ratio_of_means
from flame.cli import app
from flame.config.experiments import load
from flame.figures.arm_styles import REGISTRY, assign_looks
from flame.launch.results.export_command import export_curves
from tests.refusals import assert_refused
from tests.results.forecasting import Declared
from tests.results.speed_ups import SPREADS, coverage

FILE = """
run_sets:
  main: {clients: 6, buffer_size: 3, concurrency: 3, stop: {rounds: 4}, method: {lr: 0.2},
    baselines: [fedavg], seeds: [1, 2]}
sweeps:
  rates: {run_set: main, seeds: [0, 1], grid: {method.lr: [0.001, 0.2]}}
"""


def command(*words):
    done = CliRunner().invoke(app, words, env={"COLUMNS": "300"})
    assert done.exit_code == 0, done.output
    return done.output


def seeds_by_rate(results):
    return dict(results.table().frame["method.lr", "seeds"].rows())


@pytest.mark.slow
def test_seeds_that_only_a_sweep_has_run_are_left_out_of_the_experiments_own_row(
    tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    Path("experiments.yaml").write_text(FILE)
    command("sweep", "rates")
    assert seeds_by_rate(flame.open_runs()) == {0.001: 2, 0.2: 2}

    command("run", "main", "--resume")  # it keeps the sweep's seed 1, which is now its own
    command("run", "main", "--seeds", "7")
    [*export_curves([Path("runs")], Path("curves"))]
    for results in (flame.open_runs(), flame.open_runs("curves")):
        assert seeds_by_rate(results) == {0.001: 2, 0.2: 3}
        assert any("without seed 0" in note for note in results.table().notes)
        assert seeds_by_rate(results.where(seed=[0, 2])) == {0.001: 1, 0.2: 2}
    assert [seed for _, seed in own(Path("runs"), "main", load()).runs] == [1, 2, 7]
    assert "without seed 0" in command("plot")
    assert "without seed 0" not in command("table", "--seeds", "0,1,2")
    Path("figs.yaml").write_text(
        "arms: {fedavg: {run_set: main}}\nfigures: {a: {family: learning}}"
    )
    with pytest.warns(UserWarning, match="without seed 0"):
        command("figs")
    assert "n = 3 seeds" in Path("figures", "latest", "captions.md").read_text()

    command("run", "main", "--seeds", "0", "--resume")
    assert seeds_by_rate(flame.open_runs()) == {0.001: 2, 0.2: 4}


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    """`fast` needs a quarter of the time for a round."""
    folder = tmp_path_factory.mktemp("runs")
    arms = [("fedavg", 1e-6, 4.0), ("fedavg", 0.2, 4.0), ("is fast", 0.2, 1.0)]
    return flame.open_runs(
        flame.run(
            flame.Condition(
                baseline=name,
                task=Declared(),
                method={"type": "fedavg", "lr": lr, "steps": 1},
                delays={"values": [seconds]},
                clients=3,
                buffer_size=3,
                concurrency=3,
                stop={"rounds": 3},
                seed=seed,
            ),
            runs=folder,
        )
        for name, lr, seconds in arms
        for seed in (1, 2)
    )


@pytest.mark.slow
def test_versus_names_the_settings_of_its_reference(results):
    notes = results.table(versus={"baseline": "fedavg", "delays.values": [4.0]}).notes
    assert any(
        "the reference is `fedavg` with" in note and "method.lr=0.2" in note for note in notes
    )


@pytest.mark.parametrize("lr", [0.2, 1e-6])
def test_a_speed_up_is_a_ratio_of_means_or_a_bound(results, lr):
    fast = results.where(baseline="is fast").curves()
    target = fast.filter(rounds=2)["score"].max()
    rounds = results.where(baseline="is fast").finals(target)["rounds_to_target"].mean()
    # The slow rate spends three rounds of 4 s in vain.
    bound = 12 / rounds
    cell = "4.00× (4.00, 4.00)" if lr == 0.2 else f"> {bound:.2f}× ({bound:.2f}, inf)"
    reference = {"baseline": "fedavg", "method.lr": lr}
    table = results.table(target, ["time"], versus=reference, speedup=True)
    assert table.cells()[-1][-1] == cell
    assert table.frame["time_to_target_speedup_is_bound"][-1] is (lr != 0.2)
    assert cell.replace("×", r"$\times$").lstrip(">") in table.latex()
    ends = table.frame["time_to_target_speedup_low", "time_to_target_speedup_high"].row(-1)
    assert ends == pytest.approx((4, 4) if lr == 0.2 else (bound, inf))


@pytest.mark.parametrize(
    ("reference", "own", "deviation"),
    [
        ([40, 200, 100], [10, 100, 100], 0.69315),  # of the logarithms of 4, 2 and 1
        ([40, 20, 10], [10, 10, 10], 2 * 0.35930),  # without each seed: 1.5, 2.5 and 3
    ],
)
def test_the_interval_of_a_speed_up_by_hand(reference, own, deviation):
    factor, margin = sum(reference) / sum(own), exp(4.3027 * deviation / 3**0.5)
    found = ratio_of_means(reference, own)
    assert (found.low, found.high) == pytest.approx((factor / margin, factor * margin), rel=1e-3)
    assert ratio_of_means([40], [10]).text("-") == "4.00×"


@pytest.mark.slow_except("spreads1")
@pytest.mark.parametrize("spreads", SPREADS)
def test_the_interval_of_three_seeds_holds_the_true_factor(spreads):
    assert 0.92 <= coverage(spreads) <= 0.98


def test_a_speed_up_needs_a_target_and_unknown_seeds_are_refused(results):
    assert_refused(lambda: results.table(versus="fedavg", speedup=True), "--target")
    assert_refused(lambda: results.where(seed=[1, 5]), "seed=5", "1, 2")


@pytest.mark.slow
@pytest.mark.parametrize("known", [[], ["fedavg", "fwdllm", "fedasync", "diloco", "spry"]])
def test_ten_curves_have_ten_colours(known):
    looks = assign_looks([*known, *"abcdefghij"][:10], REGISTRY)
    assert len({look.colour for look in looks.values()}) == 10
    assert not known or looks["fedavg"] == REGISTRY["fedavg"]


@pytest.mark.slow
def test_a_caption_says_when_curves_end_with_the_shortest_seed(tmp_path):
    slow_and_fast = {
        "delays": {"values": [1.0, 2.0, 5.0, 9.0, 20.0, 50.0]},
        "buffer_size": 1,
        "concurrency": 1,
    }
    runs = [
        flame.run(
            flame.Condition(
                baseline="fedavg", clients=6, stop={"rounds": 2}, seed=seed, **slow_and_fast
            ),
            runs=tmp_path,
        )
        for seed in (1, 2)
    ]
    assert runs[0].virtual_s != runs[1].virtual_s
    assert "shortest seed" in flame.open_runs(runs).plot(x="time").caption
    assert "shortest seed" not in flame.open_runs(runs).plot(x="rounds").caption
