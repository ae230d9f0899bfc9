"""As `mnist` of pytorch/examples: `main()` parses the flags, and builds loaders with workers."""

import argparse

import torch
from sklearn.datasets import load_digits
from torch import nn
from torch.utils.data import DataLoader, Dataset

import flame


class Digits(Dataset):
    def __init__(self, rows, transform):
        digits = load_digits()
        self.images, self.labels, self.transform = (
            digits.images[rows],
            digits.target[rows],
            transform,
        )

    def __len__(self):
        return len(self.labels)

    def __getitem__(self, row):
        return self.transform(self.images[row]), int(self.labels[row])


class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.features = nn.Sequential(nn.Conv2d(1, 8, 3), nn.ReLU(), nn.MaxPool2d(2), nn.Flatten())
        self.head = nn.Sequential(nn.Dropout(0.2), nn.Linear(72, 10), nn.LogSoftmax(1))

    def forward(self, images):
        return self.head(self.features(images))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--batch-size", type=int, default=32)
    parser.add_argument("--epochs", type=int, default=2)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--world", default="sim")
    args = parser.parse_args()
    torch.manual_seed(args.seed)
    device = torch.device("cpu")

    def scaled(image):
        return torch.tensor(image[None] / 16, dtype=torch.float32)

    train_loader = DataLoader(Digits(slice(600), scaled), args.batch_size, True, num_workers=1)
    test_loader = DataLoader(Digits(slice(1500, None), scaled), 100)

    class Classify(flame.Task):
        def model(self):
            return Net().to(device)

        def train(self):
            return train_loader

        def test(self):
            return test_loader

        def loss(self, outputs, y):
            return nn.functional.nll_loss(outputs, y)

    method = flame.FedAvg(lr=1.0, optimizer="Adadelta", batch_size=args.batch_size)
    sizes = {"clients": 3, "buffer_size": 3, "concurrency": 3, "stop": {"rounds": args.epochs}}
    condition = flame.Condition(task=Classify(), method=method, seed=args.seed, **sizes)
    flame.run(condition, flame.World(kind=args.world, workers=1), runs=f"runs/{args.world}")


if __name__ == "__main__":
    main()
