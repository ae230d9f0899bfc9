"""Random parameters for each example, as a condition and as the rows of its plain loop."""

from dataclasses import replace
from random import Random

import flame
from flame.examples.algorithms.handwriting import Digits
from flame.examples.tiers.encryption import Ckks, SecureAggregation
from flame.examples.tiers.hierarchy import Hierarchy
from flame.examples.tiers.peers import DirectLinks, Gossip, Ring
from flame.examples.tiers.split_learning import SplitLearning
from tests.tiers import cost_loops

PHASES = {"computing": (1, 5), "sending": (0.5, 2), "receiving": (0.2, 1), "waiting": (0.05, 0.3)}


def _edges(rng, fleet, *, cloud_waits):
    own = {
        "edge_rounds": rng.randint(2, 3),
        "cloud_mbit": [rng.uniform(0.3, 5) for _ in range(rng.randint(2, 3))],
        "cloud_latency_s": rng.uniform(0, 0.3),
        "cloud_waits": cloud_waits,
    }
    method = Hierarchy(steps=1, edges=len(own["cloud_mbit"]), **own)
    return {"method": method}, cost_loops.edges(fleet, 3 if cloud_waits else 7, **own)


def _ckks(rng, fleet, *, is_buffered):
    clients = len(fleet.job_s)
    own = {"slots": rng.choice([2048, 4096]), "ciphertext_bytes": rng.randint(80_000, 400_000)}
    own |= {"crypt_s": rng.uniform(0, 0.03), "add_s": rng.uniform(0, 0.02)}
    own["down_share"] = 0.6
    goal = rng.randint(2, 3) if is_buffered else clients
    settings = {"baseline": "fedbuff" if is_buffered else "fedavg", "buffer_size": goal}
    settings |= {"concurrency": clients, "system_model": Ckks(watts=fleet.watts, **own)}
    return settings, cost_loops.ckks(fleet, 6 if is_buffered else 3, goal=goal, **own)


def _secure(rng, fleet, *, has_equal_links=False, dropped=0):
    if has_equal_links:
        fleet.up_mbit = fleet.up_mbit[:1]
    own = {"agree_s": rng.uniform(0, 4e-3), "mask_s": rng.uniform(0, 3e-6)}
    clients = len(fleet.job_s)
    settings = {"baseline": "fedavg", "buffer_size": clients - dropped, "concurrency": clients}
    settings |= {"stragglers": "drop", "system_model": SecureAggregation(watts=fleet.watts, **own)}
    return settings, cost_loops.secure_aggregation(fleet, 3, goal=clients - dropped, **own)


def _split(rng, fleet):
    own = {"batch_size": rng.randint(5, 30), "exchanges": rng.randint(2, 4)}
    own["server_s"], share = rng.choice([0, rng.uniform(0, 0.05)]), rng.uniform(0.1, 1)
    front = replace(fleet, job_s=[share * each for each in fleet.job_s])
    return {"method": SplitLearning(front_work=share, **own)}, cost_loops.split(front, 2, **own)


def _peers(rng, fleet, *, method, loop, models):
    fleet.up_mbit = fleet.up_mbit[:1]
    links = DirectLinks(watts=fleet.watts, mbit=fleet.up_mbit[0], latency_s=fleet.latency_s)
    settings = {"method": method(steps=1), "system_model": links, "network": {}, "buffer_size": 1}
    return settings, loop(fleet, models)


EXAMPLES = {
    "edges": (_edges, {"cloud_waits": True}),
    "asynchronous edges": (_edges, {"cloud_waits": False}),
    "ckks": (_ckks, {"is_buffered": False}),
    "buffered ckks": (_ckks, {"is_buffered": True}),
    "secure": (_secure, {"has_equal_links": True}),
    "secure on unequal links": (_secure, {}),
    "secure with a dropout": (_secure, {"dropped": 1}),
    "split": (_split, {}),
    "ring": (_peers, {"method": Ring, "loop": cost_loops.ring, "models": 5}),
    "gossip": (_peers, {"method": Gossip, "loop": cost_loops.gossip, "models": 20}),
}


def _uneven_fleet(rng):
    """Speeds, rates and watts span several decades."""

    def spread(low, high):
        return round(low * (high / low) ** rng.random(), 6)

    return cost_loops.Fleet(
        job_s=[spread(0.002, 20) for _ in range(rng.randint(3, 13))],
        latency_s=spread(0.001, 1),
        down_mbit=spread(0.05, 500),
        up_mbit=[spread(0.02, 200) for _ in range(3)],
        watts={phase: spread(0.01, 30) for phase in PHASES},
    )


def drawn(name, seed, *, is_uneven=False, **changes):
    """Return a condition of an example, and the rows that its curve should have."""
    rng = Random(f"{name} {seed}")
    fleet = cost_loops.Fleet(
        job_s=[round(rng.uniform(0.02, 1), 6) for _ in range(rng.randint(4, 7))],
        latency_s=round(rng.uniform(0.005, 0.05), 6),
        down_mbit=rng.uniform(2, 20),
        up_mbit=[rng.uniform(0.2, 3) for _ in range(3)],
        watts={phase: rng.uniform(*limits) for phase, limits in PHASES.items()},
    )
    fleet = _uneven_fleet(rng) if is_uneven else fleet
    make, options = EXAMPLES[name]
    if is_uneven and "dropped" in options:
        options = {"dropped": rng.randint(1, len(fleet.job_s) - 2)}
    own, rows = make(rng, fleet, **options)
    links = {"down_mbit": fleet.down_mbit, "up_mbit": fleet.up_mbit}
    settings = {
        "task": Digits(),
        "method": {"steps": 1},
        "clients": len(fleet.job_s),
        "buffer_size": len(fleet.job_s),
        "delays": {"values": fleet.job_s},
        "network": {"seconds": fleet.latency_s, **links},
        "system_model": {"watts": fleet.watts},
        "stop": {"rounds": len(rows)},
    }
    return flame.Condition(**settings | own | changes), rows


def digits(**settings):
    usual = {"task": Digits(), "clients": 6, "stop": {"rounds": 3}}
    return flame.Condition(**usual | {"delays": {"values": [0.01, 0.05, 0.02, 0.2]}} | settings)
