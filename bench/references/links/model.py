"""A SimPy model of clients on links. It imports nothing of flame.

Transfers are processes that wait for their bytes, and may end later than anybody expected. Times
are in seconds, sizes in bytes, and rates in bytes per second.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from math import inf
from pathlib import Path
from typing import Any

import simpy

Process = Generator[Any, Any]
Link = Callable[[simpy.Environment, int], Process]
"""Makes the process of a transfer of so many bytes."""


def recorded_link(file: Path, offset: float = 0.0) -> Link:
    """Return a link that walks through a file line by line, from `offset` seconds on."""
    rows = [[float(word) for word in line.split()] for line in file.read_text().splitlines()]

    def by_packets(env: simpy.Environment, size: int) -> Process:
        now_ms = round((env.now + offset) * 1e3, 6)
        for lap in count():
            for (ms,) in rows:
                if (at_ms := lap * rows[-1][0] + ms) >= now_ms:
                    size -= 1500
                    if size <= 0:
                        yield env.timeout((at_ms - now_ms) / 1e3)
                        return

    def by_throughput(env: simpy.Environment, size: int) -> Process:
        times = [at - rows[0][0] for at, _ in rows]
        ends, left = [*times[1:], 2 * times[-1] - times[-2]], float(size)
        for lap in count():
            for end, (_, mbit) in zip(ends, rows, strict=True):
                lasts, rate = lap * ends[-1] + end - offset - env.now, mbit * 1e6 / 8
                if lasts > 0 and lasts * rate >= left:
                    yield env.timeout(left / rate)
                    return
                if lasts > 0:
                    left -= lasts * rate
                    yield env.timeout(lasts)

    return by_packets if len(rows[0]) == 1 else by_throughput


class FairLink:
    """A link whose rate is divided max-min fairly whenever a transfer starts or ends."""

    def __init__(self, rate: float) -> None:
        self._rate, self._since, self._alarm = rate, 0.0, 0
        self._flows: list[_Flow] = []

    def behind(self, limit: float) -> Link:
        """Return the link of a client whose own line has this rate."""

        def transfer(env: simpy.Environment, size: int) -> Process:
            self._progress(env)
            self._flows.append(flow := _Flow(size, limit, env.event()))
            self._divide(env)
            yield flow.done

        return transfer

    def _progress(self, env: simpy.Environment) -> None:
        for flow in self._flows:
            flow.left -= flow.rate * (env.now - self._since)
            if flow.left < 1e-4:
                flow.done.succeed()
        self._flows = [flow for flow in self._flows if not flow.done.triggered]
        self._since = env.now

    def _divide(self, env: simpy.Environment) -> None:
        free, flows = self._rate, sorted(self._flows, key=lambda flow: flow.limit)
        for place, flow in enumerate(flows):
            flow.rate = min(flow.limit, free / (len(flows) - place))
            free -= flow.rate
        self._alarm += 1
        if flows:
            env.process(self._wake(env, min(flow.left / flow.rate for flow in flows), self._alarm))

    def _wake(self, env: simpy.Environment, after: float, alarm: int) -> Process:
        yield env.timeout(after)
        if alarm == self._alarm:
            self._progress(env)
            self._divide(env)


@dataclass
class _Flow:
    left: float
    limit: float
    done: simpy.Event
    rate: float = inf


@dataclass
class Client:
    work: float
    down: Link
    up: Link


def times_of_models(
    first: Sequence[Client],
    others: Iterator[Client] | None,
    *,
    size: int,
    latency: float,
    goal: int,
    at_arrival: bool,
    models: int,
) -> list[float]:
    """Return when each `goal` updates have arrived.

    first: the clients that start at time 0.
    others: those that take the free slots in turn; None if a client starts again itself.
    at_arrival: whether a slot is free when its update arrives, or only with the next model.
    """
    env = simpy.Environment()
    times: list[float] = []
    arrived: list[Client] = []
    finished = env.event()

    def train(client: Client) -> Process:
        yield from client.down(env, size)
        yield env.timeout(latency + client.work)
        yield from client.up(env, size)
        yield env.timeout(latency)
        arrived.append(client)
        freed = [client] if at_arrival else []
        if len(arrived) == goal:
            times.append(env.now)
            freed = freed or arrived.copy()
            arrived.clear()
        if len(times) < models:
            for each in freed:
                env.process(train(each if others is None else next(others)))
        elif not finished.triggered:
            finished.succeed()

    for client in first:
        env.process(train(client))
    env.run(finished)
    return times[:models]
