"""Four schedulers as SimPy processes, with a plain training loop. Times are in nanoseconds.

They take from flame only the world: the factor of a client's speed in a round, and who was drawn.
Each client has one batch, so no order of samples matters.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from math import floor, inf

import simpy
import torch
from torch import nn
from torch.nn.functional import cross_entropy

import flame
from flame.config.fleet.speed import SpeedVariation

SIZES = [12, 20, 9, 16, 14, 18]
STEP_S = [0.011_003, 0.017_041, 0.029_107, 0.041_233, 0.073_571, 0.131_917]
"""No two replies arrive at the same time, for which SimPy has another order than flame."""
LATENCY_S, DOWN_MBIT, UP_MBIT, LR, SEED = 0.003, 2.0, 0.5, 0.2, 3
X = torch.randn(150, 8, generator=torch.Generator().manual_seed(0), dtype=torch.float64)
Y = X[:, :3].argmax(1)


def network():
    model = nn.Sequential(nn.Linear(8, 9), nn.Tanh(), nn.Linear(9, 6), nn.Tanh(), nn.Linear(6, 3))
    draws = torch.Generator().manual_seed(1)
    for weight in model.double().parameters():
        weight.data = 0.4 * torch.randn(weight.shape, generator=draws, dtype=torch.float64)
    return model


def data(client):
    rows = slice(sum(SIZES[:client]), sum(SIZES[: client + 1]))
    return X[rows], Y[rows]


class Tiny(flame.Task):
    def model(self):
        return network()

    def client_train(self, client):
        return data(client)

    def test(self):
        return X[100:], Y[100:]


def condition(method, rounds, sd=None, **more):
    usual = {
        "task": Tiny(),
        "clients": len(SIZES),
        "seed": SEED,
        "delays": {"values": STEP_S},
        "speed_variation": sd and {"sd": sd},
        "network": {"seconds": LATENCY_S, "down_mbit": DOWN_MBIT, "up_mbit": UP_MBIT},
        "stop": {"rounds": rounds},
    }
    return flame.Condition(method=method, **usual | more)


def size(tensors):
    return sum(each.nbytes for each in tensors)


def transfer(count, mbit):
    return round(LATENCY_S * 1e9) + round(count * 8000 / mbit)


def train(start, client, steps, first=0, pull=0.0):
    model, (x, y) = network(), data(client)
    for weight, value in zip(model.parameters(), start, strict=True):
        weight.data = value.clone()
    trained = [*model.parameters()][first:]
    for _ in range(steps):
        gradients = torch.autograd.grad(cross_entropy(model(x), y), trained)
        for weight, gradient, sent in zip(trained, gradients, start[first:], strict=True):
            weight.data -= LR * (gradient + pull * (weight.data - sent))
    return [weight.data for weight in model.parameters()]


class World:
    """models: the time and the weights of each new one. events: how often what has happened."""

    def __init__(self, rounds, sd):
        self.env, self._rounds = simpy.Environment(), rounds
        self._speed, self._end = sd and SpeedVariation(sd=sd), self.env.event()
        self.weights = [weight.data for weight in network().parameters()]
        self.models, self.events = [], defaultdict(int)
        self._jobs = defaultdict(int)

    @property
    def version(self):
        return len(self.models)

    def trip(self, client, steps, *, share=1.0, down=None, up=None, varies=True):
        work = round(STEP_S[client] * 1e9 * steps * share)
        if self._speed and varies:
            earlier = self._jobs[client, self.version]
            self._jobs[client, self.version] += 1
            work = self._speed.vary(work, SEED, f"t{client}", self.version, 0, earlier)
        whole = size(self.weights)
        return transfer(down or whole, DOWN_MBIT) + work + transfer(up or whole, UP_MBIT)

    def publish(self, weights):
        if self.version < self._rounds:
            self.weights = weights
            self.models.append((self.env.now, weights))
            if self.version == self._rounds:
                self._end.succeed()

    def run(self, processes):
        for process in processes:
            self.env.process(process)
        self.env.run(self._end)
        return self


def moved(weights, changes):
    """changes: a factor, and the weights before and after a client's training."""
    for factor, before, after in changes:
        weights = [w + factor * (b - a) for w, a, b in zip(weights, before, after, strict=True)]
    return weights


def papaya(rounds, sd, *, steps, goal, most):
    world, buffer, working = World(rounds, sd), [], {}

    def client(number):
        while True:
            start, version = world.weights, world.version
            working[number] = world.env.active_process, version
            try:
                yield world.env.timeout(world.trip(number, steps))
            except simpy.Interrupt:
                world.events["cancelled"] += 1
                continue
            del working[number]
            rate = (1 + world.version - version) ** -0.5
            buffer.append((rate, SIZES[number], start, train(start, number, steps)))
            if len(buffer) == goal:
                total = sum(each[1] for each in buffer)
                world.publish(moved(world.weights, [(r * n / total, *w) for r, n, *w in buffer]))
                buffer.clear()
                for process, since in working.values():
                    if world.version - since > most:
                        process.interrupt()

    return world.run(map(client, range(len(SIZES))))


def fedat(rounds, sd, *, steps, tiers, pull, draws):
    """draws: for each tier, the clients of its rounds."""
    world = World(rounds, sd)
    models, counts = [world.weights] * len(tiers), [0] * len(tiers)

    def tier(number):
        for clients in draws[number]:
            assert set(clients) <= set(tiers[number])
            start, total = world.weights, sum(SIZES[client] for client in clients)
            yield world.env.timeout(max(world.trip(client, steps) for client in clients))
            changes = [
                (SIZES[c] / total, start, train(start, c, steps, pull=pull)) for c in clients
            ]
            models[number] = moved(start, changes)
            counts[number] += 1
            zero, shares = [0 * w for w in start], [n / sum(counts) for n in reversed(counts)]
            world.publish(moved(zero, [(s, zero, m) for s, m in zip(shares, models, strict=True)]))

    return world.run(map(tier, range(len(tiers))))


def timelyfl(rounds, sd, *, steps, kth, cohorts):
    world = World(rounds, sd)

    def plan(client, interval):
        """Return the steps, the first trained tensor, and how `trip` times them."""
        if world.trip(client, steps, varies=False) <= interval:
            times = 1
            while world.trip(client, (times + 1) * steps, varies=False) <= interval:
                times += 1
            world.events["more work"] += times > 1
            return times * steps, 0, {}
        whole = size(world.weights)
        for first in (0, 2, 4):
            part = size(world.weights[first:])
            how = {"share": part / whole, "down": whole + 8, "up": part}
            if world.trip(client, steps, **how, varies=False) <= interval:
                break
        world.events["partial"] += 1
        return steps, first, how

    def server():
        for cohort in cohorts:
            interval = sorted(world.trip(each, steps, varies=False) for each in cohort)[kth - 1]
            start, replies = world.weights, []
            for client in cohort:
                taken, first, how = plan(client, interval)
                if world.trip(client, taken, **how) <= interval:
                    replies.append((SIZES[client], first, train(start, client, taken, first)))
            world.events["cancelled"] += len(cohort) - len(replies)
            yield world.env.timeout(interval)
            new = []
            for place, old in enumerate(start):
                own = [(n, weights[place]) for n, first, weights in replies if first <= place]
                new.append(sum(n * w for n, w in own) / sum(n for n, _ in own) if own else old)
            if replies:
                world.publish(new)

    return world.run([server()])


@dataclass
class Group:
    expected: float
    latest: float
    working: list = field(default_factory=list)
    arrived: list = field(default_factory=list)
    updates: list = field(default_factory=list)
    is_open: bool = True


class Compass:
    """FedCompass with an object and a timer for each group. Its times are seconds."""

    def __init__(self, world, least, most, slack):
        self.world, self.least, self.most, self.slack = world, least, most, slack
        self.speed, self.groups, self.late, self.resume = {}, [], [], {}

    def client(self, number):
        world, steps, group = self.world, self.most, None
        while True:
            start, version, began = world.weights, world.version, world.env.now
            yield world.env.timeout(world.trip(number, steps))
            update, took = (version, start, train(start, number, steps)), world.env.now - began
            pace = took / 1e9 / steps
            self.speed[number] = 0.1 * self.speed.get(number, pace) + 0.9 * pace
            if group is None:
                self.aggregate([update])
            elif not group.is_open:
                world.events["late"] += 1
                self.late.append(update)
            else:
                group.working.remove(number)
                group.arrived.append(number)
                group.updates.append(update)
                self.resume[number] = world.env.event()
                if not group.working:
                    self.close(group)
                steps, group = yield self.resume[number]
                continue
            steps, group = self.assign(number)

    def aggregate(self, updates):
        world, scale = self.world, 0.9 / len(SIZES)
        changes = [(scale / (1 + world.version - v) ** 0.5, *weights) for v, *weights in updates]
        world.publish(moved(world.weights, changes))

    def close(self, group):
        group.is_open = False
        self.groups.remove(group)
        if group.arrived:
            self.world.events["groups of several"] += len(group.arrived) > 1
            self.aggregate(self.late + group.updates)
            self.late = []
        for number in sorted(group.arrived, key=self.speed.get):
            self.resume[number].succeed(self.assign(number))

    def timer(self, group):
        yield self.world.env.timeout(round(group.latest * 1e9) - self.world.env.now)
        if group.is_open:
            self.world.events["closed by timer"] += bool(group.arrived)
            self.close(group)

    def assign(self, number):
        now, speed = self.world.env.now / 1e9, self.speed[number]
        steps, chosen = -inf, None
        for group in self.groups:
            fitting = floor((group.expected - now) / speed)
            if max(self.least, steps) <= fitting <= self.most:
                steps, chosen = fitting, group
        if chosen is None:
            for group in self.groups:
                fastest = min(self.speed[each] for each in group.working + group.arrived)
                aligned = floor((group.latest + self.most * fastest - now) / speed)
                steps = max(steps, aligned) if aligned <= self.most else steps
            steps = self.most if steps < 0 else max(steps, self.least)
            chosen = Group(now + steps * speed, now + self.slack * steps * speed)
            self.groups.append(chosen)
            self.world.env.process(self.timer(chosen))
        chosen.working.append(number)
        return steps, chosen


def fedcompass(rounds, sd, **settings):
    world = World(rounds, sd)
    return world.run(map(Compass(world, **settings).client, range(len(SIZES))))
