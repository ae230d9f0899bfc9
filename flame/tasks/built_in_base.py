"""What a subclass of `Text`, `Generative` or `Images` may define. It is read without torch."""

from collections.abc import Mapping
from inspect import isfunction
from typing import Any, ClassVar, Literal, Self

from pydantic import model_validator

from flame.errors import Misfit
from flame.policies.policy import Policy
from flame.tasks.user_task import Task


class BuiltInTask(Policy):
    """A task whose data and model come from its settings."""

    lower_is_better: ClassVar[bool | Mapping[str, bool]]
    """As in `flame.Task`, for the `metrics` of a subclass."""
    loss_reduction: ClassVar[Literal["mean", "sum"]]
    """As in `flame.Task`, for the `loss` of a subclass."""

    def adapt(self, model: Any) -> Any:
        """Return the model that trains, such as one of peft. This replaces `trainable`.

        What then has `requires_grad` is trained and sent. Random draws follow the run's seed.

        model: in float32, with all parameters trainable.
        """
        return model

    def loss(self, outputs: Any, y: Any) -> Any:
        """Return the loss (b,) of each sample, or that of the batch. Default: cross-entropy.

        outputs: the logits (b, classes), or (b, t, vocabulary) of a generative model.
        y: the labels (b,), or the token (b, t) that each position should predict. -100 doesn't
            count.
        """
        from flame.tasks.pytorch.evaluation.criteria import Classes

        return Classes(axis=-1, dense=outputs.dim() > 2).losses(outputs, y)

    def metrics(self, outputs: Any, y: Any) -> Mapping[str, float | None]:
        """Return metrics of the whole test set by name, the score first.

        outputs, y: as in `loss`.
        """
        from flame.tasks.pytorch.evaluation.default_metrics import default_metrics

        return default_metrics(outputs, y)

    @classmethod
    def _functions_to_write(cls) -> tuple[str, ...]:
        return "adapt", "loss", "metrics"

    @classmethod
    def _defines(cls, function: str) -> bool:
        """Whether a subclass has its own function of this name."""
        own = getattr(cls, function, None)
        return callable(own) and own is not getattr(BuiltInTask, function, None)

    @model_validator(mode="after")
    def _check_members(self) -> Self:
        kind = type(self)
        usual = kind.model_fields["trainable"].default
        if self._defines("adapt") and vars(self)["trainable"] != usual:
            raise Misfit(f"`{kind.__name__}.adapt` says what trains", "remove `trainable`")
        if sum(isfunction(vars(base).get("open")) for base in kind.__mro__) > 1:
            return self  # its own `open` may use anything
        of_task = {*Task._functions_to_write(), *Task.__class_vars__}
        for name in sorted(of_task - {*vars(BuiltInTask), *BuiltInTask.__class_vars__}):
            if hasattr(kind, name) or isfunction(vars(self).get(name)):
                raise Misfit(
                    f"`{kind.__name__}.{name}` would have no effect, since a built-in task has"
                    " only `adapt`, `loss` and `metrics`",
                    "use these, rename it, or derive the class from `flame.Task`",
                )
        return self
