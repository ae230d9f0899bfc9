"""Wall times of the functions of a job, like the records `step_timing` of the original FluxTune."""

from collections import Counter
from contextlib import contextmanager
from time import perf_counter

import flame


class Timer(Counter):
    """Adds up milliseconds by name: `with timer("forward"): ...` goes to `forward_ms`."""

    @contextmanager
    def __call__(self, name):
        start = perf_counter()
        yield
        self[f"{name}_ms"] += 1000 * (perf_counter() - start)


class Timed(flame.Algorithm):
    """FedAvg, with the columns `train_forward_ms`, `train_step_ms` and `server_combine_ms`."""

    def fit(self, client):
        timer = Timer()
        for x, y in client.batches():
            with timer("forward"):
                loss = client.loss(client.model(x), y)
            with timer("step"):
                client.step(loss)
        client.log(**timer)

    def combine(self, server, replies):
        timer = Timer()
        with timer("combine"):
            super().combine(server, replies)
        flame.log(**timer)
