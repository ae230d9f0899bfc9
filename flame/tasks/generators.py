"""The global random generators of a process."""

import pickle
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np


@contextmanager
def keep_generators() -> Iterator[None]:
    """Restore the state of Python's, NumPy's and torch's global generators afterwards."""
    torch, state = sys.modules.get("torch"), np.random.get_state()
    other = torch.default_generator.get_state() if torch else None
    own = random.getstate()
    try:
        yield
    finally:
        random.setstate(own)
        np.random.set_state(state)
        if torch:
            torch.default_generator.set_state(other)


def generator_states(device: str = "cpu") -> list[object]:
    """Return a value that changes whenever one of the global generators is used."""
    states: list[object] = [random.getstate(), pickle.dumps(np.random.get_state())]
    if torch := sys.modules.get("torch"):
        states.append(torch.default_generator.get_state().numpy().tobytes())
        if device != "cpu":
            state = torch.get_device_module(device.partition(":")[0]).get_rng_state(device)
            states.append(state.numpy().tobytes())
    return states


class GeneratorWatch:
    """Notices draws in the server, which in a real run shares the generators with a thread."""

    def __init__(self) -> None:
        self._states = generator_states()

    def finding(self, who: str) -> str | None:
        """Say if a global generator was used since this was made."""
        if generator_states()[: len(self._states)] == self._states:
            return None
        return f"{who} draws from a global generator, which isn't seeded there"


def seed_generators(seed: int) -> None:
    """Set the global generators of Python, NumPy, and torch on the CPU."""
    random.seed(seed)
    np.random.seed(seed % 2**32)
    if "torch" in sys.modules:
        # torch.manual_seed also seeds devices, which takes 1 ms: it formats a stack trace
        sys.modules["torch"].default_generator.manual_seed(seed % 2**63)


@contextmanager
def seeded(seed: int) -> Iterator[None]:
    """Draw the same in every process, without changing what is drawn afterwards."""
    with keep_generators():
        seed_generators(seed)
        yield
