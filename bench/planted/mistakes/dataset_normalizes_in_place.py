"""A dataset normalizes a view of its storage, so a row shrinks each time that it is read."""

import torch
from blobs import Blobs


class Rows(torch.utils.data.Dataset):
    def __init__(self, x, y):
        self.x, self.y = torch.tensor(x), torch.tensor(y)
        self.scale = self.x.std()

    def __len__(self):
        return len(self.y)

    def __getitem__(self, index):
        row = self.x[index]
        row /= self.scale  # BUG
        return row, self.y[index]


class Normalized(Blobs):
    def train(self):
        return Rows(*super().train())

    def test(self):
        x, y = super().test()
        return x / x.std(), y


def settings():
    return {"task": "dataset_normalizes_in_place:Normalized"}
