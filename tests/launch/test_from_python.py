"""flame in a script or a notebook: conditions, runs, their models, and pairs."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from safetensors.torch import load_file

import flame as package
from flame import Condition, LocalSgd
from tests.cli.fixtures import Flame
from tests.refusals import assert_refused
from tests.waiting import COMMAND_S

pytestmark = pytest.mark.slow

FIELDS: dict[str, Any] = {
    "task": "toy", "method": LocalSgd(lr=0.1, epochs=2), "clients": 6, "buffer_size": 3,
    "concurrency": 3, "delays": {"values": [0.03, 0.05]}, "stop": {"cycles": 6},
}  # fmt: skip


def test_a_condition_takes_its_fields_as_keywords() -> None:
    assert Condition(**FIELDS | {"method": LocalSgd}).method == LocalSgd()
    assert_refused(lambda: Condition(tsak="toy", **FIELDS), "`tsak`", "`task`")
    assert_refused(
        lambda: Condition(**FIELDS | {"buffer_size": 7}), "`buffer_size`", "`concurrency`"
    )


@pytest.mark.parametrize("world", [None, {"kind": "sim"}, 3])
def test_what_is_no_world_is_refused(world: Any) -> None:
    assert_refused(lambda: package.run(Condition(**FIELDS), world), "`world`", "`flame.World`")
    assert_refused(lambda: package.experiment("fedavg", world=world), "`world`", "`flame.World`")


@pytest.mark.parametrize("given", [None, "fedavg", FIELDS])
def test_what_is_no_condition_is_refused(given: Any) -> None:
    for call in package.run, package.pair, package.price:
        assert_refused(lambda call=call: call(given), "`condition`", "`flame.Condition`")
    assert_refused(lambda: package.forecast(given, "testbed.yaml"), "`flame.Condition`")


def test_a_run_does_not_change_the_callers_random_state(flame: Flame) -> None:
    """Each piece of work seeds the generators of the process."""
    np.random.seed(3)
    torch.manual_seed(3)
    expected = np.random.normal(size=3), torch.rand(3)
    np.random.seed(3)
    torch.manual_seed(3)
    drawn = np.random.normal()  # and keeps a second one
    package.run(Condition(**FIELDS)).model()
    assert [drawn, *np.random.normal(size=2)] == [*expected[0]]
    assert torch.equal(torch.rand(3), expected[1])


def test_a_run_gives_its_records_its_curve_and_its_model(flame: Flame, tmp_path: Path) -> None:
    run = package.run(Condition(**FIELDS))
    assert (run.verdict, run.cycles, run.path.parent) == ("COMPLETED", 6, Path("runs"))
    assert run.frame("agg_round")["cycle"].to_list() == [*range(6)]
    curve = run.curve()
    assert curve["loss"][-1] < curve["loss"][0]
    assert (
        flame("export", "model", str(run.path), "--out", "new/trained.safetensors").exit_code == 0
    )
    exported, model = load_file("new/trained.safetensors"), run.model().state_dict()
    assert {name: each.tolist() for name, each in exported.items()} == {
        name: each.tolist() for name, each in model.items()
    }

    still = FIELDS | {
        "start_from": "new/trained.safetensors",
        "server_opt": {"type": "sgd", "lr": 1e-30},
    }
    first = package.run(Condition(**still)).curve()
    assert first.select("score", "loss").row(0) == curve.select("score", "loss").row(-1), (
        "a step too small to change the weights"
    )
    for other in ({"task": {"type": "toy", "features": 21}}, {"start_from": "none.safetensors"}):
        assert_refused(lambda other=other: package.run(Condition(**still | other)), ".safetensors")


MODULE = """
import numpy as np
from torch import nn
import flame

X = np.random.default_rng(0).normal(size=(60, 3)).astype("float32")

class Signs(flame.Task):
    def model(self): return nn.Sequential(nn.Linear(3, 4), nn.Tanh(), nn.Linear(4, 2))
    def train(self): return X, (X[:, 0] > 0).astype(int)
    def test(self): return self.train()

class Slower(flame.LocalSgd):
    def corrected(self, gradient, x, given): return gradient / 2
"""
SCRIPT = """
import flame
from signs import Signs, Slower

condition = flame.Condition(
    task=Signs(), method=Slower(lr=0.5), clients=6, buffer_size=3, concurrency=3,
    delays={"values": [0.1, 0.15]}, stop={"cycles": 5},
)
pair = flame.pair(condition)
print(pair.explain())
print(pair.passed, pair.failed, pair.sim.cycles, pair.real.cycles)
"""


TOY = (Path(__file__).parents[2] / "examples" / "toy" / "pair.py").read_text()


@pytest.mark.real
@pytest.mark.parametrize(
    ("script", "said"), [(TOY, "both agree\n"), (SCRIPT, "True [] 5 5\n")], ids=["toy", "own task"]
)
def test_a_script_without_a_guard_runs_a_pair(script: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "signs.py").write_text(MODULE)
    (tmp_path / "script.py").write_text(script.replace("(condition)", "(condition, wait=False)"))
    done = subprocess.run(
        [sys.executable, "script.py"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert said in done.stdout, done.stdout + done.stderr
