"""FedNova: updates are normalised by the number of local steps (Wang et al., NeurIPS 2020).

    G = tau sum p_i (theta - x_i) / a_i        tau = sum p_i a_i, or sum p_i K_i with mu > 0

a_i is the sum of the weights of the client's gradients (`Optimizer.reach`): K_i for plain SGD,
more with momentum, less with mu. So a client that takes more steps has no larger influence.
"""

from collections.abc import Sequence
from typing import ClassVar, Literal

from pydantic import NonNegativeFloat

from flame.methods.baselines.fedprox import FedProx
from flame.methods.method import NUMBER, Answer, Bag, Given, Server, Spec, Upload
from flame.tasks.task import OpenTask
from flame.vectors import Layout, Vector, weighted_mean


class FedNova(FedProx):
    """Sends theta - x, `reach` (a_i), and `pace` (its part of tau)."""

    needs_mean: ClassVar[bool] = True
    type: Literal["fednova"] = "fednova"  # type: ignore[assignment]
    mu: NonNegativeFloat = 0.0

    def upload(self, layout: Layout) -> dict[str, Spec]:
        return super().upload(layout) | {"reach": NUMBER, "pace": NUMBER}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train, and send a_i along."""
        trained = self.train(task, given)
        reach = self.optimizer.reach(trained.steps, self.lr, self.mu)
        pace = trained.steps if self.mu else reach
        return self.answer(task, given, trained, reach=reach, pace=pace)

    def delta(self, sent: Bag, seed: int, layout: Layout, theta: Vector) -> Vector:
        """Return the normalised update."""
        return sent["delta"] / float(sent["reach"][0])

    def merge(self, uploads: Sequence[Upload], memory: Bag, server: Server) -> tuple[Vector, Bag]:
        """Return tau times the weighted mean."""
        paces, shares = zip(
            *((each.sent["pace"], self.share(each)) for each in uploads), strict=True
        )
        tau = weighted_mean(paces, [1.0] * len(paces), shares)
        return float(tau[0]) * super().merge(uploads, memory, server)[0], memory

    def check(self, task: OpenTask, client: str) -> None:
        """Raise ConfigError for an optimizer whose steps aren't sums of gradients."""
        super().check(task, client)
        self.optimizer.reach(1, self.lr)
