import argparse

import numpy as np
import torch
from sklearn.datasets import load_digits
from torch import nn
from torch.utils.data import TensorDataset, random_split


def parse_flags():
    parser = argparse.ArgumentParser()
    for name, default in {"users": 6, "frac": 0.5, "hidden": 16, "seed": 1, "world": "sim"}.items():
        parser.add_argument(f"--{name}", type=type(default), default=default)
    return parser.parse_args()


def load_data(args):
    """Return training and test data, and the rows of each user. All depend on the seed."""
    x, y = load_digits(return_X_y=True)
    whole = TensorDataset(torch.tensor(x / 16).float(), torch.tensor(y))
    train, test = random_split(whole, [1500, 297], torch.Generator().manual_seed(args.seed))
    rows = np.random.default_rng(args.seed).permutation(len(train))
    return train, test, np.array_split(rows, args.users)


class Mlp(nn.Sequential):
    def __init__(self, args):
        super().__init__(nn.Linear(64, args.hidden), nn.ReLU(), nn.Linear(args.hidden, 10))
