"""Executors that `World.executor` names."""

import re
from functools import partial
from typing import Any

from flame.config.world import RAY
from flame.errors import Misfit
from flame.policies.plugins import find
from flame.runtime.compute.executors import Executor
from flame.runtime.compute.ray_executor import Ray, check_device, check_fit, connect
from flame.runtime.compute.stacked_clients import Stacked


def executor_class(where: str, gpus: float = 0.0, cpus: int = 1, device: str = "cpu") -> Any:
    """Return what creates an executor from a function that creates a learner, or from a learner for
    `stacked`, which computes in this process.

    where: `stacked`, `my_pkg.module:Name` to import a class, or a Ray cluster to connect to.
    gpus, cpus: share of a GPU, and number of cores, for each task on that cluster.
    device: where they compute.

    Raises ConfigError if the class doesn't exist or lacks a method, or the cluster can't be used.
    """
    if where == "stacked":
        return Stacked
    if re.fullmatch(RAY, where):
        check_device(where, device, gpus)
        check_fit(ray := connect(where), gpus, cpus=cpus)
        return partial(Ray, ray=ray, gpus=gpus, cpus=cpus)
    try:
        return find("executor", Executor, where)
    except Misfit as misfit:
        raise misfit.as_error() from None
