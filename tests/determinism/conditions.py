"""Random conditions of the surrogate task, for the study in `tests.determinism.study`.

They are small and quick to run, and reach every rule of docs/architecture.md:

- Delays tie often.
- Thresholds are near the surrogate's variance V: about 2 for four uploads at p = 4, falling as 1/n
  and as the model learns.
- Targets are within the range of its accuracy, from 0.68 at the start to 1 at the optimum.
- Some runs can't succeed: too many clients leave for good, or a limit on releases without a close
  is hit. Both worlds must find that out at the same stamp.
"""

import random
from typing import Any

from flame.config.condition import Condition

LIMITS = {"heartbeat_s": 2.0, "grace_s": 7.0, "compute_s": 60.0, "resend_s": 3.0}
"""Short timeouts, so that faults are found while a run lasts.

They can't change a decision.
"""


def random_condition(seed: int) -> Condition:
    """Return the condition with this number."""
    rng = random.Random(f"condition {seed}")
    clients = rng.randint(4, 11)
    goal = rng.randint(1, min(5, clients))
    concurrency = goal + rng.choice([0, 1, 2, 4])
    sync, gated = rng.random() < 0.5, rng.random() < 0.5
    plain = {
        "baseline": "random",
        "seed": seed,
        "task": {
            "type": "surrogate",
            "parameters": rng.choice([2, 4]),
            "bins": rng.choice([2, 3, 5]),
        },
        "clients": clients,
        "buffer_size": goal,
        "concurrency": concurrency,
        "delays": {"values": [rng.choice([0.2, 0.5, 0.5, 1.0, 2.5]) for _ in range(clients)]},
        "population": _population(rng, clients, goal),
        "loop": "sync" if sync else "async",
        "select": _select(rng),
        "staleness": rng.choice(["exact", "same_bin", "accept"]),
        "commit": _gate(rng) if gated else ["agg_goal"],
        "payload": {"down": rng.choice(["always_full", "once_per_version", "once_per_version"])},
        "method": {"type": "forward_gradient", "perturb": rng.choice(["single", "guided"])},
        "server_opt": {
            "type": "sgd",
            "lr": rng.choice([0.05, 0.2]),
            "rounds": rng.choice([None, 3000]),
        },
        "eval": _evaluation(
            rng.choice([0, 1, 1, 2]), rng.choice([0.0, 0.7, 2.5]), blocks=rng.random() < 0.5
        ),
        "stop": _stop(rng, goal),
        **_availability(seed),
        "network": _wan(seed),
        "limits": LIMITS
        | ({"max_rejects": goal + rng.randint(0, 2)} if rng.random() < 0.04 else {}),
    }
    plain |= _family(seed)
    return Condition.model_validate(plain | _sizes(seed, plain) | _changes(seed))


def _evaluation(every: int, seconds: float, *, blocks: bool) -> dict[str, Any]:
    return (
        {"every": 0}
        if every == 0
        else {"rows": 8, "every": every, "seconds": seconds, "blocks": blocks and seconds > 0}
    )


def _availability(seed: int) -> dict[str, Any]:
    """Let clients come and go every few seconds in half of the conditions."""
    rng = random.Random(f"availability {seed}")
    if rng.random() < 0.5:
        return {}
    scale = rng.choice([150.0, 300.0, 600.0])
    abandon = None if rng.random() < 0.3 else scale * rng.choice([0.6, 1.5, 3.0])
    trace = rng.choice(["syn_10", "syn_20", "syn_50"])
    return {
        "availability": {"trace": trace, "time_scale": scale, "abandon_s": abandon},
        "awareness": rng.choice(["none", "oracular", "notified"]),
    }


def _family(seed: int) -> dict[str, Any]:
    """Use policies for asynchronous loops in a third of the conditions, under either loop."""
    rng = random.Random(f"family {seed}")
    if rng.random() < 0.67:
        return {}
    plateau = {"type": "plateau", "patience": rng.choice([1, 2]), "eps": rng.choice([0.15, 0.5])}
    pool = {"type": "pool_size", "n": rng.randint(2, 12)}
    cap = {"type": "cap", "max": rng.choice([3, 6])}
    gate = {"type": "variance", "threshold": rng.choice([0.2, 0.6])}
    return {
        "commit": rng.choice(
            [
                [gate, plateau, cap],
                [pool, cap],
                [pool],
                [{"type": "n_eff", "n": 6}, cap],
                [plateau, cap],
                ["agg_goal"],
            ]
        ),
        "rate": rng.choice(
            ["fedbuff", "felix", "grad_aware", {"type": "grad_aware", "base": "fedbuff"}]
        ),
        "staleness_unit": rng.choice(["version", "cycle", "stamp"]),
        "method": {"type": "forward_gradient", "perturb": rng.choice(["single", "guided"])},
        "server_opt": rng.choice(
            [
                {"type": "sgd", "lr": 0.2},
                {"type": "momentum", "lr": 0.05},
                {"type": "trust_ratio", "rho": 0.05},
            ]
        ),
    }


def _sizes(seed: int, plain: dict[str, Any]) -> dict[str, Any]:
    """Change K and C every few cycles in half of the conditions, also within bins.

    K rarely grows beyond the clients that stay, because the run would starve. C is often a
    multiple of K, so that it falls below the number of clients in flight.
    """
    rng = random.Random(f"sizes {seed}")
    if rng.random() < 0.5:
        return {}
    goal, clients = plain["buffer_size"], plain["clients"]
    staying = clients - len(plain["population"]["leaves"])
    most = (
        clients
        if rng.random() < 0.1
        else max(goal, min(staying, plain["limits"].get("max_rejects", clients)))
    )
    high = rng.randint(goal, min(most, plain["limits"].get("max_rejects", most)))
    concurrency = max(plain["concurrency"], rng.choice([1, 2, 3]) * goal)
    bounded = rng.random() < 0.3 and max(high, concurrency) <= clients
    tracking = {
        "type": "var_tracking",
        "target": rng.choice([1, 2, 2, 3]),
        "step": rng.choice([1, 1, 2, 3]),
        "window": rng.choice([1, 1, 2, 3]),
        "goal_min": rng.randint(1, goal),
        "goal_max": high,
        "concurrency_min": rng.choice([None, None, concurrency]),
        "concurrency_max": rng.randint(max(high, concurrency), clients) if bounded else None,
    }
    long_bins = [
        {"type": "variance", "threshold": rng.choice([0.2, 0.6, 2.0])},
        {"type": "cap", "max": rng.choice([3, 8])},
    ]
    kept = plain["commit"] if rng.random() < 0.3 else long_bins
    return {"sizes": tracking, "concurrency": concurrency, "commit": kept}


def _changes(seed: int) -> dict[str, Any]:
    """Change policies in some cycle in a quarter of the conditions, also within a bin."""
    rng = random.Random(f"changes {seed}")
    if rng.random() < 0.75:
        return {}
    later: list[dict[str, Any]] = [
        {"server_opt": {"type": "momentum", "lr": 0.05}},
        {"server_opt.lr": 0.4, "rate": "felix"} if not _family(seed) else {"rate": "felix"},
        {"commit": ["agg_goal"]},
        {"commit": [{"type": "pool_size", "n": 5}, {"type": "cap", "max": 3}]},
        {"select": rng.choice(["fedbuff", "async_oort", "random"])},
        {"staleness": rng.choice(["exact", "same_bin", "accept"])},
    ]
    cycles = sorted(rng.sample(range(1, 9), rng.randint(1, 2)))
    return {"changes": [{"cycle": cycle, "set": rng.choice(later)} for cycle in cycles]}


def _wan(seed: int) -> dict[str, Any]:
    """Let messages take a few tenths of a second in half of the conditions."""
    rng = random.Random(f"wan {seed}")
    if rng.random() < 0.5:
        return {}
    return {
        "seconds": rng.choice([0.0, 0.1, 0.5]),
        "down_mbit": rng.choice([None, 0.0005]),
        "up_mbit": rng.choice([None, 0.0005]),
    }


def _population(rng: random.Random, clients: int, goal: int) -> dict[str, Any]:
    """Let up to two clients join late, and up to two leave. K rarely becomes unreachable."""
    nodes = [f"t{number:0{len(str(clients - 1))}}" for number in range(clients)]
    late = rng.sample(nodes, rng.randint(0, min(2, clients - goal)))
    spare = max(0, clients - goal)
    leavers = rng.sample(nodes, spare + 1 if rng.random() < 0.1 else rng.randint(0, min(2, spare)))
    return {
        "joins": {node: rng.randint(1, 12) / 2 for node in late},
        "leaves": {
            node: rng.randint(14, 30) / 2 if node in late else rng.randint(1, 20) / 2
            for node in leavers
        },
    }


def _select(rng: random.Random) -> Any:
    """Give Oort's pacer windows that are short enough to close twice in a run."""
    oort = [{"type": name, "pacer_step": 3, "pacer_delta": 20} for name in ("oort", "async_oort")]
    return rng.choice(["all", "random", {"type": "random", "every": "round"}, "fedbuff", *oort])


def _gate(rng: random.Random) -> list[dict[str, Any]]:
    return [
        {"type": "variance", "threshold": rng.choice([0.2, 0.6, 2.0])},
        {"type": "cap", "max": rng.choice([2, 4])},
    ]


def _stop(rng: random.Random, goal: int) -> dict[str, Any]:
    """Return one stop rule or two. Each run ends within about thirty cycles."""
    rules: dict[str, Any] = rng.choice(
        [
            {"cycles": rng.randint(5, 25)},
            {"rounds": rng.randint(3, 10)},
            {"accepts": goal * rng.randint(5, 20) + rng.randint(0, 2)},
        ]
    )
    if rng.random() < 0.4:
        rules["runtime_s"] = rng.randint(4, 30) / 2
    if rng.random() < 0.3:
        rules["target"] = {"at_least": rng.choice([0.75, 0.8]), "window": rng.choice([1, 2, 3])}
    if rng.random() < 0.3:
        rules["stall"] = {
            "window_s": rng.choice([0.5, 1, 3]),
            "on": rng.choice(["score", "loss", "either"]),
        }
        rules["stall"] |= {"min_delta": 0.05} if rules["stall"]["on"] != "loss" else {}
    return rules
