import numpy as np
import torch


class Corpus:
    """A million words, in which each is followed by one of a few others."""

    def __init__(self, words):
        steps = np.random.default_rng(0).integers(1, 4, 1_000_000)
        tokens = torch.from_numpy(steps.cumsum() % words)
        self.words, self.train, self.test = words, tokens[:900_000], tokens[900_000:]
