"""SplitFed V1 (https://arxiv.org/abs/2004.12088), with one job and one `combine` for each batch."""

import torch
from torch.nn.functional import cross_entropy

import flame


class SplitFed(flame.Scheduler):
    cut: int = 2  # the layers of an `nn.Sequential` that clients compute
    exchanges: int = 10  # the batches of a client in a round
    front_work: float = 0.1  # these layers' share of a step

    def start(self, server):  # the server trains a copy of its layers for each client
        server.state = {k: torch.stack([w] * server.clients) for k, w in server.weights.items()}
        server.state["done"] = torch.zeros(server.clients)

    def schedule(self, server):
        last = [job for job in server.waiting if server.state["done"][job.client] == self.exchanges]
        for job in [job for job in server.waiting if job not in last]:
            server.combine([job])
        server.held = {job.client for job in last}
        if len(last) == server.clients:
            server.combine(last)

    def send(self, server, client):
        front = {k: w for k, w in server.weights.items() if int(k.split(".")[0]) < self.cut}
        done, width = server.state["done"][client], len([*front.values()][-1])
        size = self.batch_size * (4 * width + 8)  # of the activations and labels
        if done == 0:
            return flame.Message(front, self.front_work / 3, 1, size)
        gradient = server.state[f"gradient {client}"]
        if done < self.exchanges:
            return flame.Message({"gradient": gradient}, self.front_work, 1, size)
        size = sum(weight.nbytes for weight in front.values())
        return flame.Message({"gradient": gradient, "last": 1}, self.front_work * 2 / 3, 1, size)

    def fit(self, client):
        front = client.model[: self.cut]
        client.log(loss=0.0)  # only the server knows the loss
        if "gradient" in client.received:  # the last job's graph is gone, so repeat its pass
            client.load(client.state["front"])
            client.step((front(client.state["x"]) * client.received["gradient"]).sum())
        x, y = next(client.batches())
        client.state = {"front": front.state_dict(), "x": x}
        return front.state_dict() if "last" in client.received else {"h": front(x).detach(), "y": y}

    def combine(self, server, replies):
        if "h" not in replies[0]:  # the round is over; clients count equally
            fronts = {name: torch.stack([reply[name] for reply in replies]) for name in replies[0]}
            server.weights = {k: fronts.get(k, server.state[k]).mean(0) for k in server.weights}
            self.start(server)
            return
        client, h = replies[0].client, replies[0]["h"].clone().requires_grad_()
        model = server.model({name: server.state[name][client] for name in server.weights})
        cross_entropy(model[self.cut :](h), replies[0]["y"]).backward()
        for name, weight in model[self.cut :].named_parameters():
            server.state[name][client] -= self.lr * weight.grad
        server.state[f"gradient {client}"] = h.grad
        server.state["done"][client] += 1
