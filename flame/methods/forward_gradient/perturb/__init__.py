"""Perturbations: the directions that a client probes, and what it uploads."""

from typing import Annotated

from flame.methods.forward_gradient.perturb.best_of import BestOf
from flame.methods.forward_gradient.perturb.guided import Guided
from flame.methods.forward_gradient.perturb.mean_of import MeanOf, Single
from flame.methods.forward_gradient.perturb.rule import Combined, PerturbRule, rebuilt
from flame.methods.forward_gradient.perturb.split import Split
from flame.policies.plugins import slot

Perturb = Annotated[
    BestOf | Guided | MeanOf | Single | Split,
    *slot("perturbation", PerturbRule, "flame.methods.PerturbRule"),
]

__all__ = [
    "BestOf",
    "Combined",
    "Guided",
    "MeanOf",
    "Perturb",
    "PerturbRule",
    "Single",
    "Split",
    "rebuilt",
]
