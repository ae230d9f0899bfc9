"""Fixtures: each broker is started once, and each test has its own run on it."""

from collections.abc import Iterator, Mapping, Sequence

import pytest

from .arms import Arm, Peer, connect, missing, open_arm

SLOTS = {"w0": ("t0", "t1")}
ARMS = [
    "loopback",
    pytest.param("embedded", marks=pytest.mark.real),
    pytest.param("mosquitto", marks=pytest.mark.real),
]


@pytest.fixture(scope="session", params=ARMS)
def arm(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Arm]:
    """Each broker in turn."""
    why = missing(request.param)
    if why:
        pytest.skip(why)
    opened, close = open_arm(request.param, tmp_path_factory.mktemp(request.param))
    yield opened
    close()


@pytest.fixture
def run(request: pytest.FixtureRequest) -> str:
    """A run name that no other test uses."""
    return f"r-{abs(hash(request.node.nodeid)):x}"


class Bench:
    """Creates the processes of one run, and closes them after the test."""

    def __init__(self, arm: Arm, run: str) -> None:
        self.arm, self.run = arm, run
        self.peers: list[Peer] = []

    def worker(
        self, name: str = "w0", nodes: tuple[str, ...] = ("t0", "t1"), **more: object
    ) -> Peer:
        """Return a worker that hosts `nodes`."""
        return self._keep(connect(self.arm, self.run, name, {name: nodes}, **more))  # type: ignore[arg-type]

    def server(self, slots: Mapping[str, Sequence[str]] = SLOTS, **more: object) -> Peer:
        """Return the process of the server. slots: the clients of each worker."""
        return self._keep(connect(self.arm, self.run, "aggregator", slots, **more))  # type: ignore[arg-type]

    def _keep(self, peer: Peer) -> Peer:
        self.peers.append(peer)
        return peer


@pytest.fixture
def bench(arm: Arm, run: str) -> Iterator[Bench]:
    """Creates processes of one run, and closes them afterwards."""
    made = Bench(arm, run)
    yield made
    for peer in made.peers:
        peer.transport.close()
