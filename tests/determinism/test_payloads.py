"""Compact payloads give the same run as full vectors, bit for bit."""

import re
from pathlib import Path
from typing import Any

import pytest
from pydantic import ValidationError

from flame.config import Condition, World
from flame.config.condition import Wan
from flame.runtime.replay import replay
from flame.telemetry.reader import Telemetry

from .digests import condition, sequence, simulate

SHAPES: dict[str, dict[str, Any]] = {
    "single": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 5,
        "commit": ["agg_goal"],
        "perturb": "single",
    },
    "mean_of": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 5,
        "perturb": {"type": "mean_of", "probes": 5},
        "commit": [{"type": "pool_size", "n": 4}],
        "rate": {"type": "grad_aware", "base": "fedbuff"},
        "server_opt": {"type": "trust_ratio", "rho": 0.05, "schedule": "inverse", "over": 5},
    },
    "best_of": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 4,
        "perturb": {"type": "best_of", "probes": 4, "coin": True},
        "commit": [{"type": "variance", "threshold": 0.01}, {"type": "cap", "max": 3}],
        "server_opt": {"type": "clip", "norm": 0.5, "before": {"type": "sgd", "lr": 0.2}},
        "population": {"joins": {"t5": 2.0}, "leaves": {"t2": 3.0}},
    },
    "guided": {
        "loop": "sync",
        "buffer_size": 3,
        "concurrency": 3,
        "staleness": "exact",
        "perturb": {"type": "guided", "candidates": 5},
        "commit": [{"type": "variance", "threshold": 0.02}, {"type": "cap", "max": 3}],
        "server_opt": {"type": "sgd", "lr": 0.2, "rounds": 50},
    },
    "away": {
        "loop": "async",
        "buffer_size": 2,
        "concurrency": 4,
        "commit": ["agg_goal"],
        "perturb": {"type": "mean_of", "probes": 3},
        "availability": {"trace": "syn_50", "time_scale": 300, "abandon_s": 600},
        "awareness": "notified",
    },
    "split": {
        "loop": "async",
        "buffer_size": 3,
        "concurrency": 5,
        "commit": ["agg_goal"],
        "perturb": {"type": "split", "shares": 2, "of": {"type": "guided", "candidates": 3}},
        "server_opt": {"type": "trust_ratio", "rho": 0.05, "schedule": "inverse"},
    },
    "cap": {
        "loop": "sync",
        "buffer_size": 3,
        "concurrency": 4,
        "perturb": {"type": "best_of", "probes": 4, "coin": True},
        "commit": ["agg_goal"],
        "server_opt": {"type": "trust_ratio", "rho": 0.5, "cap": 0.2},
    },
}
"""Bins wrap after three; clients lag by several versions, join late and give up slots."""


TOY = {"type": "toy", "features": 150, "samples": 24}
"""p = 453: weights that are longer than a log of some commits."""

WAN = {"seconds": 0.25, "down_mbit": 0.1, "up_mbit": 0.05}
"""A vector takes 0.3 s down and 0.6 s up, a scalar no time but the 0.25 s."""


def shape(name: str, up: str = "dense", **payload: str) -> Condition:
    plain = {"population": {}} | SHAPES[name]
    method = {"type": "forward_gradient", "perturb": plain.pop("perturb"), "up": up}
    return condition(
        "async", **plain, method=method, payload=payload, task=TOY, stop={"cycles": 30}
    )


def run(folder: Path, of: Condition, world: World | None = None) -> tuple[Any, ...]:
    """Return the verdict, the last instant, the released rows and the models of a run."""
    outcome = simulate(folder, of, world)
    return outcome.verdict, outcome.now, *sequence(folder)


def kinds(folder: Path) -> dict[tuple[str, str], int]:
    """Return the bytes by direction and kind of payload."""
    found: dict[tuple[str, str], int] = {}
    for record in Telemetry(folder / "telemetry").frame("comm").iter_rows(named=True):
        key = record["direction"], record["payload"]
        found[key] = found.get(key, 0) + record["message_bytes"]
    return found


@pytest.mark.slow
@pytest.mark.parametrize(
    ("down", "name"),
    [
        ("always_full", "guided"),
        ("once_per_version", "away"),
        *(("replay", name) for name in SHAPES),
    ],
)
def test_a_compact_payload_gives_the_same_run_as_full_vectors(
    name: str, down: str, tmp_path: Path
) -> None:
    plain = run(tmp_path / "plain", shape(name, down="always_full"))
    other = run(tmp_path / "other", shape(name, up="seeds", down=down))
    assert len(set(plain[3])) > 5, "models that don't move prove nothing"
    assert other == plain
    vectors, sent = kinds(tmp_path / "plain"), kinds(tmp_path / "other")
    assert sent["up", "update"] < vectors["up", "update"] / 5
    assert ("down", "replay") in sent or down != "replay"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["mean_of", "guided"])
@pytest.mark.parametrize(
    "payload", [{"down": "replay", "up": "seeds"}, {"wire_dtype": "bf16"}], ids=["replay", "bf16"]
)
def test_the_run_can_be_replayed_and_survives_encoding(
    name: str, payload: dict[str, str], tmp_path: Path
) -> None:
    of = shape(name, **payload)
    assert run(tmp_path / "wire", of, World(wire="roundtrip")) == run(tmp_path / "memory", of)
    nodes = replay(tmp_path / "wire")
    assert len(nodes) == 7
    assert [node for node in nodes if node.difference or node.skipped or not node.steps] == []


SEEDS = {"type": "forward_gradient", "up": "seeds"}
REPLAY = {"payload": {"down": "replay"}, "method": SEEDS}
MOMENTUM = {"type": "momentum", "lr": 1}
REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"method": SEEDS, "task": "surrogate"}, "use `task: toy`"),
    (
        {"method": SEEDS | {"perturb": {"type": "best_of", "probes": 257}}},
        "has 257 to choose from; use at most 256",
    ),
    (
        {"method": SEEDS | {"perturb": {"type": "guided", "candidates": 300}}},
        "has 300 to choose from; use at most 256",
    ),
    ({"payload": {"down": "replay"}}, "use it, or `payload.down: once_per_version`"),
    (
        REPLAY | {"payload": {"down": "replay", "wire_dtype": "bf16"}},
        "`payload.wire_dtype: bf16` rounds them; use `f32`",
    ),
    (REPLAY | {"server_opt": MOMENTUM}, "`server_opt: momentum` has a state"),
    (
        REPLAY | {"server_opt": {"type": "clip", "norm": 1, "before": MOMENTUM}},
        "`server_opt: clip` has a state",
    ),
]


@pytest.mark.parametrize(("changes", "why"), REFUSED, ids=[why[:40] for _, why in REFUSED])
def test_a_method_whose_updates_cannot_be_rebuilt_is_refused(
    changes: dict[str, Any], why: str
) -> None:
    with pytest.raises(ValidationError, match=re.escape(why)):
        Condition.model_validate({"stop": {"cycles": 1}} | changes)


@pytest.mark.slow
def test_payload_sizes_change_the_dues_on_a_modelled_network(tmp_path: Path) -> None:
    """Another size gives another run, which can still be replayed."""
    of, plain = (
        shape("away", **how).model_copy(update={"network": Wan(**WAN)})
        for how in ({"down": "replay", "up": "seeds"}, {})
    )
    other = run(tmp_path / "wire", of, World(wire="roundtrip"))
    assert other == run(tmp_path / "memory", of)
    assert ("down", "replay") in kinds(tmp_path / "wire")
    assert [
        node
        for node in replay(tmp_path / "wire")
        if node.difference or node.skipped or not node.steps
    ] == []
    assert other[2] != run(tmp_path / "plain", plain)[2], "the legs weigh nothing"
