"""Peers on a ring without a server: D-PSGD (arXiv 1705.09056) and AD-PSGD (arXiv 1710.06952).

flame's server keeps each peer's model, and only passes it on. So a job's download is free, and its
upload stands for the transfer between neighbours. Give `DirectLinks` as the system model, in place
of `network`. The curve scores the mean of the peers' latest models.
"""

import torch
from pydantic import NonNegativeFloat, PositiveFloat

import flame
from flame.errors import ConfigError


class DirectLinks(flame.SystemModel):
    """Each peer's uplink is the bottleneck. The sender's job pays for all radios that take part."""

    mbit: PositiveFloat = 10.0
    latency_s: NonNegativeFloat = 0.02

    def apply(self, jobs):
        for job in jobs:
            self.check(job)
            job.down_bytes, job.up_bytes = 0, job.controls["copies"] * job.up_bytes
            megabits = 8e-6 * job.up_bytes
            job.up_mbit = megabits / (self.latency_s + megabits / self.mbit)
            if job.watts:
                senders = job.controls["senders"] * job.watts["sending"]
                job.watts["sending"] = senders + 2 * job.watts["receiving"]

    def check(self, job):
        condition = job.condition
        if "copies" not in job.controls:
            raise ConfigError("`DirectLinks` has no server", "use it with `Ring` or `Gossip`")
        if condition.network != type(condition.network)():
            raise ConfigError("`network` would add to `DirectLinks`", "remove it")
        if condition.payload.up.type != "full" or condition.payload.wire_dtype != "f32":
            raise ConfigError("peers swap whole, unrounded models", "remove the setting `payload`")
        if condition.population.joins or condition.population.leaves or condition.clients < 3:
            raise ConfigError("a ring needs three or more peers that stay", "remove `population`")


class Ring(flame.Scheduler):
    """D-PSGD. A peer trains the mean of its own and its neighbours' models, and sends them the
    result. It waits only for these two. A round ends when all peers have finished it.
    """

    def start(self, server):  # neighbours are at most one round apart, so keep the last two
        shape = 2, server.clients
        server.state = {
            name: w.expand(*shape, *w.shape).clone() for name, w in server.weights.items()
        }

    def schedule(self, server):
        done = server.notes.setdefault("done", [0] * server.clients)  # the rounds of each peer
        for job in server.arrived:
            done[job.client] += 1
            server.call(self.publish, [job], done[job.client] % 2, waits=True)
            if min(done) > server.version:
                server.call(self.average, [], [each % 2 for each in done], is_round=True)
        server.held = {
            peer
            for peer in range(server.clients)
            if any(done[other] < done[peer] for other in self.around(server, peer))
        }

    def send(self, server, client):
        slot, peers = server.notes["done"][client] % 2, self.around(server, client)
        mixed = {name: models[slot, peers].mean(0) for name, models in server.state.items()}
        return flame.Message(mixed, controls={"copies": 2, "senders": 1})

    def publish(self, server, replies, slot):
        for name, models in server.state.items():
            models[slot, replies[0].client] = replies[0][name]

    def average(self, server, replies, slots):
        peers = range(server.clients)
        server.weights = {name: each[slots, peers].mean(0) for name, each in server.state.items()}

    def around(self, server, peer):
        return [(peer + step) % server.clients for step in (-1, 0, 1)]


class Gossip(flame.Scheduler):
    """AD-PSGD. A peer trains, and then swaps models with its left and right neighbour in turn. Both
    take the mean, and the peer adds its change. Nobody waits, and each swap is a round.
    """

    def start(self, server):
        server.state = {k: torch.stack([w] * server.clients) for k, w in server.weights.items()}

    def schedule(self, server):
        for job in server.arrived:
            side = server.notes[job.client] = -server.notes.get(job.client, 1)
            server.call(self.swap, [job], (job.client + side) % server.clients, is_round=True)

    def send(self, server, client):
        own = {name: models[client] for name, models in server.state.items()}
        return flame.Message(own, controls={"copies": 1, "senders": 2})

    def swap(self, server, replies, other):
        (reply,) = replies
        pair = [reply.client, other]
        for name, models in server.state.items():
            models[pair] = models[pair].mean(0)
            if name in server.buffer_names:  # adding a change could make a variance negative
                models[reply.client] = (models[reply.client] + reply[name]) / 2
            else:
                models[reply.client] += reply[name] - reply.message[name]
        server.weights = {name: models.mean(0) for name, models in server.state.items()}
        server.charge(bytes=sum(models[other].nbytes for models in server.state.values()))
