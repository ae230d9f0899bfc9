"""Compressed uploads: what is sent, what a client keeps for later, and where it can't be used."""

from dataclasses import replace
from typing import Any, ClassVar

import numpy as np
import pytest

from flame.config import Condition
from flame.core.computations import Work
from flame.errors import ConfigError
from flame.methods import LocalSgd, Scaffold
from flame.methods.compression import Int8, TopK
from flame.methods.uploads import Uploads
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import Layout, ordered_sum, tensor, vector
from tests.methods.conditions import UNRELIABLE
from tests.methods.parabolas import condition, federation

LAYOUT = Layout(("w", "b", "none"), ((2, 2), (1,), (0,)), "float32")
DELTA = np.array([1.27, -0.5, 0.004, 0.0, 3e-6], np.float32)


def uploads(up: Any, wire: Any = "f32") -> Uploads:
    return Uploads(Scaffold(), LAYOUT, wire, None, up)


def test_quantized_uploads_have_a_byte_for_each_entry_and_a_scale_for_each_tensor() -> None:
    """The tiny bias has its own scale, so it isn't rounded to zero."""
    of, sent = uploads(Int8()), {"delta": DELTA, "change": DELTA}
    packed = of.pack(sent)
    assert vector(packed["delta"]).tolist() == [127, -50, 0, 0, 127]
    assert (packed["change"], packed["delta"].nbytes, packed["scales"].nbytes) == (
        tensor(DELTA),
        5,
        12,
    )
    assert of.max_bytes() == sum(each.nbytes for each in packed.values())
    assert of.fault(packed, 0) is None
    found = of.unpack(packed)
    assert found.keys() == sent.keys()
    np.testing.assert_allclose(found["delta"], [1.27, -0.5, 0.0, 0.0, 3e-6], rtol=1e-6)


@pytest.mark.parametrize("wire", ["f32", "bf16"])
def test_the_largest_entries_are_sent_with_their_indices(wire: Any) -> None:
    of = uploads(TopK(share=0.4), wire)
    packed = of.pack({"delta": DELTA, "change": DELTA})
    assert vector(packed["places"]).tolist() == [0, 1]
    assert of.max_bytes() == sum(each.nbytes for each in packed.values())
    assert of.fault(packed, 0) is None
    np.testing.assert_allclose(of.unpack(packed)["delta"], [1.27, -0.5, 0, 0, 0], rtol=4e-3)


def test_of_equal_entries_the_first_are_sent() -> None:
    sent = TopK(share=0.6).encode(np.array([1.0, -2.0, 1.0, 1.0, 1.0]), LAYOUT)
    assert sent["places"].tolist() == [0, 1, 2]


@pytest.mark.parametrize("places", [[1, 0], [2, 2], [-1, 3], [3, 5]])
def test_invalid_indices_are_a_fault(places: list[int]) -> None:
    of = uploads(TopK(share=0.4))
    packed = of.pack({"delta": DELTA, "change": DELTA})
    packed["places"] = tensor(np.array(places, np.int32))
    assert "has `places`" in str(of.fault(packed, 0))


@pytest.mark.parametrize("up", [Int8(), TopK(share=0.2)])
@pytest.mark.parametrize("bad", [np.nan, np.inf, -np.inf])
def test_values_that_are_not_finite_are_kept(up: Any, bad: float) -> None:
    """They must end the run as DIVERGED."""
    of, delta = uploads(up), np.array([1, 2, bad, 3, 4], np.float32)
    found = of.unpack(of.pack({"delta": delta, "change": delta}))["delta"]
    assert not np.isfinite(found).all()


class Steady(LocalSgd):
    """Each client always sends the same vector, and the server adds up what it gets."""

    trains: ClassVar[bool] = False

    def work(self, task, given):
        trained = self.train(task, given)
        return self.answer(
            task, given, replace(trained, sent={"delta": steady(given.client, len(given.theta))})
        )

    def merge(self, uploads, memory, server):
        got = memory.get("got", 0.0) + ordered_sum([each.delta for each in uploads])
        return got * 0.0, {"got": got}

    def beside(self, memory, at):
        return {}


def steady(client: str, size: int) -> Any:
    return np.sin(np.arange(size) + int(client[1:])) * 10.0 ** -(np.arange(size) % 7)


@pytest.mark.slow
@pytest.mark.parametrize("up", ["int8", {"type": "top_k", "share": 0.1}])
def test_what_was_not_sent_is_sent_later(up: Any) -> None:
    """What the server got and what the clients keep add up to their accepted answers.

    That holds although updates are refused, late, given up or lost.
    """
    gaps, kept = [], []

    def look(version: int, state: Any) -> None:
        roster, clients = server.roster, state().clients
        if server.cycle.accepted or not version:
            return
        got, total = server.model.memory["got"], 0.0
        for node, member in roster.members.items():
            memory = clients[node]._memory.get(member.taken, {})
            unsent = vector(memory["unsent"]) if memory else 0.0
            total = total + member.count * steady(node, 63) - unsent
            kept.append(np.abs(unsent).max())
        gaps.append(np.abs(got - total).max())

    of = condition({"type": f"{__name__}:Steady"}, 60, task="toy", payload={"up": up}, **UNRELIABLE)
    server, simulation = federation(of, keep=look)
    simulation.run()
    assert min(server.rejects, len(gaps) - 20) > 0
    assert max(kept) > 1e-3
    assert max(gaps) < 1e-12


def test_the_memory_of_a_method_does_not_contain_the_unsent_part() -> None:
    """DiLoCo takes everything in its memory for the state of its optimizer."""
    learner = open_learner(
        condition({"type": "diloco", "steps": 2}, task="toy", payload={"up": "int8"})
    )
    kept: Any = {}
    for version in range(2):
        worked: Any = learner.run(Work("t0", version, 0, 1, dict(learner.facts.init), kept))
        kept = worked.kept
    assert vector(kept["steps"]).tolist() == [4]
    assert "unsent" in kept


@pytest.mark.slow
@pytest.mark.parametrize("up", ["int8", {"type": "top_k", "share": 0.1}])
@pytest.mark.parametrize("method", ["local_sgd", "fedprox"])
def test_the_model_learns_as_well_as_with_full_uploads(method: str, up: Any) -> None:
    found = []
    for each in ("full", up):
        server, simulation = federation(
            condition(
                method,
                60,
                task="toy",
                clients=5,
                buffer_size=5,
                concurrency=5,
                payload={"up": each},
            )
        )
        simulation.run()
        weights = server.model.weights
        found.append(simulation._executor._learner.task.evaluate(weights).loss)
    assert found[1] == pytest.approx(found[0], rel=0.02)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        (
            {"method": {"type": "forward_gradient", "up": "seeds"}},
            "`method: forward_gradient` doesn't send",
        ),
        (
            {"method": "feddyn"},
            "`method: feddyn` doesn't send a complete `delta` that may be rounded",
        ),
        ({"method": "fedasync"}, "`method: fedasync` doesn't send"),
        ({"method": "fedbn"}, "`method: fedbn` doesn't send"),
        ({"method": {"type": "fedrep", "head": "fc.*"}}, "`method: fedrep` doesn't send"),
        ({"task": "surrogate"}, "`task: surrogate` answers with whole vectors"),
    ],
)
def test_methods_without_a_dense_upload_are_refused(changes: Any, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        Condition(**({"stop": {"cycles": 1}, "payload": {"up": "int8"}} | changes))
