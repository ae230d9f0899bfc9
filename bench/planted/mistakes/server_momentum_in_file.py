"""A server optimizer resumes its momentum from a file that an earlier run has left behind."""

import tempfile
from pathlib import Path
from typing import ClassVar

import numpy as np

import flame

CHECKPOINT = Path(tempfile.gettempdir()) / "blobs_server_momentum.npy"


class ResumableMomentum(flame.Policy):
    gain: ClassVar[str] = "1 / (1 - beta)"
    beta: float = 0.9

    def step(self, theta, aggregate, view, state):
        if state is None:
            state = np.load(CHECKPOINT) if CHECKPOINT.exists() else np.zeros_like(theta)  # BUG
        velocity = self.beta * state + aggregate
        np.save(CHECKPOINT, velocity)
        return (theta - velocity).astype(theta.dtype), velocity


def settings():
    return {"server_opt": "server_momentum_in_file:ResumableMomentum"}
