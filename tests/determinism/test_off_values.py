"""Switching a feature off explicitly gives the same journal as leaving it out, byte for byte.

A new optional feature needs a row here.
"""

from pathlib import Path
from typing import Any, NamedTuple

import pytest

import flame
from flame.config import Condition
from tests.determinism.digests import writing_every_step

PLAIN: dict[str, Any] = {
    "clients": 10,
    "buffer_size": 3,
    "concurrency": 6,
    "loop": "async",
    "select": "async_oort",
    "commit": ["agg_goal"],
    "task": {"type": "toy", "features": 100},
    "delays": {"values": [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6]},
    "stop": {"cycles": 20},
}
PHONES = {"trace": "phone_2st", "time_scale": 6000}
SGD = {"type": "sgd", "lr": 0.01}
TRUST = {"type": "trust_ratio", "rho": 0.1}
SEEDS = {"type": "forward_gradient", "up": "seeds"}
ALIGNED = {"type": "grad_aware", "base": "felix"}
GATE = [{"type": "variance", "threshold": 0.05}, {"type": "cap", "max": 6}]


def best_of(**coin: bool) -> dict[str, Any]:
    return {"type": "forward_gradient", "perturb": {"type": "best_of", "probes": 5, **coin}}


class Feature(NamedTuple):
    """An optional feature.

    off: its explicit "off" setting.
    on: a setting that switches it on. Its journal must differ, or else `off` would prove nothing.
    within: settings that all these runs share.
    """

    off: dict[str, Any]
    on: dict[str, Any]
    within: dict[str, Any] = {}


FEATURES = {
    "availability": Feature({"availability": {"trace": "syn_0"}}, {"availability": PHONES}),
    "abandon": Feature(
        {"availability": PHONES | {"abandon_s": None}},
        {"availability": PHONES | {"abandon_s": 900}},
        {"availability": PHONES},
    ),
    "awareness": Feature(
        {"awareness": "oracular"}, {"awareness": "none"}, {"availability": PHONES}
    ),
    "down": Feature(
        {"payload": {"down": "always_full"}}, {"payload": {"down": "replay"}}, {"method": SEEDS}
    ),
    "up": Feature({"method": {"type": "forward_gradient", "up": "dense"}}, {"method": SEEDS}),
    "proximal term": Feature(
        {"method": {"type": "fedprox", "mu": 0}},
        {"method": {"type": "fedprox", "mu": 1}},
        {"method": "local_sgd"},
    ),
    "wire_dtype": Feature({"payload": {"wire_dtype": "f32"}}, {"payload": {"wire_dtype": "bf16"}}),
    "sizes": Feature(
        {"sizes": "static"},
        {"sizes": {"type": "var_tracking", "target": 1, "goal_min": 1, "goal_max": 5}},
        {"commit": GATE},
    ),
    "network": Feature(
        {"network": {"seconds": 0, "down_mbit": None, "up_mbit": None}},
        {"network": {"seconds": 0.05}},
    ),
    "charged evaluation": Feature(
        {"eval": {"seconds": 0, "blocks": False}}, {"eval": {"seconds": 0.2, "blocks": True}}
    ),
    "population": Feature(
        {"population": {"joins": {}, "leaves": {}}}, {"population": {"joins": {"t3": 0.4}}}
    ),
    "changes": Feature({"changes": []}, {"changes": [{"cycle": 3, "set": {"server_opt.lr": 0.9}}]}),
    "stall": Feature(
        {"stop": {"cycles": 20, "stall": None}},
        {"stop": {"cycles": 20, "stall": {"window_s": 0.1, "min_delta": 0.9}}},
    ),
    "staleness": Feature({"staleness": "accept"}, {"staleness": "exact"}),
    "staleness unit": Feature(
        {"staleness_unit": "version"},
        {"staleness_unit": "cycle"},
        {"rate": "fedbuff", "commit": GATE},
    ),
    "cap of the step": Feature(
        {"server_opt": TRUST | {"cap": None}},
        {"server_opt": TRUST | {"cap": 0.01}},
        {"server_opt": TRUST},
    ),
    "schedule": Feature(
        {"server_opt": TRUST | {"schedule": "constant"}},
        {"server_opt": TRUST | {"schedule": "inverse"}},
        {"server_opt": TRUST},
    ),
    "decay": Feature(
        {"server_opt": SGD | {"rounds": None}},
        {"server_opt": SGD | {"rounds": 9}},
        {"server_opt": SGD},
    ),
    "coin": Feature(
        {"method": best_of(coin=False)}, {"method": best_of(coin=True)}, {"method": best_of()}
    ),
    "inverse variance": Feature(
        {"rate": ALIGNED | {"var_ref": None}},
        {"rate": ALIGNED | {"var_ref": 0.01}},
        {"rate": ALIGNED},
    ),
    "blacklist": Feature(
        {"select": {"type": "async_oort", "blacklist": None}},
        {"select": {"type": "async_oort", "blacklist": 2}},
        {"select": "async_oort"},
    ),
}


def journal(runs: Path, changes: dict[str, Any]) -> bytes:
    """Return the steps of a run. The header is left out because it contains the run's name."""
    with writing_every_step():
        done = flame.run(Condition.model_validate(PLAIN | changes), runs=runs)
    return (done.path / "journal" / "sim-1.jsonl").read_bytes().split(b"\n", 1)[1]


@pytest.fixture(scope="module")
def plain_journal(tmp_path_factory):
    return journal(tmp_path_factory.mktemp("plain"), {})


@pytest.mark.slow
@pytest.mark.warns("is FedAvg with `mu: 0`", name="proximal term")
@pytest.mark.parametrize("name", FEATURES)
def test_an_explicit_off_gives_the_same_journal_as_an_absent_key(name, plain_journal, tmp_path):
    feature = FEATURES[name]
    absent = journal(tmp_path, feature.within) if feature.within else plain_journal
    assert journal(tmp_path, feature.within | feature.off) == absent
    assert journal(tmp_path, feature.within | feature.on) != absent
