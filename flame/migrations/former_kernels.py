"""What `kernels: auto` has meant in earlier releases, where their records don't say it."""

from flame.config.condition import Condition
from flame.methods.algorithm import Algorithm


def had_unfused_fit(condition: Condition, release: tuple[int, ...]) -> bool:
    """Whether `client.step` took torch's usual steps on a GPU, as it did up to 0.15."""
    method = condition.method
    has_default_fit = isinstance(method, Algorithm) and method._has_default_fit()
    return release < (0, 16) and method._calls_fit and not has_default_fit
