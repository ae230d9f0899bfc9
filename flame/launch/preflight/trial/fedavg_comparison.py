"""Compares an algorithm's results with FedAvg's. Many slips leave FedAvg, whatever their code."""

from flame.core.computations import Request, Result, Worked
from flame.methods.algorithm import Algorithm, Scheduler
from flame.methods.algorithm.scratch_settings import own_settings
from flame.methods.method import Method
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.result_comparison import first_difference


def acting_settings(method: Method) -> list[str]:
    """Return those that should make it differ. A zero or a name may well ask for FedAvg."""
    if not isinstance(method, Algorithm) or isinstance(method, Scheduler):
        return []
    settings = own_settings(method).items()
    kinds = (int, float, list, tuple, dict)
    return [name for name, value in settings if isinstance(value, kinds) and value]


def fedavg_agrees(method: Method, learner: Learner, request: Request, result: Result) -> bool:
    """Whether the defaults of `Algorithm` give this result too."""
    shared = {name: getattr(method, name) for name in Algorithm.model_fields}
    try:
        usual = learner.with_method(Algorithm.model_construct(**shared)).run(request)
    except Exception:  # the model or the replies may need the algorithm's own code
        return False
    if isinstance(result, Worked) and isinstance(usual, Worked):
        # The loss doesn't count: a term without a gradient changes nothing else.
        return (result.sent, result.kept) == (usual.sent, usual.kept)
    return first_difference(result, usual) is None
