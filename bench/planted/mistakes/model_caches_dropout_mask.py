"""A layer caches its random mask by shape, so the first job of a process decides it."""

import functools

import torch
from blobs import Blobs
from torch import nn


@functools.cache  # BUG
def keep_mask(shape, keep):
    return torch.bernoulli(torch.full(shape, keep)) / keep


class CheapDropout(nn.Module):
    def forward(self, x):
        if not self.training:
            return x
        return x * keep_mask(tuple(x.shape), 0.8)  # BUG


class Masked(Blobs):
    def model(self):
        return nn.Sequential(nn.Linear(16, 32), nn.ReLU(), CheapDropout(), nn.Linear(32, 10))


def settings():
    return {"task": "model_caches_dropout_mask:Masked"}
