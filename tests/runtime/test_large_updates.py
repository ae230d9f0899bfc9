"""Large vectors have the bits of plain NumPy and torch, and are not hashed twice."""

import pickle
from hashlib import blake2b

import numpy as np
import pytest
import torch

import flame
from flame import vectors
from flame.core.computations import Work
from flame.core.tensor import Tensor
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.replay import replay
from flame.tensors.result_digests import ResultTensor, as_results
from tests.runtime.wide import models, wide


@pytest.mark.parametrize(("size", "count"), [(32_769, 2), (300_007, 5)])
def test_sums_by_blocks_equal_whole_ones(size, count):
    draws = np.random.default_rng(size)
    uploads, rates = [*draws.normal(size=(count, size)).astype("f4")], draws.random(count).tolist()
    exact, half = [each.astype("f8") for each in uploads], count // 2
    mean = sum(rate * each for rate, each in zip(rates, exact, strict=True)) / count
    gap = sum(exact[:half]) / half - sum(exact[half:]) / (count - half)
    assert vectors.weighted_mean(uploads, rates).tobytes() == mean.astype("f4").tobytes()
    assert vectors.half_variance(uploads) == (gap * gap).sum() / (2 * size)
    uploads[0][-1] = np.inf
    assert [*map(vectors.finite, uploads[:2])] == [False, True]


def test_an_array_of_the_user_is_copied():
    own = np.ones(300_000, "f4")
    sent = vectors.tensor(own)
    own[0] = 2
    assert vectors.vector(sent)[0] == 1


@pytest.mark.parametrize("protocol", [4, 5])
def test_equality_does_not_depend_on_the_hash(protocol):
    model = vectors.tensor(np.ones(300_000, "f4"))
    [result] = as_results({"delta": model}).values()
    again = pickle.loads(pickle.dumps(result, protocol))
    assert again.digest == result.digest != model.digest
    assert len({model, result, again, vectors.tensor(np.ones(300_001, "f4"))}) == 2


@pytest.mark.slow
def test_a_run_that_encodes_its_messages_replays(tmp_path):
    """The server's state goes out with the digest of a result, and is decoded without it."""
    condition = flame.Condition(
        task="tests.runtime.wide:Wide",
        baseline="fedkseed",
        method={"steps": 1},
        clients=2,
        eval={"initial": True},
        stop={"rounds": 1},
    )
    run = flame.run(condition, flame.World(wire="roundtrip"), runs=tmp_path)
    assert {node.difference for node in replay(run.path)} == {None}


@pytest.mark.slow
def test_each_tensor_is_hashed_once_and_models_as_in_the_releases(tmp_path, monkeypatch):
    hashed = {Tensor: [], ResultTensor: []}

    def noting(x, head, how):
        hashed[type(x)].append(digest := how(x, head))
        return digest

    for kind in hashed:
        monkeypatch.setattr(kind, "_hash", lambda x, head, how=kind._hash: noting(x, head, how))
    run = flame.run(wide(), runs=tmp_path)
    assert len(hashed[Tensor]) == 1 + 6
    assert len(hashed[ResultTensor]) == len(set(hashed[ResultTensor])) == 2 * 6
    theta = torch.nn.utils.parameters_to_vector(run.model().parameters()).detach().numpy()
    whole = f"float32[{theta.size}]".encode() + theta.tobytes()
    assert models(run)[-1] == blake2b(whole, digest_size=16).hexdigest()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "options"),
    [("SGD", {"momentum": 0.9, "weight_decay": 0.01}), ("Adam", {"amsgrad": True}), ("AdamW", {})],
)
def test_steps_of_optimizers_equal_those_of_plain_torch(name, options):
    method = {"type": "local_sgd", "steps": 3, "lr": 0.01, "optimizer": {"type": name, **options}}
    learner = open_learner(wide(method, kernels="plain"))  # fused steps have other last bits
    init = dict(learner.facts.init)
    module = learner.task.module(init)
    optimizer = getattr(torch.optim, name)(module.parameters(), lr=0.01, **options)
    for _ in range(3):
        theta = torch.nn.utils.parameters_to_vector(module.parameters()).detach().numpy()
        _, gradient = learner.task.objective(learner.task.rows("t0")).gradient(theta)
        parts = learner.task.parameters.split(torch.from_numpy(gradient))
        for each, part in zip(module.parameters(), parts, strict=True):
            each.grad = part
        optimizer.step()
    x = torch.nn.utils.parameters_to_vector(module.parameters()).detach().numpy()
    sent = learner.run(Work("t0", 0, 0, 0, init)).sent["delta"]
    assert np.array_equal(vectors.vector(sent), vectors.vector(init["theta"]) - x)
