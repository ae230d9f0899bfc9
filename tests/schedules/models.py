"""SimPy models of published schedules. They import nothing of flame.

Clients are processes that sleep for their download, work and upload. A model returns the updates
that it aggregates, as (client, sent at, arrived at, staleness, commit), with times in ns.

To choose the same clients as flame, the models draw as its documentation says: each random number
is a hash of the seed and a path, and a uniform draw is a shuffle of the list of idle clients.
"""

from collections import defaultdict, namedtuple
from dataclasses import dataclass, field
from hashlib import blake2b
from math import ceil, inf, log, sqrt

import simpy

Update = namedtuple("Update", "client sent arrived staleness commit")
TICKS = 1000
"""SimPy's clock has so many ticks in a ns, so that what happens at once has a fixed order."""
ORDER = {"update": 0, "deadline": 400, "missed": 500}
"""The first tick of each kind of letter. Among equals, clients go by name."""


@dataclass
class Client:
    """work, transfer: ns of its training, and of each way. away: intervals (from, until)."""

    name: str
    samples: int
    work: int
    transfer: int
    away: list = field(default_factory=list)

    @property
    def round_trip(self):
        return self.work + 2 * self.transfer

    def is_there(self, time):
        return not any(start <= time < end for start, end in self.away)

    def stays(self, start, end):
        return self.is_there(start) and not any(start < gone < end for gone, _ in self.away)


def hashed(seed, *path):
    """Return a number in [0, 2^64)."""
    parts = [f"i{part}" if isinstance(part, int) else f"s{len(part)}:{part}" for part in path]
    text = ";".join([str(seed), *parts])
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest())


class Server:
    """What all models share: the clock, the clients' processes, and the list of idle clients."""

    def __init__(self, clients, seed):
        self.env, self.seed = simpy.Environment(), seed
        self.clients = {client.name: client for client in clients}
        self.mail = simpy.Store(self.env)
        self.there = {client.name for client in clients if client.is_there(0)}
        self.idle = list(self.clients)
        for name in sorted(self.clients.keys() - self.there):
            self.take_idle(name)
        self.busy, self.updates = {}, []
        self.version = self.selections = self.looked = 0

    @property
    def now(self):
        return self.env.now // TICKS

    def run(self, count):
        self.env.run(self.env.process(self.serve(count)))
        return self.updates[:count]

    def post(self, time, order, letter):
        try:
            yield self.env.timeout(time * TICKS + order - self.env.now)
            self.mail.put(letter)
        except simpy.Interrupt:
            pass

    def start(self, name):
        """Let a client train. One that is away at any time of its upload is missed."""
        client = self.clients[name]
        arrives = self.now + client.round_trip
        kind = "update" if client.stays(arrives - client.transfer, arrives) else "missed"
        letter = (kind, name, self.now, self.version)
        order = ORDER[kind] + list(self.clients).index(name)
        self.take_idle(name)
        self.busy[name] = self.env.process(self.post(arrives, order, letter))

    def finish(self, name):
        process = self.busy.pop(name)
        if process.is_alive:
            process.interrupt()
        if name in self.there:
            self.idle.append(name)

    def take_idle(self, name):
        self.idle[self.idle.index(name)] = self.idle[-1]
        self.idle.pop()

    def look_around(self):
        """Learn who has come and gone since the last look."""
        changes = sorted(
            (time, client.name)
            for client in self.clients.values()
            for interval in client.away
            for time in interval
            if self.looked < time <= self.now
        )
        self.looked = self.now
        for name in dict.fromkeys(name for _, name in changes):
            if self.clients[name].is_there(self.now) != (name in self.there):
                self.there ^= {name}
                if name not in self.busy:
                    (self.idle.append if name in self.there else self.take_idle)(name)

    def shuffled(self):
        names = list(self.idle)
        for place in range(len(names)):
            draw = hashed(self.seed, "select", self.selections, place)
            other = place + draw % (len(names) - place)
            names[place], names[other] = names[other], names[place]
        return names

    def choose(self, count):
        return self.shuffled()[:count]

    def ask(self, count):
        for name in sorted(self.choose(count)):
            self.start(name)
        self.selections += 1

    def aggregate(self, name, sent, version):
        self.updates.append(Update(name, sent, self.now, self.version - version, self.version))


class FedBuff(Server):
    """`concurrency` clients train at all times, and every `buffer` updates make a new model.

    With a buffer of one this is FedAsync.
    """

    def __init__(self, clients, seed, concurrency, buffer):
        super().__init__(clients, seed)
        self.concurrency, self.buffer = concurrency, buffer

    def serve(self, count):
        self.ask(self.concurrency)
        while len(self.updates) < count:
            _, name, sent, version = yield self.mail.get()
            self.aggregate(name, sent, version)
            self.finish(name)
            if len(self.updates) % self.buffer == 0:
                self.version += 1
            self.ask(1)


class FedAvg(Server):
    """Rounds that ask `factor` times `goal` clients, and take the first `goal`, or those that come
    within `deadline` ns. The others are dropped.
    """

    def __init__(self, clients, seed, goal, factor=1, deadline=None):
        super().__init__(clients, seed)
        self.goal, self.asked, self.deadline = goal, ceil(factor * goal), deadline

    def serve(self, count):
        while len(self.updates) < count:
            before = set(self.busy)
            self.ask(self.asked)
            pending = [name for name in self.busy if name not in before]
            assert len(pending) == self.asked, "the model needs more clients that are there"
            taken = yield from self.collect(pending)
            self.give_up(pending, taken)
            for name in taken:
                self.finish(name)
            self.version += bool(taken)
            self.look_around()

    def collect(self, pending):
        """Wait for the end of the round. Returns who has sent an update."""
        taken, fresh, timer = [], 0, None
        if self.deadline:
            letter = ("deadline", None, None, None)
            end = self.now + self.deadline
            timer = self.env.process(self.post(end, ORDER["deadline"], letter))
        while pending and fresh < self.goal:
            self.look_around()
            kind, name, sent, version = yield self.mail.get()
            if kind == "deadline":
                return taken
            if kind == "update":
                self.aggregate(name, sent, version)
                taken.append(name)
                fresh += name in pending
            else:
                self.finish(name)
            if name in pending:
                pending.remove(name)
        if timer:
            timer.interrupt()
        return taken

    def give_up(self, stragglers, taken):
        for name in stragglers:
            self.finish(name)


class Refl(FedAvg):
    """Clients that will soon be away come first, a client rests for five rounds, and stragglers go
    on: their updates are added to the round in which they come.
    """

    def __init__(self, clients, seed, goal):
        super().__init__(clients, seed, goal, 1.3)
        self.last_asked, self.began, self.window = {}, 0, 0

    def give_up(self, stragglers, taken):
        pass

    def choose(self, count):
        took, self.began = self.now - self.began, self.now
        self.window = 0.75 * took + 0.25 * self.window if self.window else took
        names = self.shuffled()
        rested = [name for name in names if self.version - self.last_asked.get(name, -inf) > 5]
        tired = sorted((name for name in names if name not in rested), key=self.last_asked.get)
        chosen = (sorted(rested, key=self.leaves_soon, reverse=True) + tired)[:count]
        self.last_asked |= dict.fromkeys(chosen, self.version)
        return chosen

    def leaves_soon(self, name):
        window = round(self.window)
        end = self.now + window
        stays = self.clients[name].stays
        is_noticed = hashed(self.seed, "forecast", name, self.now) < 0.9 * 2**64
        return is_noticed and stays(self.now, end) and not stays(end, end + window)


class Oort(FedAvg):
    """Oort with the defaults of its code.

    loss: of a sample, given the client, the model version and how many it has trained on before.
    most_samples: steps times batch size.
    """

    def __init__(self, clients, seed, goal, loss, most_samples):
        super().__init__(clients, seed, goal, 1.3)
        self.loss, self.most_samples = loss, most_samples
        self.reward, self.heard_in = {}, {}
        self.exploration, self.percentile = 0.9, 10
        self.exploited, self.gains = [], defaultdict(float)

    def give_up(self, stragglers, taken):
        super().give_up(stragglers, taken)
        reported = {name: self.utility(name) for name in taken}
        rewards = reported | dict.fromkeys(stragglers, sum(reported.values()) / len(reported))
        self.reward |= rewards
        self.heard_in |= dict.fromkeys(rewards, self.version + 1)
        gained = [rewards[name] for name in self.exploited if name in rewards]
        self.gains[self.version + 1] = sum(gained) / (len(gained) + 1e-4)

    def utility(self, name):
        used = min(self.clients[name].samples, self.most_samples)
        squares = [self.loss(name, self.version, number) ** 2 for number in range(used)]
        return used * sqrt(sum(squares) / used)

    def pace(self, round_):
        if round_ < 40 or round_ % 20:
            return
        before = sum(self.gains[past] for past in range(round_ - 40, round_ - 20))
        now = sum(self.gains[past] for past in range(round_ - 20, round_))
        if abs(now - before) <= 0.1 * before:
            self.percentile = min(100, self.percentile + 5)
        elif abs(now - before) >= 5 * before:
            self.percentile = max(5, self.percentile - 5)

    def penalty(self, name):
        durations = sorted(client.round_trip for client in self.clients.values())
        preferred = durations[int(len(durations) * self.percentile / 100)]
        return min(1, preferred / self.clients[name].round_trip) ** 2

    def scores(self, known, round_):
        rewards = sorted(self.reward[name] for name in known)
        least, clip = 0.999 * rewards[0], rewards[int(0.98 * len(rewards))]
        scores = {}
        for name in known:
            utility = (min(self.reward[name], clip) - least) / (rewards[-1] - least)
            uncertainty = sqrt(0.1 * log(round_) / self.heard_in[name])
            scores[name] = (utility + uncertainty) * self.penalty(name)
        return scores

    def choose(self, count):
        round_ = self.version + 1
        self.pace(round_)
        self.exploration = max(0.95 * self.exploration, 0.2)
        share = self.exploration if len(self.reward) < len(self.clients) else 0
        known = [name for name in self.idle if name in self.reward]
        wanted = min(int(count * (1 - share)), len(known))
        self.exploited = []
        if wanted:
            scores = self.scores(known, round_)
            cut_off = 0.7 * min(sorted(scores.values(), reverse=True)[: wanted + 1])
            self.exploited = self.draw(scores, cut_off, wanted, "exploit")
        chosen = list(self.exploited)
        sizes = {
            name: min(self.clients[name].samples, self.most_samples) * self.penalty(name)
            for name in self.idle
            if name not in self.reward
        }
        if sizes and (wanted := count - len(chosen)):
            cut_off = min(sorted(sizes.values(), reverse=True)[: 5 * wanted])
            chosen += self.draw(sizes, cut_off, wanted, "explore")
        others = {name: 1 for name in known if name not in chosen}
        return chosen + self.draw(others, 0, count - len(chosen), "fill")

    def draw(self, weights, cut_off, count, purpose):
        """Sample without replacement, by weight, among those that reach the cut-off."""

        def race(name):
            uniform = (hashed(self.seed, "select", self.selections, purpose, name) + 1) / 2**64
            return log(uniform) / weights[name]

        candidates = [name for name in weights if weights[name] >= cut_off]
        return sorted(candidates, key=race, reverse=True)[:count]
