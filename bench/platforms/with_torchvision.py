"""Trains torchvision's ResNet-18 with its transforms, and holds that against a plain step."""

import torch
from torch.nn.functional import cross_entropy
from torchvision.datasets import FakeData
from torchvision.models import resnet18
from torchvision.transforms import ToTensor

import flame

SAMPLES, LR = 16, 0.01


class Pictures(flame.Task):
    def model(self):
        torch.manual_seed(0)
        return resnet18(num_classes=3)

    def train(self):
        return FakeData(SAMPLES, (3, 64, 64), 3, ToTensor())

    def test(self):
        return FakeData(SAMPLES, (3, 64, 64), 3, ToTensor(), random_offset=SAMPLES)


def main() -> None:
    task, method = Pictures(), flame.FedAvg(lr=LR, steps=1, batch_size=SAMPLES)
    run = flame.run(
        flame.Condition(task=task, method=method, clients=1, hardware="phones", stop={"rounds": 1})
    )
    plain, (x, y) = task.model(), torch.utils.data.default_collate([*task.train()])
    cross_entropy(plain(x), y).backward()
    torch.optim.SGD(plain.parameters(), LR).step()
    torch.testing.assert_close(
        [*run.model().parameters()], [*plain.parameters()], atol=1e-4, rtol=0
    )
    print("torchvision's ResNet-18 on `hardware` has the weights of a plain step")


if __name__ == "__main__":
    main()
