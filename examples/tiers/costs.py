"""Prints what each example of this folder needs to reach an accuracy, and draws costs.png."""

from statistics import mean

from matplotlib.figure import Figure

import flame
from flame.examples.algorithms.handwriting import Digits
from flame.examples.tiers.encryption import Ckks, SecureAggregation
from flame.examples.tiers.hierarchy import Hierarchy
from flame.examples.tiers.peers import DirectLinks, Gossip, Ring
from flame.examples.tiers.split_learning import SplitLearning

TARGET, SEEDS, CLOUD_MBITS = 0.8, (1, 2, 3), (0.3, 3, 30)
EDGES, CLOUD_LATENCY_S = 3, 0.02
LOCAL = {"lr": 0.2, "steps": 5, "batch_size": 20}
LINK = {"seconds": 0.005, "down_mbit": 20, "up_mbit": 10}
WATTS = {"computing": 2, "sending": 1, "receiving": 0.5, "waiting": 0.1}
FEDAVG = {
    "task": Digits(),
    "method": flame.FedAvg(**LOCAL),
    "partition": {"type": "dirichlet", "alpha": 0.3},
    "clients": 12,
    "clients_per_round": 12,
    "delays": {"values": [0.01, 0.02, 0.03, 0.04]},  # of a step
    "network": LINK,
    "system_model": {"watts": WATTS},
    "stop": {"rounds": 1000, "target": {"at_least": TARGET, "window": 1}},
}


def measure(name, seeds, **changes):
    """Print the means of the costs to the target. Returns each seed's costs."""
    runs = [flame.run(flame.Condition(seed=seed, **FEDAVG | changes)) for seed in seeds]
    if any(run.verdict != "CONVERGED" for run in runs):
        raise RuntimeError(f"`{name}` hasn't reached {TARGET} with every seed")
    ends = [run.curve().row(-1, named=True) for run in runs]
    costs = {cost: [end[cost] for end in ends] for cost in ("time", "energy", "traffic")}
    time, joules, traffic = costs.values()
    spread = f"({min(time):.1f} to {max(time):.1f})"
    others = f"{mean(joules):4.0f} J{mean(traffic) / 1e6:7.1f} MB"
    print(f"{name:34}{mean(time):5.1f} s {spread:15}{others}")
    return costs


def reaching_the_cloud(mbit):
    """Without edges, the clients' messages share the three links to the cloud."""
    shared = {"server_down_mbit": EDGES * mbit, "server_up_mbit": EDGES * mbit}
    cloud = {"edges": EDGES, "cloud_mbit": [mbit], "cloud_latency_s": CLOUD_LATENCY_S, **LOCAL}
    return {
        "no edges": {"network": LINK | shared | {"seconds": LINK["seconds"] + CLOUD_LATENCY_S}},
        "1 edge round": {"method": Hierarchy(edge_rounds=1, **cloud)},
        "4 edge rounds": {"method": Hierarchy(edge_rounds=4, **cloud)},
        "4, cloud doesn't wait": {"method": Hierarchy(edge_rounds=4, cloud_waits=False, **cloud)},
    }


def draw_edges(axes, seeds, mbits):
    times = {}
    for mbit in mbits:
        for name, changes in reaching_the_cloud(mbit).items():
            costs = measure(f"{mbit} Mbit/s, {name}", seeds, **changes)
            times.setdefault(name, []).append(costs["time"])
    for name, each in times.items():
        (line,) = axes.plot(mbits, [*map(mean, each)], "o-", label=name)
        lows, highs = [*map(min, each)], [*map(max, each)]
        axes.fill_between(mbits, lows, highs, color=line.get_color(), alpha=0.15, linewidth=0)
    axes.set(xscale="log", xlabel="each link to the cloud (Mbit/s)", ylim=0)
    axes.set(title="When edges pay", ylabel=f"time to an accuracy of {TARGET} (s)")
    axes.set_xticks(mbits, map(str, mbits))
    axes.legend(frameon=False)


def draw_encryption(axes, seeds):
    plain = measure("FedAvg", seeds)
    schemes = {"secure aggregation": SecureAggregation(watts=WATTS), "CKKS": Ckks(watts=WATTS)}
    for place, (name, model) in enumerate(schemes.items()):
        costs = measure(f"FedAvg, {name}", seeds, system_model=model)
        factors = [mean(costs[cost]) / mean(plain[cost]) for cost in ("time", "energy")]
        bars = axes.bar(
            [0.4 * place, 1 + 0.4 * place], factors, 0.36, label=name, color=f"C{4 + place}"
        )
        axes.bar_label(bars, fmt="%.1f")
    axes.axhline(1, color="black", linewidth=0.8)
    axes.set(title="What encryption costs", ylabel="multiple of plain FedAvg", ymargin=0.3)
    axes.set_xticks([0.2, 1.2], ["time", "energy"])
    axes.legend(frameon=False, ncols=2, loc="upper center")


def main(seeds=SEEDS, mbits=CLOUD_MBITS):
    figure = Figure(figsize=(8.6, 3.4), layout="constrained")
    left, right = figure.subplots(1, 2)
    draw_edges(left, seeds, mbits)
    draw_encryption(right, seeds)
    figure.savefig("costs.png", dpi=120)
    split = SplitLearning(lr=0.2, exchanges=5, batch_size=20, front_work=0.85, server_s=0.001)
    measure("split learning", seeds, method=split)
    links = DirectLinks(watts=WATTS, mbit=LINK["up_mbit"], latency_s=LINK["seconds"])
    peers = {"network": {}, "system_model": links, "clients_per_round": 1, "concurrency": 12}
    measure("D-PSGD", seeds, method=Ring(**LOCAL), **peers)
    measure("AD-PSGD", seeds, method=Gossip(**LOCAL), **peers)


if __name__ == "__main__":
    main()
