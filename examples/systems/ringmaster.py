"""Ringmaster ASGD (Maranjyan et al., arXiv 2501.16168) under random compute times."""

import flame
from flame.examples.algorithms.handwriting import Digits


class Exponential(flame.SystemModel):
    def apply(self, jobs):
        for job in jobs:
            job.work_s *= job.rng.exponential()


class Ringmaster(flame.Scheduler):
    """Asynchronous SGD that restarts a worker once its gradient would be `threshold` steps old."""

    threshold: int = 8

    def schedule(self, server):
        if server.waiting:
            server.combine(server.waiting)
            for job in server.working:
                if server.version + 1 - job.version >= self.threshold:
                    server.cancel(job.client)


SETTINGS = {
    "task": Digits(),
    "system_model": Exponential(),
    "delays": {"values": [worker**0.5 for worker in range(1, 33)]},  # the mean time of a gradient
    "clients": 32,
    "concurrency": 32,
    "eval": {"every": 20},
    "stop": {"rounds": 300},
}

if __name__ == "__main__":
    for name, threshold in {"Ringmaster": 8, "asynchronous SGD": 10**9}.items():
        method = Ringmaster(threshold=threshold, lr=0.2, steps=1)
        curve = flame.run(flame.Condition(method=method, **SETTINGS)).curve()
        print(f"{name}: accuracy {curve['score'][-1]:.2f} after {curve['time'][-1]:.0f} s")
