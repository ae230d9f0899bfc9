"""Inputs that no fingerprint has: each site's data, and what a function reads during the run."""

from dataclasses import replace
from pathlib import Path

import pytest

import flame as library
from flame.telemetry.caveats import read_caveats
from flame.telemetry.checksums import forget_checksums
from flame.telemetry.origin import origin_of
from flame.telemetry.rundir import RunDir

pytestmark = pytest.mark.slow

READERS = """
from pathlib import Path
import flame, task, torch

def factor(name):
    with open("calls", "a") as calls:
        print(name, file=calls)
    return 2 if Path(name).exists() else 1

class Weighed(task.Mine):
    def loss(self, outputs, labels):
        return factor("loss") * torch.nn.functional.cross_entropy(outputs, labels)

class Ours(flame.Algorithm):
    def fit(self, client):
        scale = factor("fit")
        for x, y in client.batches():
            client.step(scale * client.loss(client.model(x), y))

    def combine(self, server, replies):
        for name, change in server.mean_change(replies).items():
            server.weights[name] += factor("combine") * change

class Lazy(task.Mine):
    def test(self): return Rows()

class Rows(torch.utils.data.Dataset):
    def __len__(self): return 40
    def __getitem__(self, row): return torch.full([4], row / 40), row % 2

class Many(flame.Task):
    def model(self): return task.net(4)
    def test(self): return task.rows(1000)
    def client_size(self, client): return 64
    def client_train(self, client): return task.rows(client * factor(f"site{client}"))
"""
SMALL = {"clients_per_round": 2, "clients": 2, "task": "readers:Weighed", "eval": {"every": 0}}
OURS = {"method": {"type": "readers:Ours", "steps": 1}}


@pytest.fixture(autouse=True)
def readers(project, monkeypatch):
    monkeypatch.setenv("FLAME_CORES", "1")
    Path("readers.py").write_text(READERS)


def go_on(rounds, **changes):
    condition = library.Condition(**SMALL | OURS | changes, stop={"rounds": rounds})
    return library.run(condition, resume=True).path


@pytest.mark.parametrize("reader", ["fit", "combine", "loss"])
def test_a_run_that_goes_on_with_another_file_warns_and_keeps_that(reader, flame):
    first = go_on(2)
    Path(reader).touch()
    assert go_on(2) == first
    assert "has changed: computed again" in " ".join(flame("replay", str(first)).output.split())
    with pytest.warns(UserWarning, match="its beginning now gives another result"):
        go_on(3)
    Path(reader).unlink()
    with pytest.warns(UserWarning, match="its beginning now gives another result"):
        assert len(read_caveats(go_on(4))) == 1


def test_the_check_takes_the_place_of_the_trial():
    def fits(rounds):
        Path("calls").write_text("")
        [run] = library.experiment(OURS, seeds=[1], stop={"rounds": rounds}, **SMALL).paths
        assert read_caveats(run) == []
        return Path("calls").read_text().count("fit")

    fits(2)
    checked, new = 3, 2
    assert [fits(3), fits(3)] == [checked + new, 0]


def test_pruning_keeps_runs_whose_code_gave_other_results(flame):
    condition = library.Condition(**SMALL | OURS, stop={"rounds": 1})
    runs = [library.run(condition).path for _ in range(2)]
    Path("fit").touch()
    runs.append(library.run(condition).path)
    for run in runs:
        (run / "launcher.json").unlink()  # this process would keep them alive
    flame("runs", "prune", "--keep", "1", "--yes")
    assert sorted(Path("runs").iterdir()) == runs[1:]


def test_a_bounded_number_of_sites_is_compared(caplog):
    many = {"task": "readers:Many", "clients": 40, "method": "fedavg"}
    first = go_on(1, **many)
    Path("site35").touch()
    assert go_on(1, **many) == first
    assert caplog.messages[-1].endswith("perhaps changed: `client_train(32 to 39)`")
    Path("site31").touch()
    with pytest.warns(UserWarning, match="other data in `client_train`"):
        as_of_0_9 = go_on(1, **many)
    forget_checksums(as_of_0_9)
    replace(origin_of(RunDir(as_of_0_9)), sites={}).write(as_of_0_9)
    assert go_on(1, **many) == as_of_0_9
    assert "perhaps changed: `client_train`, " in caplog.messages[-1]


def test_a_kept_run_names_the_dataset_of_which_only_some_rows_were_compared(caplog):
    assert go_on(1, task="readers:Lazy") == go_on(1, task="readers:Lazy")
    assert caplog.messages[-1].endswith("perhaps changed: `test (all but 32 rows)`")


def test_pruning_keeps_a_run_that_has_stored_more_than_its_repeats(flame):
    condition = library.Condition(baseline="fedavg", stop={"rounds": 1})
    worlds = {}, {}, {"journal": False}, {"checkpoint": 0}, {"blobs": "none"}
    runs = [library.run(condition, library.World(**world)).path for world in worlds]
    for run in runs:
        (run / "launcher.json").unlink()
    flame("runs", "prune", "--keep", "1", "--yes")
    assert sorted(Path("runs").iterdir()) == runs[1:]
