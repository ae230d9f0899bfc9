"""Each changed input meets each reader of runs.

A reader gives the result of an empty folder or of the stored inputs, or it names the difference.
"""

import re
import shutil
import sys
import warnings
from contextlib import contextmanager
from pathlib import Path

import pytest
import typer.main
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.errors import ConfigError
from flame.launch.results.export_command import open_trained
from flame.store.rundir import RunDir
from tests.portal.asking import listed
from tests.user_code.conftest import edit, forget_modules

FILES = {
    "clinic.py": """
import argparse, json, os, signal
from pathlib import Path
import flame, torch

parser = argparse.ArgumentParser()
parser.add_argument("--scale", type=float, default=1.0)
args = parser.parse_args(Path("arguments").read_text().split())
CONFIG = json.loads(Path("config.json").read_text())

def drawn(file, *shape, offset=0):
    seed = 100 * int(Path(file).read_text()) + offset
    return torch.randn(*shape, generator=torch.Generator().manual_seed(seed))

class Sites(flame.Task):
    def model(self):
        body = torch.nn.Linear(3, 3, bias=False).requires_grad_(False)
        body.weight.copy_(drawn("frozen", 3, 3))
        return torch.nn.Sequential(body, torch.nn.Linear(3, 2))

    def client_train(self, client):
        return (x := drawn("train", 16, 3, offset=client)), (x[:, 0] > 0).long()

    def client_test(self, client):
        return (x := drawn(f"site{client}", 8, 3, offset=9 + client)), (x[:, 0] > 0).long()

class Ours(flame.FedAvg):
    def correct_gradient(self, gradient, x, given):
        if given.version == 1 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)
        return gradient * args.scale * CONFIG["factor"] / 1
""",
    "experiments.yaml": """
baselines:
  ours: {method: {type: "clinic:Ours", steps: 1}}
run_sets:
  paper: &paper
    {task: "clinic:Sites", clients: 2, clients_per_round: 2, stop: {rounds: 3}, baselines: [ours],
     seeds: [1]}
  tuned: {<<: *paper, tune: {grid: {method.lr: [0.1, 0.2]}}}
""",
    "figs.yaml": "arms: {ours: {run_set: paper}}\nfigures: {score: {family: learning, x: time}}",
    "arguments": "--scale 1",
    "config.json": '{"factor": 1}',
    **dict.fromkeys(["train", "site0", "site1", "frozen"], "1"),
}
CHANGES = {
    "setting": ("experiments.yaml", "steps: 1", "steps"),
    "code": ("clinic.py", "/ 1", "earlier code|method.source"),
    "argument": ("arguments", "1", "args.scale"),
    "config file": ("config.json", "1", "CONFIG.factor"),
    "training data": ("train", "1", "other data"),
    "a site's data": ("site1", "1", "other data in `client_test`"),
    "frozen weights": ("frozen", "1", "another model"),
}
"""The file, the text in which a 1 becomes a 2, and the words that name the difference."""
TRIED = {"run", "table", "figs", "portal", "runs prune", "resume", "repeat", "twin", "export model"}
UNTRIED = {
    "like `run` or `table`": {"sweep", "plot"},
    "compare results, so any other input shows": {"parity", "diff", "replay", "check"},
    "measure the times of real runs": {"replicate", "calibrate", "forecast"},
    "only copy or list records": {
        *(f"export {form}" for form in ("curve", "trace", "parquet", "csv", "tensorboard")),
        *("conditions", "status", "stop", "workers add", "workers remove"),
    },
    "take no runs": {
        *(f"hardware {verb}" for verb in ("price", "show", "measure", "fit")),
        *(f"data {verb}" for verb in ("prepare", "partition", "show", "export")),
        *("new", "probe", "worker"),
    },
}


def test_each_command_is_tried_here_or_has_a_reason():
    def names(command, *words):
        inner = getattr(command, "commands", {})
        found = {each for word in inner for each in names(inner[word], *words, word)}
        return found or {" ".join(words)}

    assert names(typer.main.get_command(app)) == TRIED.union(*UNTRIED.values())


@contextmanager
def inside(folder):
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        patch.syspath_prepend(folder)
        patch.setenv("FLAME_CORES", "1")
        try:
            yield patch
        finally:
            forget_modules(folder)


def command(*words):
    """Run it as a new process would, and return all that it says."""
    forget_modules(Path.cwd())
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        done = CliRunner().invoke(app, [*map(str, words)], catch_exceptions=False)
    return " ".join([*done.output.split(), *(str(each.message) for each in warned)])


def newest(folder):
    return max(Path(folder).glob("2*"))


def losses(run):
    return RunDir(run).telemetry.frame("agg_eval")["loss"].to_list()


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """A project with a finished, an interrupted and a real run, and a tuning."""
    with inside(folder := tmp_path_factory.mktemp("stored")) as patch:
        for file, text in FILES.items():
            Path(file).write_text(text)
        command("run", "paper", "--yes")
        command("run", "tuned", "--yes", "--runs", "tuned")
        condition = RunDir(newest("runs")).runnable
        flame.run(condition, flame.World(kind="real", wait=False, workers=1), runs="real")
        patch.setenv("FLAME_IGNORES", "INTERRUPT")
        patch.setenv("INTERRUPT", "1")
        assert "INTERRUPTED" in command("run", "paper", "--yes", "--runs", "cut")
    return folder


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("change", CHANGES)
def test_no_reader_takes_a_run_for_another(stored, tmp_path, change):
    file, text, words = CHANGES[change]
    is_named = re.compile(words).search
    is_in_the_run = change in ("setting", "code", "argument", "config file")
    with inside(shutil.copytree(stored, tmp_path / "moved")):
        old = newest("runs")
        edit(file, text, text.replace("1", "2"))
        for run_set in "paper", "tuned":
            command("run", run_set, "--yes", "--runs", f"empty-{run_set}")
        assert losses(newest("empty-paper")) != losses(old)

        parent = shutil.copytree(old, Path("forks", old.name))
        for folder, *arguments in (
            ("cut", "resume", newest("cut")),
            ("repeats", "repeat", old, "--runs", "repeats"),
            ("forks", "resume", parent, "--fork-at", 2, "--set", "stop.rounds=4"),
            ("real/twins", "twin", newest("real")),
        ):
            before = [*Path(folder).glob("*")]
            said = command(*arguments)
            if folder in ("forks", "real/twins") and not is_in_the_run:
                assert [*Path(folder).glob("*")] == before, said
            if is_in_the_run:
                assert losses(newest(folder))[: len(losses(old))] == losses(old), said
            else:
                assert is_named(said), said

        command("export", "model", old)
        assert Path("model.safetensors").read_bytes() == (old / "model.safetensors").read_bytes()
        if change == "frozen weights":
            with pytest.raises(ConfigError, match=words):
                open_trained(old)
        assert not is_in_the_run or is_named(command("figs", "figs.yaml"))

        shutil.copytree("runs", "drawn")
        command("figs", "figs.yaml", "--yes", "--runs", "drawn")
        command("run", "paper", "--yes", "--resume")
        assert losses(newest("runs")) == losses(newest("drawn")) == losses(newest("empty-paper"))
        command("run", "tuned", "--yes", "--resume", "--runs", "tuned")
        assert losses(newest("tuned")) == losses(newest("empty-tuned"))

        both = [old, newest("runs")]
        for run in both:
            (run / "launcher.json").unlink()  # this process would keep them alive
        assert is_named(command("table"))
        assert "clinic" not in sys.modules
        command("runs", "prune", "--keep", 1, "--yes")
        portal = listed(*(run.absolute() for run in both))
        then, now = (any(run.name in arm["runs"] for arm in portal["arms"]) for run in both)
        assert "clinic" not in sys.modules
        assert all(map(Path.exists, both))
        assert now
        assert then == (change in ("setting", "code"))
        assert portal["runs"][0]["has_earlier_code"] == (change == "code")
