"""The optimizer of local training: plain SGD in NumPy, or any optimizer of torch."""

from collections.abc import Callable, Mapping
from typing import Any

from pydantic import ConfigDict, JsonValue, model_validator

from flame.errors import ConfigError, plain_values
from flame.methods.method import Bag
from flame.policies.policy import Frozen
from flame.vectors import Layout, Vector

Step = Callable[[Vector, Vector], Vector]
"""Returns the next x, given x (p,) and the gradient there."""
FALSE = ("false", "f", "no", "n", "off", "0", "none", "null", "disabled")
LINEAR = ("momentum", "nesterov", "weight_decay")
"""Options of SGD with which theta - x remains a weighted sum of gradients."""


class Optimizer(Frozen):
    """An optimizer of `torch.optim` and its options, such as `{type: SGD, momentum: 0.9}`.

    The learning rate is the method's `lr`.
    """

    model_config = ConfigDict(extra="allow")
    __pydantic_extra__: dict[str, JsonValue]
    type: str = "SGD"

    @model_validator(mode="before")
    @classmethod
    def _plain(cls, given: Any) -> Any:
        return plain_values(given)

    @property
    def options(self) -> Mapping[str, Any]:
        """All options except `type`."""
        return self.__pydantic_extra__

    @property
    def is_plain(self) -> bool:
        """Whether a step is x - lr gradient."""
        return self.type == "SGD" and not self.options

    def start(
        self, lr: float, layout: Layout, state: Bag | None = None
    ) -> tuple[Step, Callable[[], Bag]]:
        """Return the step, and a getter of its state. It begins afresh, or with such a state.

        Raises ConfigError if torch has no such optimizer, or rejects its options.
        """
        if self.is_plain:
            return (lambda x, gradient: x - lr * gradient), dict
        for name, value in self.options.items():
            if isinstance(value, str) and value.strip().lower() in FALSE:
                what = f"`optimizer.{name}` is the text `{value}`, which torch would take for true"
                raise ConfigError(what, "give true or false, without quotes")
        from flame.methods.steps.torch_optimizers import TorchSteps

        steps = TorchSteps(self.type, self.options, lr, layout, state or {})
        return steps.step, steps.state

    def reach(self, steps: int, lr: float, mu: float = 0.0) -> float:
        """Return a: the sum of the weights of the gradients in (theta - x) / lr (FedNova, Wang et
        al., NeurIPS 2020, section 4). For plain SGD it is `steps`.

        mu: weight of a proximal term mu (x - theta) in the gradient.

        Raises ConfigError if x isn't a weighted sum of gradients.
        """
        odd = next((name for name in self.options if name not in LINEAR), None)
        if self.type != "SGD" or odd:
            raise ConfigError(
                "the method normalises updates by their number of steps, which isn't defined for"
                f" `optimizer: {self.type}`{f' with `{odd}`' if odd else ''}",
                f"use `SGD`, alone or with {', '.join(LINEAR)}",
            )
        momentum = self.options.get("momentum", 0.0)
        pull = lr * (mu + self.options.get("weight_decay", 0.0))
        ball = a = 0.0
        for _ in range(steps):
            gradient = 1 - pull * a
            ball = momentum * ball + gradient
            a += gradient + momentum * ball if self.options.get("nesterov") else ball
        return a
