"""The settings of local training just before a client's model is scored."""

from typing import Any, Literal

from pydantic import PositiveFloat, PositiveInt

from flame.errors import Misfit
from flame.methods import Flower
from flame.methods.baselines.fedrep import Patterns
from flame.methods.local_sgd import LocalSgd
from flame.policies.policy import Frozen
from flame.tasks.surrogate import Surrogate

INHERITED = ("lr", "batch_size", "optimizer", "drop_last", "max_grad_norm")


class FineTune(Frozen):
    """Each client trains a copy of its model on its training samples, and scores that copy.

    The copy is never sent or kept, and costs no simulated time. It takes plain steps on the task's
    loss, with the method's `optimizer`, `drop_last` and `max_grad_norm`. A shared model is
    fine-tuned in each evaluation, where the server must be able to read the clients' samples. A
    personal model is fine-tuned after each job. If a copy diverges, the mean has no value.

    epochs: of this training; one, unless `steps` is given.
    steps: a limit on its steps.
    lr: its learning rate; None for the method's, without its schedule.
    batch_size: its samples per step, or `full`; None for the method's.
    only: the names of the tensors that train, or patterns such as `fc.*`; empty for all.
    who: `all` clients, or only those of `eval.unseen`. A baseline's `all` beats a shared `unseen`.
    """

    epochs: PositiveInt | None = None
    steps: PositiveInt | None = None
    lr: PositiveFloat | None = None
    batch_size: PositiveInt | Literal["full"] | None = None
    only: Patterns = ()
    who: Literal["all", "unseen"] = "all"

    def local_sgd(self, method: Any) -> LocalSgd:
        """Return the method that takes its steps."""
        names = INHERITED if isinstance(method, LocalSgd) else ("batch_size",)
        inherited = {name: getattr(method, name) for name in names if hasattr(method, name)}
        return LocalSgd(**inherited | self.model_dump(exclude={"only", "who"}, exclude_none=True))


def misfit(condition: Any) -> Misfit | None:
    """Return what `fine_tune` or `eval.unseen` can't run with, or None."""
    tuning, method = condition.fine_tune, condition.method
    asked = "`fine_tune`" if tuning else "`eval.unseen`" if condition.eval.unseen else None
    if asked and isinstance(method, Flower):
        return Misfit(f"{asked} can't read the data of Flower's clients", "remove it")
    if asked and isinstance(condition.task, Surrogate):
        return Misfit(f"{asked} needs samples, but `task: surrogate` has none", "use `task: toy`")
    if tuning is None:
        return None
    if tuning.lr is None and not isinstance(method, LocalSgd):
        return Misfit(
            f"`method: {method.type}` has no local steps to take a rate from", "give `fine_tune.lr`"
        )
    if tuning.who == "unseen" and not condition.eval.unseen:
        return Misfit("`fine_tune.who: unseen` has no such clients", "set `eval.unseen`")
    if tuning.who == "all" and condition.eval.held_out_after == "assignment":
        return Misfit(
            "`fine_tune` doesn't work with `eval.held_out_after: assignment`", "remove that"
        )
    if tuning.who == "all" and condition.streaming is not None:
        return Misfit(
            "`fine_tune` would train on samples that `streaming` hasn't brought", "remove one"
        )
    return None
