"""The shelf: from any version that a client has, what it is sent leads to the current weights."""

from typing import Any

import numpy as np
import pytest

from flame.config.condition import Condition
from flame.core.messages import Payload
from flame.core.tensor import Tensor
from flame.methods.forward_gradient import replay_payload
from flame.methods.forward_gradient.perturb import (
    BestOf,
    Guided,
    MeanOf,
    Perturb,
    Single,
    Split,
    rebuilt,
)
from flame.methods.forward_gradient.replay_payload import (
    DRAWN,
    KEPT,
    Commit,
    LoggedUpload,
    pack_commits,
    read,
)
from flame.methods.method import Key
from flame.policies.payload import MergedUpload
from flame.policies.server_opt import StepView
from flame.roles.cycle import Cycle
from flame.roles.global_model import Downloads
from flame.vectors import Layout, ordered_sum, tensor, to_bfloat16, vector, weighted_mean

LAYOUT = Layout(("a", "b", "c"), ((300,), (15,), (5,)))
"""Of two shares one has two tensors, the other one."""
INIT = tensor(np.linspace(-1, 1, LAYOUT.size).astype(np.float32))


def upload_shape(perturb: Perturb, seed: int) -> tuple[int, int]:
    """Return how many scalars, and how many numbers of a choice, an upload with this seed has."""
    if not isinstance(perturb, Split):
        return perturb.upload_shape(LAYOUT)
    share = perturb.share(seed, LAYOUT)
    return perturb.of.upload_shape(Layout(LAYOUT.names[share], LAYOUT.shapes[share]))


class Server:
    """Commits two uploads at a time, and puts them on its shelf.

    holds: the weights of each version, as they are sent.
    """

    def __init__(self, perturb: Any = "single", **changes: Any) -> None:
        plain = {
            "stop": {"cycles": 1},
            "server_opt": {"type": "trust_ratio", "rho": 0.1, "schedule": "inverse"},
        }
        method = {"type": "forward_gradient", "perturb": perturb, "up": "seeds"}
        self.condition = Condition.model_validate(
            plain | {"method": method, "payload": {"down": "replay"}} | changes
        )
        self.cycle, self.theta, self.ids = Cycle(3), INIT, 0
        self.shelf = Downloads(self.condition, {"theta": INIT}, LAYOUT)
        self.holds = {0: self.shelf.full().tensors}

    def commit(self) -> None:
        at, method = self.cycle.progress, self.condition.method
        pool = [self.upload("t0", 0.5), self.upload("t1", 1.0)]
        deltas = [method.delta(each.sent, each.seed, LAYOUT, np.zeros(0)) for each in pool]
        mean = weighted_mean(deltas, [each.rate for each in pool])
        theta, _ = self.condition.server_opt.step(
            vector(self.theta),
            mean,
            StepView(at, len(pool), method.effective_probes(LAYOUT.size)),
            None,
        )
        self.theta = tensor(theta)
        self.cycle.commit()
        beside = method.beside({"u": ordered_sum(deltas).astype(np.float32)}, self.cycle.progress)
        self.shelf.put(
            at, pool, {"theta": self.theta} | {name: tensor(each) for name, each in beside.items()}
        )
        self.holds[self.shelf.version] = self.shelf.full().tensors

    def upload(self, node: str, rate: float) -> MergedUpload:
        """Return the answer to the next assignment.

        Its scalars increase, and it chooses candidate 1 for the first tensor, 2 for the next, and
        so on.
        """
        at, method = self.cycle.progress, self.condition.method
        self.ids += 1
        seed = method.seed(Key(self.condition.seed, node, at.model_version, at.bin, 0, self.ids))
        count, numbers = upload_shape(method.perturb, seed)  # type: ignore[union-attr]
        sent = {"scalars": (np.arange(count) + 0.5 + at.model_version).astype(np.float32)}
        return MergedUpload(
            seed,
            rate,
            sent | ({"choice": np.arange(1, numbers + 1, dtype=np.uint8)} if numbers else {}),
        )

    def sent(self, held: int) -> Payload:
        return self.shelf.payload(held)

    def kinds(self) -> list[str]:
        """Return the kind of payload for each version that a client can have."""
        return [self.sent(held).kind for held in range(self.shelf.version)]

    def after(self, held: int) -> dict[str, Tensor]:
        """Return the weights of a client that had version `held`, after it applied its payload."""
        payload, at = self.sent(held), self.cycle.progress
        if payload.kind == "full":
            return payload.tensors
        terms = self.condition.terms(LAYOUT)
        return self.condition.payload.down.follow(
            self.holds[held], payload, (at.model_version, at.bin), terms
        )


MEANS = {"type": "mean_of", "probes": 3}


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"perturb": {"type": "guided", "candidates": 4}},
        {
            "perturb": {"type": "split", "shares": 2},
            "server_opt": {"type": "trust_ratio", "rho": 0.5, "cap": 0.1},
        },
        {"perturb": {"type": "split", "shares": 2, "of": MEANS}},
        {"perturb": {"type": "split", "shares": 2, "of": {"type": "guided", "candidates": 3}}},
        {"server_opt": {"type": "sgd", "lr": 0.1, "rounds": 4}},
    ],
    ids=str,
)
def test_every_version_leads_to_the_current_weights(
    changes: dict[str, Any],
) -> None:
    server = Server(**changes)
    kinds = set()
    for version in range(1, 8):
        server.commit()
        kinds |= {*server.kinds()}
        for held in range(version):
            assert server.after(held) == server.holds[version]
            assert server.sent(held).kind == "full" or server.sent(held).base == held
        assert server.sent(version).kind == "none"
    assert "replay" in kinds


def test_weights_are_kept_as_they_are_sent() -> None:
    server = Server(payload={"wire_dtype": "bf16"})
    assert server.shelf.full().tensors == {"theta": to_bfloat16(INIT)}
    server.commit()
    assert server.shelf.full().tensors == {"theta": to_bfloat16(server.theta)}


def test_the_log_has_a_limited_length() -> None:
    server = Server()
    for _ in range(KEPT + 3):
        server.commit()
    assert [held for held in range(KEPT + 3) if server.shelf.notes(held) is not None] == [
        *range(3, KEPT + 3)
    ]


def test_earlier_weights_are_kept_until_the_step_ends() -> None:
    """So payloads don't depend on where a step ends."""
    one, each = Server(), Server()
    for _ in range(KEPT + 3):
        one.commit()
        each.commit()
        each.shelf.drop_old_weights()
    assert one.kinds() == each.kinds()
    assert one.shelf.weights(0).tensors == one.holds[0]
    assert each.shelf.weights(KEPT + 3) == each.shelf.full()
    with pytest.raises(KeyError):
        each.shelf.weights(KEPT + 2)


@pytest.mark.parametrize(
    ("perturb", "each"),
    [({"type": "mean_of", "probes": 10}, 3200), ({"type": "best_of", "probes": 10}, 320)],
)
def test_the_log_is_limited_by_the_time_to_apply_it(
    perturb: dict[str, Any], each: int, monkeypatch: Any
) -> None:
    """Each commit has two uploads. By its size alone, a log of six commits would be sent too."""
    monkeypatch.setattr(replay_payload, "DRAWN", 5 * 2 * each)
    server = Server(perturb)
    for _ in range(8):
        server.commit()
    assert server.kinds() == ["full"] * 3 + ["replay"] * 5


def test_a_log_that_takes_longer_than_the_grace_is_not_sent() -> None:
    """At p = 450 340, ten uploads of ten probes take 45 million random numbers, or 1.5 s.

    Two such commits are too many.
    """
    large = Layout(("w",), ((450_340,),))
    assert (
        10 * MeanOf(probes=10).random_count(large)
        <= DRAWN
        < 2 * 10 * MeanOf(probes=10).random_count(large)
    )
    assert [rule.random_count(large) for rule in (Single(), BestOf(), Guided())] == [
        450_340,
        450_340,
        4_503_400,
    ]
    assert Split(shares=2, of=MeanOf(probes=3)).random_count(LAYOUT) == 3 * 315


def test_clients_in_one_process_apply_a_log_once(monkeypatch: Any) -> None:
    server = Server()
    for _ in range(20):
        server.commit()
    replayed = server.kinds().count("replay")
    taken: list[int] = []
    monkeypatch.setattr(replay_payload, "_STEPS", replay_payload._StepCache())
    monkeypatch.setattr(
        replay_payload,
        "rebuilt",
        lambda rule, seed, *rest: taken.append(seed) or rebuilt(rule, seed, *rest),
    )
    for _ in range(5):
        server.after(20 - replayed)
    assert len(taken) == 2 * replayed


def test_a_different_result_is_detected() -> None:
    server = Server()
    server.commit()
    server.holds[0] = {"theta": tensor(vector(INIT) + np.float32(1))}
    with pytest.raises(
        ValueError,
        match=r"replaying 1 commits gave weights .* use `payload.down: once_per_version`",
    ):
        server.after(0)


@pytest.mark.parametrize("scalars", [(2, 2, 2), (2, 1, 3)], ids=str)
@pytest.mark.parametrize(
    "choices", [[()] * 3, [(3,)] * 3, [(0, 255)] * 3, [(1, 2, 3), (), (4,)]], ids=str
)
def test_a_log_survives_a_round_trip(
    choices: list[tuple[int, ...]], scalars: tuple[int, ...]
) -> None:
    def logged(number: int, seed: int, rate: float) -> LoggedUpload:
        return LoggedUpload(
            seed,
            rate,
            tensor(np.linspace(-rate, rate, scalars[number]).astype(np.float32)),
            choices[number],
        )

    commits = [
        Commit((1, 2, 3, 4, 5), (logged(0, 2**64 - 1, 1.0), logged(1, 0, 1 / 3))),
        Commit((1, 3, 0, 5, 6), (logged(2, 2**63, 0.1),)),
    ]
    theta = Tensor("float32", (1,), b"1234")
    assert read(pack_commits(commits, theta)) == (commits, theta.digest)
