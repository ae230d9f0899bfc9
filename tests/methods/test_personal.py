"""Methods whose clients keep a part of the model for themselves."""

from inspect import isabstract
from typing import Any

import numpy as np
import pytest

from flame import methods
from flame.config import Condition
from flame.core.computations import Work, Worked
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import tensor, vector
from tests.methods.parabolas import condition, federation
from tests.refusals import assert_refused

LOCAL = [
    kind
    for kind in vars(methods).values()
    if isinstance(kind, type)
    and issubclass(kind, methods.LocalSgd)
    and not isabstract(kind)
    and kind is not methods.LocalOnly  # it leaves the server's model as it is
]
PRODUCT, NORMED = ({"task": f"tests.methods.networks:{name}"} for name in ("Product", "Normed"))


def first_answers(of: Condition) -> list[Worked]:
    learner = open_learner(of)
    works = [Work(node, 0, 0, 1, dict(learner.facts.init)) for node in of.nodes]
    answers = [learner.run(work) for work in works]
    assert all(isinstance(answer, Worked) for answer in answers)
    return answers  # type: ignore[return-value]


@pytest.mark.slow
def test_fedrep_trains_the_head_and_then_the_rest() -> None:
    method = {"type": "fedrep", "head_epochs": 1, "head_lr": 0.5, "lr": 0.1, "shares": "uniform"}
    of = condition(method, **PRODUCT)
    answers = first_answers(of)
    assert [vector(each.kept["personal"])[0] for each in answers] == [1.5, 2.5]
    sent = [1 - vector(each.sent["delta"])[0] for each in answers]
    assert sent == pytest.approx([1.075, 1.375], rel=0, abs=1e-12)
    server, simulation = federation(of)
    simulation.run()
    assert vector(server.model.weights["theta"]) == pytest.approx([1.225, 1], rel=0, abs=1e-12)


def test_clients_of_fedbn_that_differ_in_scale_send_the_same() -> None:
    method = {"batch_size": 32, "epochs": 3}
    one, other = (
        vector(each.sent["delta"])
        for each in first_answers(condition({"type": "fedbn"} | method, **NORMED))
    )
    assert len(one) == 4 * 3 + 3
    np.testing.assert_allclose(one, other, rtol=1e-4, atol=1e-6)


def test_ditto_keeps_a_second_model() -> None:
    """In the first round it equals FedProx. Later it continues from itself."""
    answers = first_answers(condition({"type": "ditto", "mu": 1.0, "epochs": 2}))
    kept = [vector(each.kept["v"])[0] for each in answers]
    assert kept == pytest.approx([0.18, 1.36], rel=0, abs=1e-12)
    learner = open_learner(condition({"type": "ditto", "mu": 0.0, "epochs": 2}))  # alone
    moved = {"theta": tensor(np.full(1, 9.0))}
    worked: Any = learner.run(Work("t0", 4, 0, 1, moved))  # met late, and starts at 0
    worked = learner.run(Work("t0", 5, 0, 2, moved, worked.kept))
    assert vector(worked.kept["v"]) == pytest.approx([1 - 0.9**4], rel=0, abs=1e-12)


def test_a_personal_head_continues_from_its_last_state() -> None:
    """At w = 1.5 and a = 1.225 there is one more step of 0.5 a (2 - a w), not one from w = 1."""
    method = {"type": "fedrep", "head_epochs": 1, "head_lr": 0.5}
    learner = open_learner(condition(method, **PRODUCT))
    kept, sent = {"personal": tensor(np.array([1.5]))}, {"theta": tensor(np.array([1.225, 1.0]))}
    worked: Any = learner.run(Work("t0", 1, 0, 2, sent, kept))
    assert vector(worked.kept["personal"]) == pytest.approx([1.59953125], rel=0, abs=1e-12)


@pytest.mark.parametrize("method", ["fedbn", "ditto"])
def test_personal_statistics_continue_from_their_last_state(method: str) -> None:
    """They move a tenth of the way to the same batch each time: to 0.1, then 0.19 of its means."""
    learner = open_learner(condition({"type": method, "batch_size": 32}, **NORMED))
    first: Any = learner.run(Work("t1", 0, 0, 1, dict(learner.facts.init)))
    second: Any = learner.run(Work("t1", 1, 0, 2, dict(learner.facts.init), first.kept))
    one, two = (vector(each.kept["buffers"])[:4] for each in (first, second))
    np.testing.assert_allclose(two, 1.9 * one, rtol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize(
    "server_opt", [{"type": "sgd", "lr": 1.0}, {"type": "adam", "lr": 0.1}, "nesterov"]
)
@pytest.mark.parametrize(
    ("method", "personal"),
    [
        ({"type": "fedbn"}, slice(0, 8)),
        ({"type": "fedrep"}, slice(8, None)),
        ({"type": "fedrep", "head": ["*.bias"]}, np.r_[4:8, 20:23]),
    ],
)
def test_a_client_that_is_selected_late_starts_from_the_first_model(
    method: dict[str, Any], personal: Any, server_opt: Any
) -> None:
    """After ten rounds, the server has changed only the shared part."""
    server, simulation = federation(condition(method, 10, server_opt=server_opt, **NORMED))
    first = dict(server.model.weights)
    simulation.run()
    before, after = vector(first["theta"]), vector(server.model.weights["theta"])
    assert after[personal].tobytes() == before[personal].tobytes()
    moved = np.delete(after - before, personal)
    assert (moved != 0).mean() > 0.9
    same = server.model.weights["buffers"] == first["buffers"]
    assert same == (method["type"] == "fedbn")


@pytest.mark.slow
def test_ditto_does_not_change_the_global_model_with_buffers() -> None:
    found = []
    for name in ("local_sgd", "ditto"):
        server, simulation = federation(condition({"type": name}, 3, **NORMED))
        simulation.run()
        found.append(server.model.weights)
    assert found[0] == found[1]


def test_buffers_are_averaged_without_the_server_optimizer() -> None:
    """Each client counts by its samples. Integer buffers are left out."""
    of = condition(
        {"type": "local_sgd", "batch_size": 32},
        server_opt={"type": "adam", "lr": 0.1},
        task={"type": NORMED["task"], "second": 8},
    )
    sent = [vector(each.sent["buffers"]) for each in first_answers(of)]
    server, simulation = federation(of)
    simulation.run()
    buffers = vector(server.model.weights["buffers"])
    assert len(buffers) == 8
    np.testing.assert_allclose(buffers, np.average(sent, axis=0, weights=[32, 8]), rtol=1e-6)


@pytest.mark.slow
@pytest.mark.parametrize("method", [methods.FedSgd(), *(kind(steps=2) for kind in LOCAL)])
def test_a_model_in_single_precision_stays_one(method: methods.Method) -> None:
    goal = 1 if method.pools_samples else 2
    server, simulation = federation(condition(method, 2, buffer_size=goal, **NORMED))
    first = server.model.weights["theta"]
    simulation.run()
    last = server.model.weights["theta"]
    assert (last.dtype, last != first) == ("float32", True)
    assert np.isfinite(vector(last)).all()


@pytest.mark.parametrize(
    ("head", "names"), [((), ["`head: bias`"]), ("fc.*", ["`fc.*`", "weight, bias"])]
)
def test_an_invalid_head_is_refused(head: Any, names: list[str]) -> None:
    """The toy model has one layer."""
    of = condition({"type": "fedrep", "head": head}, task="toy")
    assert_refused(lambda: open_learner(of), *names)
