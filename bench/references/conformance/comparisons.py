"""What each baseline is compared with."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from math import exp
from typing import Any

from bench.references.conformance import on_bins, plain, seeds_and_lora
from bench.references.conformance.on_bins import Loop, best_of, mean_of
from bench.references.conformance.on_flower import strategy
from bench.references.conformance.seeds_and_lora import PROBES, RANKS, SEEDS, STEPS
from bench.references.conformance.work import Cycles, Weights

BAR = 1e-5
PLAIN, FLOWER, PFL = "plain loop", "Flower", "pfl"


@dataclass(frozen=True)
class Comparison:
    """A baseline and a reference.

    reference: computes the final weights; for pfl, the name of its algorithm.
    changes: settings other than the baseline's.
    differs: why the two aren't equal; empty if they are.
    """

    baseline: str
    source: str
    reference: Callable[[Cycles], Weights] | str
    changes: dict[str, Any] = field(default_factory=dict)
    differs: str = ""


def _on_bins(baseline: str, loop: Loop) -> Comparison:
    """Finite differences need float64. Bins of four give the smallest client an odd one."""
    changes = {"double": True, "method": {"batch_size": on_bins.BIN}, "stop": {"rounds": 3}}
    return Comparison(baseline, PLAIN, loop, changes)


def _example(baseline: str, lora: bool = False, **method: Any) -> Comparison:
    """Finite differences and singular vectors need float64."""
    changes = {"double": True, "lora": lora, "method": method}
    return Comparison(baseline, PLAIN, getattr(seeds_and_lora, baseline), changes)


SEVEN = {"buffer_size": 7, "concurrency": 7}
FWDLLM = Loop(on_bins.guided, threshold=0.3, cap=60)
R1 = Loop(best_of(coin=True, exact=False), threshold=0.3, cap=20, rate="felix")
FLUXTUNE = replace(R1, plateau=True, aligned=True)
BY_AGE: dict[str, Any] = {"rate": "fedbuff", "aligned": True}

COMPARISONS = [
    Comparison("fedavg", FLOWER, strategy("FedAvg")),
    Comparison("fedavg", PFL, "fedavg"),
    Comparison("fedsgd", FLOWER, strategy("FedAvg", {"steps": 1})),
    Comparison("fedsgd", PFL, "fedsgd"),
    Comparison("fedprox", FLOWER, strategy("FedProx", {"mu": 0.1}, proximal_mu=0.1)),
    Comparison("fedprox", PFL, "fedprox"),
    Comparison("qfedavg", FLOWER, strategy("QFedAvg", client_learning_rate=0.1, q=1.0)),
    Comparison("fedadam", PLAIN, plain.fedadam),
    Comparison(
        "fedadam",
        FLOWER,
        strategy("FedAdam", eta=0.1, tau=1e-3),
        differs="Flower scales the rate to correct a bias, and starts v at 0",
    ),
    Comparison("fedadam", PFL, "adam", {"server_opt": {"form": "torch"}}),
    Comparison("fedyogi", PLAIN, plain.fedyogi),
    Comparison(
        "fedyogi",
        FLOWER,
        strategy("FedYogi", eta=0.1, tau=1e-3),
        differs="Flower starts v at 0, not at tau squared",
    ),
    Comparison("fedadagrad", PLAIN, plain.fedadagrad),
    Comparison(
        "fedadagrad",
        FLOWER,
        strategy("FedAdagrad", eta=0.1, tau=1e-3),
        {"server_opt": {"form": "torch"}},
    ),
    Comparison("fedavgm", FLOWER, strategy("FedAvgM", server_momentum=0.9)),
    Comparison("scaffold", PLAIN, plain.scaffold),
    Comparison("scaffold", PFL, "scaffold", differs="pfl's correction has the opposite sign"),
    Comparison("scaffold", f"{PFL}, sign turned", "scaffold turned"),
    Comparison(
        "scaffold", PLAIN, partial(plain.scaffold, option=1), {"method": {"control": "gradient"}}
    ),
    Comparison("fednova", PLAIN, plain.fednova),
    Comparison("feddyn", PLAIN, plain.feddyn),
    Comparison("ditto", FLOWER, strategy("FedAvg")),
    Comparison("fedrep", PLAIN, plain.fedrep),
    Comparison("fedbn", PLAIN, plain.fedbn),
    Comparison(
        "diloco", PLAIN, partial(plain.diloco, steps=10), {"double": True, "method": {"steps": 10}}
    ),
    Comparison("centralized", PLAIN, plain.centralized, {"method": {"batch_size": "full"}}),
    Comparison("fedasync", PLAIN, plain.fedasync),
    Comparison("fedbuff", PLAIN, plain.fedbuff),
    Comparison("oort", PLAIN, plain.uniform_fedavg),
    Comparison("oort_authors", PLAIN, plain.uniform_fedavg),
    Comparison("oort_fedscale", PLAIN, plain.uniform_fedavg),
    Comparison("power_of_choice", PLAIN, plain.uniform_fedavg),
    Comparison("feddance", PLAIN, plain.fedavg),
    Comparison("refl", PLAIN, plain.refl, {"select": {"rest": 0}}),
    Comparison("async_oort", PLAIN, plain.async_fedavg),
    Comparison("felix", PLAIN, plain.felix),
    Comparison("oracle", PLAIN, plain.felix),
    _example("fedkseed", seeds=SEEDS, steps=STEPS),
    _example("decomfl", steps=STEPS, probes=PROBES),
    _example("spry_authors"),
    _example("ffa_lora", lora=True),
    _example("flexlora", lora=True, ranks=RANKS),
    _on_bins("backprop", Loop(on_bins.backprop, lr=0.1)),
    _on_bins("backprop_checkpointed", Loop(on_bins.backprop, lr=0.1)),
    _on_bins("fwdllm", FWDLLM),
    _on_bins("fwdllm_paper", FWDLLM),
    _on_bins("fwdllm_plus", FWDLLM),
    _on_bins("spry", Loop(on_bins.halves)),
    _on_bins("scalars", Loop(mean_of(10), rho=0.02)),
    _on_bins("async_goal", Loop(mean_of(1))),
    _on_bins("fedbuff_forward", replace(FWDLLM, rate="fedbuff")),
    _on_bins("fedbuff_forward_lap", replace(FWDLLM, rate="fedbuff")),
    _on_bins("felix_forward", replace(FWDLLM, rate="felix")),
    _on_bins("fluxtune", FLUXTUNE),
    _on_bins("fluxtune_r1", R1),
    _on_bins("fluxtune_r2", replace(R1, plateau=True)),
    _on_bins("fluxtune_r3", replace(R1, aligned=True)),
    _on_bins("fluxtune_resend", FLUXTUNE),
    _on_bins("fluxtune_gate", replace(FLUXTUNE, estimate=best_of(False, exact=True), rho=0.02)),
    _on_bins("fluxtune_simplified", Loop(mean_of(10, exact=False), cap=99, pool=50, rho=0.05)),
    _on_bins(
        "fluxtune_annealed",
        Loop(mean_of(10, exact=False), cap=99, pool=50, rho=0.07, factor=exp(-1 / 566)),
    ),
    _on_bins(
        "fluxtune_stable", Loop(mean_of(10), cap=20, pool=20, rho=0.03, decays=True, **BY_AGE)
    ),
    _on_bins("fluxtune_sync", Loop(mean_of(10), rho=0.02)),
    _on_bins("fluxtune_bp", Loop(on_bins.backprop, rho=0.02, **BY_AGE)),
    Comparison("fedavg", FLOWER, strategy("FedMedian"), SEVEN | {"aggregate": "median"}),
    Comparison("fedavg", FLOWER, strategy("FedTrimmedAvg"), SEVEN | {"aggregate": "trimmed_mean"}),
    Comparison(
        "fedavg", FLOWER, strategy("Krum", num_malicious_nodes=1), SEVEN | {"aggregate": "krum"}
    ),
]
