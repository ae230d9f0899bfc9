"""SimPy: a clock for the plain loop. It has no learning of its own, so this is what one writes."""

import random
from collections.abc import Generator, Sequence
from importlib.metadata import version

import simpy
import torch
from torch import Tensor

from bench.peers.job import Job
from bench.peers.work import loss, trainable


class Server:
    """Adds up the steps of clients, and changes the model after `goal` of them."""

    def __init__(self, env: simpy.Environment, job: Job) -> None:
        self.job, self.model, self.finished = job, job.work.model(), env.event()
        self.theta = [tensor.detach().clone() for tensor in self.model.parameters()]
        self._total = [torch.zeros_like(tensor) for tensor in self.theta]
        self._count = 0

    def accept(self, gradients: Sequence[Tensor]) -> None:
        """Take the gradient of a client."""
        work = self.job.work
        torch._foreach_add_(self._total, gradients)
        self._count += 1
        if self._count % work.goal:
            return
        torch._foreach_add_(self.theta, self._total, alpha=-work.lr / work.goal)
        torch._foreach_zero_(self._total)
        self.job.end_round()
        if self.job.rounds_ended == self.job.rounds:
            self.finished.succeed()


def client(env: simpy.Environment, server: Server, number: int) -> Generator[simpy.Event]:
    """Take one step again and again, from the model of that time."""
    (x, y), own = server.job.work.rows(number), [*server.model.parameters()]
    while True:
        with torch.no_grad():
            torch._foreach_copy_(own, server.theta)
        gradients = torch.autograd.grad(loss(server.model, x, y), own)
        yield env.timeout(random.lognormvariate(0, 0.5))
        server.accept(gradients)


def main(job: Job) -> None:
    """Train asynchronously."""
    random.seed(0)
    env = simpy.Environment()
    server = Server(env, job)
    for number in range(job.work.clients):
        env.process(client(env, server, number))
    env.run(until=server.finished)
    job.report(version("simpy"), dict(zip(trainable(server.model), server.theta, strict=True)))


if __name__ == "__main__":
    main(Job())
