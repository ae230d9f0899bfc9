"""As `word_language_model` of pytorch/examples: flags and data are globals, without a guard."""

import argparse

import corpus
import torch
from torch import nn

import flame

parser = argparse.ArgumentParser()
parser.add_argument("--cell", default="GRU")
parser.add_argument("--width", type=int, default=16)
parser.add_argument("--length", type=int, default=20)
parser.add_argument("--seed", type=int, default=1111)
parser.add_argument("--world", default="sim")
args = parser.parse_args()
args.save = f"model-{args.seed}.pt"
torch.manual_seed(args.seed)
text = corpus.Corpus(50)
criterion = nn.CrossEntropyLoss()


def windows(tokens):
    rows = tokens.view(-1, args.length)
    return rows[:, :-1], rows[:, -1]


class Recurrent(nn.Module):
    def __init__(self):
        super().__init__()
        self.embed = nn.Embedding(text.words, args.width)
        self.cell = getattr(nn, args.cell)(args.width, args.width, batch_first=True)
        self.decode = nn.Linear(args.width, text.words)
        self.decode.weight = self.embed.weight

    def forward(self, tokens):
        return self.decode(self.cell(self.embed(tokens))[0][:, -1])


class NextWord(flame.Task):
    def model(self):
        return Recurrent()

    def train(self):
        return windows(text.train)

    def test(self):
        return windows(text.test)

    def loss(self, outputs, y):
        return criterion(outputs, y)


method = flame.FedAvg(lr=1.0, steps=3, max_grad_norm=0.25)
sizes = {"clients": 20, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}}
condition = flame.Condition(task=NextWord(), method=method, seed=args.seed, **sizes)
try:
    flame.run(condition, flame.World(kind=args.world, workers=1), runs=f"runs/{args.world}")
except KeyboardInterrupt:
    print("stopped early")
