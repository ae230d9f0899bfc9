"""Every command counts the same runs, in one folder with runs of all kinds."""

import json
import shutil
from datetime import UTC, datetime

import pytest

import flame
from flame.analysis.finished_runs import by_fingerprint, own
from flame.config.experiments import Resolved, load
from flame.config.fingerprint import run_fp
from flame.config.free_runs import freed
from flame.errors import ComparisonWarning
from flame.figures.arms import ArmSet
from flame.figures.figs_file import Figs
from flame.figures.script_plots import runs_by_name
from flame.launch.folder.prune_command import PruneRules, choose_runs
from flame.launch.progress_ui import Ui
from flame.launch.resumption.fork import fork_run
from flame.launch.resumption.reuse_decision import decide
from flame.launch.resumption.run_request import RunRequest
from flame.store.rundir import RunDir
from flame.study.planned_runs import PlannedRun, RunBatch
from tests.portal.asking import listed

pytestmark = pytest.mark.slow

EXPERIMENTS = """
run_sets:
  mine: {task: {type: toy, features: 4, samples: 24}, clients: 6, buffer_size: 2, concurrency: 4,
         delays: {values: [0.01, 0.02, 0.05]}, commit_order: arrival, pacing: relative,
         stop: {rounds: 4}, baselines: [fedbuff, fedasync], seeds: [1, 2]}
"""
FIGS = """
arms: {fedbuff: {run_set: mine}, fedasync: {run_set: mine}}
figures: {curve: {family: learning}}
"""


def as_if_real(path, workers):
    """Turn a simulation into a real run, as far as the choice of runs can tell."""
    real = path.rename(path.with_name(path.name.removesuffix("sim") + "real"))
    (real / "checksums.json").unlink()
    stored = json.loads((real / "condition.json").read_text())
    stored["world"] |= {"kind": "real", "workers": workers}
    (real / "condition.json").write_text(json.dumps(stored))
    return real


class Folder:
    """The runs, and for each experiment its world and the run that counts for each seed."""

    def __init__(self, root):
        self.root, self.runs = root, root / "runs"
        (root / "experiments.yaml").write_text(EXPERIMENTS)
        (root / "figs.yaml").write_text(FIGS)
        (root / "late.json").write_text('{"latency": {"legs_s": [0, 3], "hold_s": [0, 3]}}')
        self.registry = load(root / "experiments.yaml")
        one, two, other, _ = (each.condition for each in self.registry.resolve("mine"))
        longer = one.model_copy(update={"stop": one.stop.model_copy(update={"rounds": 6})})
        sim, late = flame.World(), flame.World(latency=str(root / "late.json"))

        self.repeated = self.make(one, sim)
        self.experiments = {
            "plain": (sim, {seed.seed: (seed, self.make(seed, sim)) for seed in (one, two)}),
            "delayed": (late, {seed.seed: (seed, self.make(seed, late)) for seed in (one, two)}),
            "only delayed": (late, {1: (other, self.make(other, late))}),
            "extended": (sim, {1: (longer, self.make(longer, sim, resume=True))}),
        }
        for workers, condition in ((1, freed(one)), (3, freed(one)), (2, freed(two))):
            run = as_if_real(self.make(condition, sim), workers)
            world = flame.World(kind="real", workers=workers)
            self.experiments[f"free on {workers}"] = world, {condition.seed: (condition, run)}
        # The second fork is newer than the extended run, and has its fingerprint.
        for change in ("server_opt.lr=0.5", "stop.rounds=6"):
            fork_run(self.counted("plain")[0], 2, [change], lambda _: Ui(), lambda _: None)

    def make(self, condition, world, **more):
        return flame.run(condition, world, run_set="mine", runs=self.runs, **more).path

    def counted(self, *names):
        return [path for name in names for _, path in self.experiments[name][1].values()]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return Folder(tmp_path_factory.mktemp("mixed"))


def kept_by_run(folder, condition, world):
    return decide(RunRequest(condition, world, "mine", folder.runs)).kept


def done_in_sweep(folder, condition, world):
    arm = PlannedRun({}, Resolved("mine", condition, {}))
    return decide(RunBatch([arm], world, folder.runs).request_for(arm)).kept


def arms_of_table(folder):
    return flame.open_runs(folder.runs).named_arms().values()


def arms_of_portal(folder):
    arms = listed(*sorted(folder.runs.iterdir()))["arms"]
    return [[folder.runs / name for name in arm["runs"]] for arm in arms]


def arms_by_asking(ask):
    def arms(folder):
        return [
            [ask(folder, condition, world) for condition, _ in seeds.values()]
            for world, seeds in folder.experiments.values()
        ]

    return arms


@pytest.mark.parametrize(
    "arms_of",
    [arms_by_asking(kept_by_run), arms_by_asking(done_in_sweep), arms_of_table, arms_of_portal],
    ids=["run --resume", "sweep", "table", "portal"],
)
def test_commands_that_take_all_experiments_have_the_same_arms(folder, arms_of):
    expected = [folder.counted(name) for name in folder.experiments]
    assert sorted(map(sorted, arms_of(folder))) == sorted(expected)


def drawn_by_plot(folder):
    return [run.path for run in own(folder.runs, "mine", folder.registry).runs.values()]


def drawn_by_name(folder):
    return [learned.run.path for learned in runs_by_name([f"it={folder.runs}"])["it"]]


def drawn_by_figs(folder):
    arms = ArmSet(Figs(folder.root / "figs.yaml"), folder.runs, {}, blind=False)
    return [learned.run.path for arm in arms.all for learned in arm.runs]


def drawn_for_sweep(folder):
    return [run.path for run in by_fingerprint(folder.runs).values()]


def pruned(runs):
    for launcher in runs.glob("*/launcher.json"):  # it names this process, which is alive
        launcher.unlink()
    assert choose_runs(runs, PruneRules(keep=0), datetime.now(UTC)) == sorted(runs.iterdir())
    return choose_runs(runs, PruneRules(keep=1), datetime.now(UTC))


def left_by_prune(folder):
    removed = pruned(folder.runs)
    assert removed == [folder.repeated]
    return [
        path for path in folder.runs.iterdir() if not RunDir(path).parent and path not in removed
    ]


@pytest.mark.parametrize(
    ("command", "experiments"),
    [
        (drawn_by_plot, ["plain", "only delayed"]),
        (drawn_by_figs, ["plain", "only delayed"]),
        (drawn_by_name, ["plain", "only delayed", "extended"]),
        (drawn_for_sweep, ["plain", "extended"]),
        (left_by_prune, None),
    ],
)
def test_the_other_commands_take_whole_arms(folder, command, experiments):
    assert sorted(command(folder)) == sorted(folder.counted(*experiments or folder.experiments))


def test_a_baseline_with_only_delayed_runs_is_not_shown_as_comparable(folder):
    figs = Figs(folder.root / "figs.yaml")
    with pytest.warns(ComparisonWarning, match="differ in `world.latency`"):
        ArmSet(figs, folder.runs, {}, blind=False).of("curve", figs.figures["curve"])
    assert "world.latency" in flame.open_runs(drawn_by_plot(folder)).table().frame.columns


def test_a_run_serves_those_who_ask_for_no_more_telemetry(folder, tmp_path):
    condition, full = folder.experiments["plain"][1][1]
    full = shutil.copytree(full, tmp_path / full.name)

    def resumed(level):
        world = flame.World(level=level)
        return flame.run(condition, world, run_set="mine", runs=tmp_path, resume=True).path

    assert resumed("summary") == full
    brief = flame.run(condition, flame.World(level="summary"), run_set="mine", runs=tmp_path).path
    assert (resumed("summary"), resumed("full")) == (brief, full)
    assert run_fp(condition) in by_fingerprint(tmp_path)
    assert pruned(tmp_path) == []


def test_prune_keeps_the_run_that_stands_in_for_a_damaged_one(folder, tmp_path):
    older, newer = (
        shutil.copytree(path, tmp_path / path.name)
        for path in (folder.repeated, folder.counted("plain")[0])
    )
    for file in filter(lambda file: file.is_file(), (newer / "telemetry").rglob("*")):
        file.write_bytes(b"damaged")
    with pytest.warns(UserWarning, match="left out"):
        assert flame.open_runs(tmp_path).paths == [older]
    assert pruned(tmp_path) == []
