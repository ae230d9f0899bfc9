"""A scheduler whose rounds and steps are all calls."""

import torch

import flame


class Relay(flame.Scheduler):
    """FedAvg in three calls: each reply is noted, a round takes their mean, and it is copied."""

    waits: bool = False

    def start(self, server):
        self.copy_model(server, [])

    def schedule(self, server):
        for job in server.arrived:
            server.call(self.note, [job], job.client, waits=self.waits)
            server.held |= {job.client}
        if len(server.held) == server.goal:
            server.call(self.average, [], tuple(sorted(server.held)), is_round=True)
            server.call(self.copy_model, [])
            server.held = []

    def send(self, server, client):
        return {name[6:]: w for name, w in server.state.items() if name.startswith("model ")}

    def note(self, server, replies, client):
        server.state |= {f"{client} {name}": w for name, w in server.mean(replies).items()}
        server.state[f"{client} share"] = torch.tensor(float(replies[0].share))

    def average(self, server, replies, clients):
        shares = {client: server.state[f"{client} share"] for client in clients}
        server.weights = {
            name: sum(share * server.state[f"{c} {name}"] for c, share in shares.items())
            / sum(shares.values())
            for name in self.send(server, 0)
        }

    def copy_model(self, server, replies):
        server.state = {f"model {name}": w.clone() for name, w in server.weights.items()}
