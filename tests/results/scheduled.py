"""A study of FedAvg with rounds of two, and a scheduler with rounds of three."""

import flame
from flame.examples.algorithms.handwriting import Digits


class WaitsForAll(flame.Scheduler):
    def schedule(self, server):
        server.held = {job.client for job in server.waiting}
        if server.waiting and not server.working:
            server.combine(server.waiting)
            server.held = set()


def scheduled_study(folder, level="full"):
    return flame.experiment(
        [{"baseline": "fedavg", "clients_per_round": 2}, WaitsForAll],
        seeds=[1],
        task=Digits(),
        method={"steps": 1},
        clients=3,
        stop={"rounds": 2},
        runs=folder,
        world=flame.World(level=level),
    )
