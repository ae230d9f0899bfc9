"""The plain loop: clients take turns on one model, and their mean is the next model."""

from importlib.metadata import version

import torch

from bench.peers.job import Job
from bench.peers.work import shared


def main(job: Job) -> None:
    """Train in rounds."""
    model = job.work.model()
    named = shared(model)
    own = [*named.values()]
    theta = [tensor.clone() for tensor in own]
    for _ in range(job.rounds):
        total = [torch.zeros_like(tensor) for tensor in own]
        for client in range(job.work.clients):
            torch._foreach_copy_(own, theta)
            job.work.train(model, client)
            torch._foreach_add_(total, own)
        torch._foreach_div_(total, job.work.clients)
        theta = total
        job.end_round()
    job.report(version("torch"), dict(zip(named, theta, strict=True)))


if __name__ == "__main__":
    main(Job())
