"""A client's model, loaded in plain torch, has the score that its run has recorded."""

import pytest
import torch
from safetensors.torch import load_file
from torch.nn.functional import cross_entropy

import flame
from flame.launch.results.export_command import export_model
from tests.methods.algorithm.small import PARTS, Small, X, Y, condition
from tests.refusals import assert_refused


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class OwnTests(Small):
    """Any other weights change its score, which accuracy would hide."""

    norm: bool = True

    def client_test(self, client):
        return X[200 + client :: 4], Y[200 + client :: 4]

    def metrics(self, outputs, y):
        return {"likelihood": -cross_entropy(outputs, y).item()}


class FineTuned(flame.Algorithm):
    """Neither its state nor its reply has the model, and it replaces a frozen weight."""

    personal = True

    def fit(self, client):
        client.load({"0.bias": torch.full((16,), client.number / 4)})
        reply = super().fit(client)
        client.load({"3.weight": 2 * reply["3.weight"]})
        return reply


def assert_scores(run, file):
    last = dict(run.client_scores().select("trainer", "score").rows())
    assert len(last) > 1
    for name, score in last.items():
        export_model(run.path, file, name, force=True)
        model, (x, y) = OwnTests().model().eval(), OwnTests().client_test(int(name[1:]))
        model.load_state_dict(load_file(file))
        assert -cross_entropy(model(x), y).item() == pytest.approx(score, abs=1e-6)
    assert torch.equal(run.model(client=int(name[1:]))(x), model(x))


SLOW = [flame.World(pool=2), flame.World(kind="real", wait=False)]


@pytest.mark.slow_except("FineTuned-sim")
@pytest.mark.parametrize(
    ("method", "world"),
    [(method, "sim") for method in ("local_only", "ditto", "fedrep", "fedbn", FineTuned)]
    + [pytest.param(FineTuned, world, marks=pytest.mark.slow) for world in SLOW],
)
def test_an_exported_model_has_its_recorded_score(method, world, tmp_path):
    task = OwnTests(frozen=method is FineTuned)
    run = flame.run(condition(method, task=task, buffer_size=2), world)
    assert_scores(run, tmp_path / "own.safetensors")
    assert len([*run.path.glob("clients/*")]) <= len(PARTS)


@pytest.mark.slow
@pytest.mark.parametrize("blobs", ["all", "0"])
def test_an_extension_has_the_models_of_the_earlier_rounds(blobs, tmp_path):
    for rounds in (4, 5):
        longer = condition("fedbn", rounds, task=OwnTests(), buffer_size=1)
        run = flame.run(longer, flame.World(blobs=blobs), resume=True)
    assert_scores(run, tmp_path / "own.safetensors")


@pytest.mark.slow
def test_updates_after_the_last_round_do_not_count(tmp_path):
    timed = {"delays": {"values": [1.0]}, "stop": {"runtime_s": 13}}
    run = flame.run(condition(flame.methods.FedBn(batch_size=10), task=OwnTests(), **timed))
    assert (run.commits, run.accepts) == (1, 6)
    assert_scores(run, tmp_path / "own.safetensors")


@pytest.mark.slow
@pytest.mark.warns("room for the personal models of only 1 of the")
def test_a_missing_model_is_explained(tmp_path):
    room_for_one = flame.World(client_models_gb=0.00015)
    run = flame.run(condition("local_only", 1, task=OwnTests(), buffer_size=2), room_for_one)
    first, second = run.frame("trainer_round")["trainer"]
    idle = min({"t0", "t1", "t2"} - {first, second})
    with pytest.warns(UserWarning, match="the server's untrained model"):
        run.model()
    assert_refused(lambda: run.model(idle), "never trained")
    assert_refused(lambda: run.model(second), "client_models_gb")
    assert_refused(lambda: run.model(-1), "from 0 to 3")
    next(run.path.glob("clients/*")).write_bytes(b"")
    assert_refused(lambda: run.model(first), "was changed")
    (run.path / "clients.json").unlink()
    assert_refused(lambda: run.model(first), "earlier release")
    assert "--client" in export_model(run.path, tmp_path / "server.safetensors")
    assert_refused(lambda: flame.run(condition("fedavg", 1)).model(0), "personal = True")
