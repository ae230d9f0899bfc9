"""What the server sends to clients: weights, the direction u, and server memory."""

from typing import Any

import numpy as np
import pytest

from flame.core.device_profile import Profile
from flame.core.effects import Compute, Send
from flame.core.events import ComputeDone, Received
from flame.core.messages import Assign, Payload, Update
from flame.core.time import SECOND
from flame.methods.forward_gradient.replay_payload import KEPT
from flame.methods.uploads import Uploads
from flame.real.transport.session import Dispatches
from flame.roles.client import ClientRole
from flame.runtime.compute.learner_setup import open_learner
from flame.telemetry.records import Dispatch
from flame.vectors import vector
from tests.stage import Stage, StepEffects, condition, numbers

GUIDED: dict[str, Any] = {"type": "forward_gradient", "perturb": "guided"}
SEEDS: dict[str, Any] = {"type": "forward_gradient", "up": "seeds"}


def one_client(**changes: Any) -> Stage:
    """Return a stage with K = C = 1 and two bins, which commits in each second cycle."""
    plain = {
        "clients": 1,
        "buffer_size": 1,
        "concurrency": 1,
        "commit": [{"type": "cap", "max": 2}],
    }
    return Stage(
        condition(**(plain | {"task": {"type": "surrogate", "parameters": 2, "bins": 2}} | changes))
    )


def rounds(stage: Stage, count: int) -> list[StepEffects]:
    """Return the dispatches of a run in which update i is (i, 0)."""
    return [
        stage.start(),
        *(stage.answer(number, float(number), 0.0) for number in range(1, count)),
    ]


def test_the_record_says_which_kind_was_sent() -> None:
    stage = one_client(payload={"down": "once_per_version"})
    recorded = [step.records(Dispatch)[0].payload for step in rounds(stage, 3)]
    assert recorded == ["full", "none", "full"]


@pytest.mark.slow
@pytest.mark.parametrize("down", ["always_full", "once_per_version", "replay"])
def test_one_step_may_send_more_versions_than_a_rule_reaches_back_to(down: str) -> None:
    """The first update is late, and 39 others wait for it.

    So one step makes 40 commits, and sends their assignments afterwards.
    """
    delays = {"values": [1 + number / 100 for number in range(40)]}
    of = condition(
        clients=40,
        buffer_size=1,
        concurrency=40,
        delays=delays,
        task="toy",
        method=SEEDS,
        payload={"down": down},
    )
    stage = Stage(of, init=np.linspace(-1, 1, 2000).tolist())
    dispatches = Dispatches(SECOND, stage.machine.model.downloads.weights)
    for node in of.nodes:
        dispatches.present(node, "a", 0)
    for node, assign in stage.start().assigns.items():
        assert dispatches.send(node, assign, 0) == [assign]
    for number in [*range(2, 41), 1]:
        node, assign = stage.sent[number]
        scalars = Payload("update", {"scalars": numbers(1e-6)})
        step = stage.step(
            Received(node, Update(number, assign.version, 0, 0, assign.due, scalars, 8, 1.0, 2.0)),
            at=3,
        )
        assert dispatches.close(node, number, 0)
    assert len({assign.version for assign in step.assigns.values()}) == 40 > KEPT
    for node, assign in step.assigns.items():
        assert dispatches.send(node, assign, 3) == [assign]
    kinds = {assign.payload.kind for assign in step.assigns.values()}
    assert kinds == ({"full", "replay"} if down == "replay" else {"full"})


def test_u_goes_with_weights_for_odd_bins_from_version_1_on() -> None:
    """With the bins 0 0 1 1 0 0, u is the unweighted sum of the last committed bin's uploads."""
    steps = rounds(one_client(method=GUIDED), 6)
    assert [sorted(step.assigns["t0"].payload.tensors) for step in steps] == [
        ["theta"],
        ["theta"],
        ["theta", "u"],
        ["theta", "u"],
        ["theta"],
        ["theta"],
    ]
    assert vector(steps[2].assigns["t0"].payload.tensors["u"]).tolist() == [3.0, 0.0]


def test_u_comes_from_the_previous_bin() -> None:
    steps = rounds(one_client(method=GUIDED), 8)
    assert vector(steps[6].assigns["t0"].payload.tensors["u"]).tolist() == [11.0, 0.0]


def test_u_waits_for_a_payload_of_weights() -> None:
    steps = rounds(one_client(method=GUIDED, payload={"down": "once_per_version"}), 4)
    assert [sorted(step.assigns["t0"].payload.tensors) for step in steps] == [
        ["theta"],
        [],
        ["theta", "u"],
        [],
    ]


def test_server_memory_of_a_method_is_sent_with_theta() -> None:
    """SCAFFOLD's c is the sum of all changes, divided by N = 2."""
    stage = Stage(condition(task="toy", method="scaffold", clients=2, buffer_size=1, concurrency=2))
    assert list(stage.start().assigns["t0"].payload.tensors) == ["theta"]
    for number, change, c in ((1, (2.0, 4.0), [1.0, 2.0]), (3, (2.0, 0.0), [2.0, 2.0])):
        answer = stage.update(number)
        answer.msg.payload.tensors["change"] = numbers(*change)  # type: ignore[union-attr]
        assert vector(stage.step(answer).assigns["t0"].payload.tensors["c"]).tolist() == c


def test_an_assignment_names_the_last_accepted_answer_of_its_client() -> None:
    stage = Stage(condition(clients=2, buffer_size=1, concurrency=2, staleness="same_bin"))
    assert {assign.taken for assign in stage.start().assigns.values()} == {0}
    assert stage.answer(1).assigns["t0"].taken == 1
    assert stage.answer(3).assigns["t0"].taken == 3
    assert stage.answer(2).assigns["t1"].taken == 0  # refused


def test_an_assignment_has_its_progress_and_the_time_of_sending() -> None:
    stage = one_client()
    stage.start()
    assign = stage.answer(1, at=1.75).assigns["t0"]  # late by the wall
    assert (assign.id, assign.version, assign.bin, assign.iteration) == (2, 0, 0, 1)
    assert (assign.stamp, assign.due, assign.sent_now) == (
        1_000_000_000,
        2_000_000_000,
        1_750_000_000,
    )


def test_a_commit_does_not_modify_sent_tensors() -> None:
    stage = one_client()
    first = stage.start().assigns["t0"].payload.tensors["theta"]
    stage.answer(1, 5.0, 5.0)
    stage.answer(2, 5.0, 5.0)
    assert vector(first).tolist() == [0.0, 0.0]
    assert stage.theta == (-5.0, -5.0)


class TestLegs:
    """The due includes the time for download and upload, which depends on their bytes."""

    WAN = {"seconds": 0.1, "down_mbit": 0.000128, "up_mbit": 0.000256}
    """A vector of two float64 takes 1 s down and 0.5 s up."""

    @pytest.mark.parametrize(
        ("down", "legs"), [("always_full", [1.7, 1.7]), ("once_per_version", [1.7, 0.7])]
    )
    def test_by_hand(self, down: str, legs: list[float]) -> None:
        steps = rounds(
            one_client(
                network=self.WAN, payload={"down": down}, commit=[{"type": "cap", "max": 5}]
            ),
            2,
        )
        assigns = [step.assigns["t0"] for step in steps]
        assert [assign.due - assign.stamp for assign in assigns] == [
            round((1 + leg) * SECOND) for leg in legs
        ]
        delays = [record.delay_ns for step in steps for record in step.records(Dispatch)]
        assert delays == [assign.due - assign.stamp for assign in assigns]

    def test_u_is_sent_too(self) -> None:
        """The direction for guided perturbations adds 32 bytes in version 1 and odd bins."""
        steps = rounds(one_client(network=self.WAN, method=GUIDED), 3)
        assigns = [step.assigns["t0"] for step in steps]
        assert [assign.due - assign.stamp for assign in assigns] == [
            round(legs * SECOND) for legs in (2.7, 2.7, 3.7)
        ]

    @pytest.mark.parametrize(
        "changes",
        [
            {},
            {"payload": {"wire_dtype": "bf16"}},
            {"method": "scaffold"},
            *(
                {"method": SEEDS | {"perturb": perturb}}
                for perturb in (
                    "single",
                    "guided",
                    {"type": "mean_of", "probes": 3},
                    {"type": "best_of", "probes": 3},
                    {"type": "split", "shares": 2, "of": {"type": "mean_of", "probes": 3}},
                )
            ),
        ],
        ids=str,
    )
    def test_the_modelled_bytes_are_those_of_the_upload(self, changes: dict[str, Any]) -> None:
        """The due is computed from the bytes that the client then sends."""
        of = condition(task="toy", network=self.WAN, **changes)
        learner = open_learner(of)
        layout = learner.facts.layout
        client = ClientRole(of, Profile("t0", SECOND), layout=layout)
        assign = Assign(1, 0, 0, 0, 0, 0, 2 * SECOND, 0, Payload("full", dict(learner.facts.init)))
        (asked,) = [
            effect
            for effect in client.step(0, Received("aggregator", assign))
            if isinstance(effect, Compute)
        ]
        done = client.step(2 * SECOND, ComputeDone(1, learner.run(asked.request)))
        (sent,) = [effect.msg for effect in done if isinstance(effect, Send)]
        assert isinstance(sent, Update)
        assert (
            sent.payload.nbytes == Uploads(of.method, layout, of.payload.wire_dtype).max_bytes() > 0
        )
