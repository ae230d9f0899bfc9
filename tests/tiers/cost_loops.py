"""Plain loops for the time, bytes and joules of the examples in examples/tiers, without flame.

Each returns a row for each model, with what was spent until then: energy as it is spent, a download
when it is sent, and any other transfer when it has arrived.
"""

import heapq
import math
from dataclasses import dataclass, field

WEIGHTS, SIZE = 4810, 19_240  # of the perceptron 64-64-10, and its bytes
FRONT, WIDTH = 16_640, 64  # the bytes of its first layer, and that layer's outputs
JUST_AFTER = 1e-7


@dataclass
class Fleet:
    """job_s: each client's computing. up_mbit: clients get these links in turn."""

    job_s: list[float]
    latency_s: float
    down_mbit: float
    up_mbit: list[float]
    watts: dict[str, float]

    def down_s(self, size):
        return seconds(size, self.down_mbit, self.latency_s)

    def up_s(self, size, client):
        return seconds(size, self.up_mbit[client % len(self.up_mbit)], self.latency_s)


def seconds(size, mbit, latency_s):
    return latency_s + 8 * size / (1e6 * mbit)


@dataclass
class Book:
    """What was spent. Its methods return when the thing that they add is over."""

    fleet: Fleet
    spans: list = field(default_factory=list)
    moved: list = field(default_factory=list)

    def spend(self, phase, begin, length):
        self.spans.append((begin, begin + length, self.fleet.watts[phase]))
        return begin + length

    def download(self, begin, size):
        self.moved.append((begin + JUST_AFTER, "downlink", size))
        return self.spend("receiving", begin, self.fleet.down_s(size))

    def upload(self, begin, size, client):
        end = self.spend("sending", begin, self.fleet.up_s(size, client))
        self.moved.append((end, "uplink", size))
        return end

    def job(self, begin, client, down, work_s, up):
        return self.upload(self.spend("computing", self.download(begin, down), work_s), up, client)

    def wait_for_all(self, ends, more_s=0.0):
        for end in ends:
            self.spend("waiting", end, max(ends) + more_s - end)
        return max(ends) + more_s

    def row(self, time):
        joules = sum(watts * max(0, min(end, time) - begin) for begin, end, watts in self.spans)
        row = {"time": time, "energy": joules}
        for at, link, size in self.moved:
            row[link] = row.get(link, 0) + size * (at <= time + 1e-9)
        return row


def edges(fleet, models, *, edge_rounds, cloud_mbit, cloud_latency_s, cloud_waits):
    """A client waits from its upload until its edge's mean is taken, or the cloud's after that."""
    book, count = Book(fleet), len(cloud_mbit)
    hop_s = [seconds(SIZE, mbit, cloud_latency_s) for mbit in cloud_mbit]
    members = [range(edge, len(fleet.job_s), count) for edge in range(count)]

    def reaches_cloud(edge, now):
        for _ in range(edge_rounds):
            ends = [book.job(now, i, SIZE, fleet.job_s[i], SIZE) for i in members[edge]]
            now = book.wait_for_all(ends)
        book.moved.append((now + hop_s[edge], "server_bytes", SIZE))
        return now + hop_s[edge]

    def wait_for_cloud(edge, until):
        sent = due[edge] - hop_s[edge]
        book.spend("waiting", sent, until - sent)
        book.spans += book.spans[-1:] * (len(members[edge]) - 1)

    due, times = {edge: reaches_cloud(edge, 0) for edge in range(count)}, []
    while len(times) < models:
        merged = [*due] if cloud_waits else [min(due, key=due.get)]
        times.append(max(due[edge] for edge in merged))
        for edge in merged:
            wait_for_cloud(edge, times[-1])
            book.moved.append((times[-1] + JUST_AFTER, "server_bytes", SIZE))
            due[edge] = reaches_cloud(edge, times[-1] + hop_s[edge])
    for edge, until in due.items():
        wait_for_cloud(edge, until)
    return [*map(book.row, times)]


def ckks(fleet, models, *, goal, slots, ciphertext_bytes, down_share, crypt_s, add_s):
    """A `buffer_size` below the number of clients gives FedBuff, whose clients go on at once."""
    book, pieces, clients = Book(fleet), math.ceil(WEIGHTS / slots), len(fleet.job_s)
    size, due, free_s, times, buffer, has = pieces * ciphertext_bytes, [], 0.0, [], [], {}
    model = pieces * round(down_share * ciphertext_bytes)

    def start(client, now):
        down, has[client] = model * (has.get(client) != len(times)), len(times)
        work_s = fleet.job_s[client] + pieces * crypt_s
        heapq.heappush(due, (book.job(now, client, down, work_s, size), client))

    for client in range(clients):
        start(client, 0.0)
    while len(times) < models:
        arrived, client = heapq.heappop(due)
        buffer.append((arrived, client))
        if len(buffer) == goal:
            times.append(free_s := max(free_s, arrived) + goal * pieces * add_s)
        if goal < clients:
            start(client, max(arrived, free_s))
        elif len(buffer) == goal:
            for at, each in buffer:
                book.spend("waiting", at, free_s - at)
                start(each, free_s)
        buffer = buffer if len(buffer) < goal else []
    return [*map(book.row, times)]


def exchanged_bytes(clients, numbers):
    """Return (down, up) of the four exchanges of secure aggregation, without the model."""
    masked = math.ceil(numbers * math.ceil(math.log2(clients * (2**16 - 1) + 1)) / 8)
    others = 64 * (clients - 1)
    return [(0, 64), (others, others), (others, masked), (0, 32 * clients)]


def secure_aggregation(fleet, models, *, goal, agree_s, mask_s):
    """Each of four exchanges waits for all who are left. The third takes only the first `goal`."""
    book, clients, now, rows = Book(fleet), len(fleet.job_s), 0.0, []
    for _ in range(models):
        left = range(clients)
        for exchange, (down, up) in enumerate(exchanged_bytes(clients, WEIGHTS)):
            own, ends = {client: Book(fleet) for client in left}, {}
            for i in left:
                masking_s = fleet.job_s[i] + clients * WEIGHTS * mask_s
                work_s = [0, 2 * (clients - 1) * agree_s, masking_s, 0][exchange]
                ends[i] = own[i].job(now, i, down + SIZE * (exchange == 0), work_s, up)
            left = sorted(ends, key=ends.get)[: goal if exchange == 2 else None]
            now = ends[left[-1]]
            for i, part in own.items():
                part.spend("waiting", ends[i], max(0, now - ends[i]))
                book.spans += [(a, min(b, now), watts) for a, b, watts in part.spans if a < now]
                book.moved += [each for each in part.moved if each[0] <= now]
        server_s = goal * (1 + clients - goal) * WEIGHTS * mask_s
        rows.append(book.row(now := book.wait_for_all([now] * goal, server_s)))
    return rows


def split(fleet, models, *, batch_size, exchanges, server_s):
    """`job_s` is a step of the first layer: a third forward, and two thirds backward."""
    book, now, times = Book(fleet), 0.0, []
    gradient, activations = 4 * batch_size * WIDTH, batch_size * (4 * WIDTH + 8)
    for _ in range(models):
        ends = []
        for client, step_s in enumerate(fleet.job_s):
            at = book.download(now, FRONT)
            for _ in range(exchanges):
                at = book.upload(book.spend("computing", at, step_s / 3), activations, client)
                at = book.download(book.spend("waiting", at, server_s), gradient)
                at = book.spend("computing", at, step_s * 2 / 3)
            ends.append(book.upload(at, FRONT, client))
        times.append(now := book.wait_for_all(ends))
    return [*map(book.row, times)]


def ring(fleet, models):
    """Both copies share the sender's uplink, while both neighbours' radios receive."""
    book, peers = Book(fleet), len(fleet.job_s)
    starts, times = [0.0] * peers, []
    for _ in range(models + peers):  # fast peers are up to half the ring ahead
        sent = []
        for peer in range(peers):
            at = book.spend("computing", starts[peer], fleet.job_s[peer])
            sent.append(book.upload(at, 2 * SIZE, peer))
            for _ in "left", "right":
                book.spend("receiving", at, sent[-1] - at)
        starts = [max(sent[i - 1], sent[i], sent[(i + 1) % peers]) for i in range(peers)]
        for peer in range(peers):
            book.spend("waiting", sent[peer], starts[peer] - sent[peer])
        times.append(max(starts))
    return [*map(book.row, times[:models])]


def gossip(fleet, models):
    """The two copies of a swap cross, so both radios send and receive."""
    book, swap_s, ends = Book(fleet), fleet.up_s(SIZE, 0), []
    for peer, job_s in enumerate(fleet.job_s):
        now = 0.0
        for _ in range(models):
            ends.append(now := book.upload(book.spend("computing", now, job_s), SIZE, peer))
            book.moved.append((now, "server_bytes", SIZE))
            for phase in "sending", "receiving", "receiving":
                book.spend(phase, now - swap_s, swap_s)
    return [*map(book.row, sorted(ends)[:models])]
