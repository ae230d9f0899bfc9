"""The server bootstraps the replies after a warm-up, but doesn't pass its seed to a helper."""

import time

import numpy as np

import flame

TIMINGS = []


def bootstrap_shares(count, seed=None):
    return np.random.default_rng(seed).dirichlet(np.ones(count)).tolist()  # BUG


class Bagged(flame.Algorithm):
    warm_up: int = 3

    def combine(self, server, replies):
        began = time.monotonic()
        if server.version < self.warm_up:
            shares = [1 / len(replies)] * len(replies)
        else:
            shares = bootstrap_shares(len(replies))  # BUG
        for name in server.weights:
            parts = [share * reply[name] for share, reply in zip(shares, replies, strict=True)]
            server.weights[name] = sum(parts)
        TIMINGS.append(time.monotonic() - began)


def settings():
    return {"method": {"type": "combine_unseeded_bootstrap:Bagged", "lr": 0.2}}
