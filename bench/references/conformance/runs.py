"""Runs a baseline by its name on the clients of `bench.references.conformance.work`."""

import warnings
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from torch import Tensor, nn

import flame
from bench.references.conformance import work
from bench.references.conformance.plain import EPOCHS
from bench.references.conformance.seeds_and_lora import with_lora
from bench.references.conformance.work import SIZES, Cycles, Update, Weights, X, Y
from flame.methods.bins import OnBins
from flame.methods.method import Key

DELAYS = (0.01, 0.013, 0.029, 0.07)
ROUNDS, COHORT, SLOTS = 8, 4, 7
NUMBERS: dict[str, dict[str, float]] = {
    "fedprox": {"epochs": EPOCHS, "mu": 0.1},
    "feddyn": {"epochs": EPOCHS, "alpha": 0.1},
    "fedrep": {"head_epochs": 2},
    **{name: {} for name in ("centralized", "diloco", "fedkseed", "spry_authors", "decomfl")},
}
"""Those of the references. Any other that trains locally takes `EPOCHS`."""


class Unequal(flame.Task):
    """double: train in float64. lora: train an adapter and the head."""

    double: bool = False
    lora: bool = False

    def model(self) -> nn.Module:
        """The network."""
        network = work.network().double() if self.double else work.network()
        return with_lora(network) if self.lora else network

    def train(self) -> Any:
        """Each client's sample, as often as its size says."""
        return self._typed(np.repeat(X, SIZES, 0), np.repeat(Y, SIZES, 0))

    def client_test(self, client: int) -> Any:
        """The same points for all clients, so that their scores show their models."""
        return self._typed(-X, Y)

    def clients(self, count: int) -> Any:
        """The rows of each client."""
        return np.split(np.arange(sum(SIZES)), np.cumsum(SIZES)[:-1])

    def metrics(self, outputs: Tensor, y: Tensor) -> dict[str, Tensor]:
        """A score that changes with every weight."""
        return {"log_likelihood": -work.losses(outputs, y).mean()}

    def _typed(self, x: Any, y: Any) -> Any:
        return x.astype("float64" if self.double else "float32"), y


class Simulated(NamedTuple):
    """The final weights of a run, and who contributed to them."""

    weights: Weights
    cycles: Cycles
    run: flame.Run


def simulate(
    baseline: str, runs: Path, double: bool = False, lora: bool = False, **changes: Any
) -> Simulated:
    """Run rounds of four; asynchronously, seven clients work at a time."""
    fields = {
        "baseline": baseline,
        "task": Unequal(double=double, lora=lora),
        "delays": {"values": DELAYS},
        "eval": {"every": 0},
        "stop": {"accepts": ROUNDS * COHORT},
    }
    named = flame.Condition(**fields)
    goal = 1 if named.goal == 1 else COHORT
    sizes = {"buffer_size": goal, "concurrency": SLOTS if named.loop == "async" else goal}
    if isinstance(named.method, flame.FedAvg):
        changes["method"] = NUMBERS.get(baseline, {"epochs": EPOCHS}) | changes.get("method", {})
    condition = flame.Condition(**fields | sizes | changes)
    if isinstance(method := condition.method, OnBins):  # the clients are unequal on purpose
        limited = method.model_copy(update={"max_bins": method.bins(min(SIZES))})
        condition = condition.model_copy(update={"method": limited})
    run = flame.run(condition, runs=runs)
    assert run.verdict == "COMPLETED", run.reason
    with warnings.catch_warnings():  # the references have the server's model too
        warnings.filterwarnings("ignore", "this is the server's")
        model = run.model().merge_and_unload() if lora else run.model()
    return Simulated(work.weights_of(model), _cycles(run, condition), run)


def _cycles(run: flame.Run, condition: flame.Condition) -> Cycles:
    draws = dict(run.frame("dispatch").select("id", "draw").rows())
    updates = {}
    accepted = run.frame("accepted").select("id", "trainer", "version", "own_bin")
    for number, client, version, bin_number in accepted.rows():
        key = Key(condition.seed, client, version, bin_number, draws[number], number)
        updates[number] = Update(int(client[1:]), version, bin_number, condition.method.seed(key))
    cohorts = run.frame("agg_round")["cohort"].to_list()
    return [[updates[member["id"]] for member in cohort] for cohort in cohorts]
