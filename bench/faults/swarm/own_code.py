"""Tiny torch tasks, algorithms and policies, as a user would write them."""

from random import Random
from typing import ClassVar

import numpy as np
import torch
from torch import nn

import flame
from flame.policies.rate import Weight


def _samples(count, seed):
    x = np.random.default_rng(seed).standard_normal((count, 4)).astype("float32")
    return x, (x @ np.random.default_rng(0).standard_normal((4, 3))).argmax(1)


class Tiny(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(4, 5), nn.Tanh(), nn.Linear(5, 3))

    def train(self):
        return _samples(160, 1)

    def test(self):
        return _samples(30, 2)


class Noisy(Tiny):
    """Has buffers, and draws random numbers. Its batch norm also takes a single sample."""

    def model(self):
        return nn.Sequential(
            nn.Linear(4, 6),
            nn.Unflatten(1, (2, 3)),
            nn.BatchNorm1d(2),
            nn.Flatten(),
            nn.Dropout(0.2),
            nn.Linear(6, 3),
        )


class Averaging(flame.Algorithm):
    """FedAvg through the five functions."""


class Remembering(flame.Algorithm):
    """Keeps state on both sides, draws random numbers, and charges the server's time."""

    charge_s: float = 0.0

    def start(self, server):
        server.state = {name: value.clone() for name, value in server.parameters.items()}

    def fit(self, client):
        client.state["visits"] = client.state.get("visits", 0) + 1
        for x, y in client.batches():
            noise = 0.1 * torch.randn(x.shape) / client.state["visits"]
            client.step(client.loss(client.model(x + noise), y))
        client.log(visits=client.state["visits"])

    def combine(self, server, replies):
        super().combine(server, replies)
        for name, value in server.parameters.items():
            server.state[name].lerp_(value, 0.5)
        server.charge(seconds=self.charge_s, bytes=100)

    def evaluate(self, server):
        return {"averaged": server.score(server.weights | server.state)}


class Uneven(flame.Algorithm):
    """Gives clients different amounts of work."""

    def send(self, server, client):
        return flame.Message(server.weights, steps=1 + (client + server.version) % 3)


class Stepping(flame.Scheduler):
    """Gathers replies in calls that are no rounds, and makes its rounds in all possible ways."""

    def start(self, server):
        server.state = {name: torch.zeros_like(w) for name, w in server.parameters.items()}

    def schedule(self, server):
        notes = server.notes
        for job in server.arrived:
            way, waits, is_held = torch.randint(6, (3,), generator=server.generator).tolist()
            server.held |= {job.client} if is_held % 2 else set()
            if way > 1:
                server.call(self.gather, server.waiting, 0.5, waits=waits % 2)
                notes["gathered"] = notes.get("gathered", 0) + 1
        if notes.get("gathered", 0) >= server.goal:
            if server.waiting:
                server.combine(server.waiting)
            else:
                server.call(self.publish, [], is_round=True)
            server.call(self.forget, [])
            notes["gathered"], server.held = 0, []
        if len(server.held) >= len(server.present) - 1 or not server.working:
            server.held = []

    def gather(self, server, replies, share):
        for name, change in server.mean_change(replies).items():
            if name in server.state:
                server.state[name] += share * change + 1e-3 * torch.randn(change.shape)
        server.charge(seconds=0.01 * (server.version % 2), bytes=10)

    def publish(self, server, replies):
        for name, change in server.state.items():
            server.weights[name] += change

    def forget(self, server, replies):
        self.start(server)


class LongestWaiting(flame.Policy):
    """A selector with a state: it takes those who have waited longest."""

    def choose(self, view, want, state):
        last = dict(state or {})
        chosen = sorted(view.free, key=lambda node: (last.get(node, -1), node))[:want]
        return sorted(chosen), last | dict.fromkeys(chosen, view.ordinal)

    def scores(self, state):
        return None


class Erratic(flame.SystemModel):
    """Draws the times, rates, watts and turns of jobs, and keeps both kinds of notes."""

    def apply(self, jobs):
        for job in jobs:
            job.notes["load"] = 0.5 * job.notes.get("load", 1) + job.rng.random()
            job.work_s *= job.notes["load"] * job.rng.exponential()
            job.down_mbit, job.up_mbit = job.rng.choice([None, 0.02, 0.1], 2)
            for phase in job.watts or ():
                job.watts[phase] *= job.rng.uniform(0.5, 2)
            if job.rng.random() < 0.5:
                job.send_at_s = job.ready_s + job.shared.get("pause_s", 0)
                job.shared["pause_s"] = job.work_s


class Resizing(Erratic):
    """Also draws the sizes of messages, and the server's time for a reply."""

    def apply(self, jobs):
        for job in jobs:
            down, up, server = job.rng.choice([0, 0.3, 1, 4], 3)
            job.down_bytes = down * job.down_bytes + job.rng.choice([0, 20])
            if not job.is_question:
                job.up_bytes, job.server_s = up * job.up_bytes, server / 20
        super().apply(jobs)


class Moody(flame.SystemModel):
    """Clients come and go by a Markov chain, whose steps are rounds unless it has `every_s`."""

    every_s: float | None = None
    share: float = 0.6

    def online(self, clients):
        is_drawn_again, is_on = clients.rng.random((2, clients.count)) < [[0.5], [self.share]]
        clients.notes["on"] = np.where(is_drawn_again, is_on, clients.notes.get("on", is_on))
        return clients.notes["on"]


class Harvesting(Moody):
    """They also need the joules that they gain in each step."""

    def online(self, clients):
        return super().online(clients) & (clients.joules < 0.3 * (1 + clients.step))


class Halving(flame.Policy):
    """A rate that halves with each step of staleness."""

    wants_running: ClassVar[bool] = False

    def weigh(self, view):
        return Weight(0.5**view.staleness)


class Fickle(flame.Policy):
    """A stop rule that ends a run by chance, drawn from the rounds and losses so far."""

    def reason(self, view):
        seen = repr([(each.round, each.loss) for each in view.evaluations])
        return "by chance" if Random(seen).random() < 0.3 else None
