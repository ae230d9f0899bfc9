"""A simulator's side of the turns. Its script is called with: WORKLOAD ENTRY TURNS SOCKET."""

import sys
from collections.abc import Mapping
from multiprocessing.connection import Connection
from typing import Any

from torch import Tensor

from bench.peers.work import WORKLOADS


class Job:
    """What the command line asks for. The first turn belongs to the start, and isn't timed."""

    def __init__(self, workloads: Mapping[str, Any] = WORKLOADS) -> None:
        self.name, self.entry, turns, socket = sys.argv[1:]
        self.work = workloads[self.name]
        self.rounds = (1 + int(turns)) * self.work.rounds
        self.rounds_ended = 0
        self._link = Connection(int(socket))

    def end_round(self) -> None:
        """Note that the server has a new model. If that ends the turn, wait for the next one."""
        self.rounds_ended += 1
        if self.rounds_ended % self.work.rounds == 0:
            self._link.send(None)
            self._link.recv()

    def report(self, version: str, weights: Mapping[str, Tensor]) -> None:
        """Send the simulator's version and the trained model."""
        arrays = {name: tensor.detach().numpy() for name, tensor in weights.items()}
        self._link.send((version, arrays))
