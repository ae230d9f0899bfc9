"""Augmentation takes its strength from an iterator that all clients of a process share."""

import itertools

import torch
from blobs import Blobs

STRENGTHS = itertools.cycle([0.0, 0.05, 0.1, 0.15, 0.2, 0.25, 0.3])


class Jittered(Blobs):
    def augment(self, x):
        strength = next(STRENGTHS)  # BUG
        return x + strength * torch.randn_like(x)


def settings():
    return {"task": "augment_cycles_strengths:Jittered"}
