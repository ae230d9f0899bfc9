"""The server anneals a temperature in a global namespace, and never sends it to the clients."""

import logging
import time
from types import SimpleNamespace

import flame

log = logging.getLogger(__name__)
args = SimpleNamespace(temperature=2.0)


class Annealed(flame.Algorithm):
    def start(self, server):
        args.temperature = 2.0

    def fit(self, client):
        began = time.perf_counter()
        for x, y in client.batches():
            logits = client.model(x) / args.temperature  # BUG
            client.step(client.loss(logits, y))
        log.debug("client %d took %.3f s", client.number, time.perf_counter() - began)

    def combine(self, server, replies):
        super().combine(server, replies)
        args.temperature = 1 + 0.5 ** (server.version + 1)  # BUG


def settings():
    return {"method": {"type": "fit_reads_server_global:Annealed", "lr": 0.2}}
