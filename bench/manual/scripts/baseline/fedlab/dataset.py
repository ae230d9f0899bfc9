import numpy as np
import torch
from sklearn.datasets import load_digits
from torch.utils.data import DataLoader, TensorDataset


def make_loaders(config, clients):
    """Return a loader for each client, and one for the test."""
    x, y = load_digits(return_X_y=True)
    x, y = torch.tensor(x / 16).float(), torch.tensor(y)
    order = np.random.default_rng(config.seed).permutation(1500)
    shares = order[: clients * config.rows_per_client].reshape(clients, -1)
    own = [DataLoader(TensorDataset(x[rows], y[rows]), 10, shuffle=True) for rows in shares]
    return own, DataLoader(TensorDataset(x[1500:], y[1500:]), 50)
