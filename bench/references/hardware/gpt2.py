"""flame's time for a step of GPT-2 on an A100, against the published ones.

    python -m bench.references.hardware.gpt2

The model and the times are those of github.com/rasbt/LLMs-from-scratch, in its folder
`ch05/10_llm-training-speed`. Its attention is unfused, and its head is not tied to the embedding.
"""

import torch
from torch import nn

from flame.config.fleet.device_files import read_group
from flame.counting.published_times import PublishedStep, count_step

WORDS, WIDTH, HEADS, LAYERS, BATCH, TOKENS = 50257, 768, 12, 12, 8, 1024
TOKENS_A_SECOND = {"float32": 12525, "TF32": 27648}


class Gpt2Block(nn.Module):
    def __init__(self):
        super().__init__()
        self.project = nn.Sequential(nn.LayerNorm(WIDTH), nn.Linear(WIDTH, 3 * WIDTH, bias=False))
        self.mix, self.drop = nn.Linear(WIDTH, WIDTH), nn.Dropout(0.1)
        wide = nn.Linear(WIDTH, 4 * WIDTH), nn.GELU(), nn.Linear(4 * WIDTH, WIDTH)
        self.feed_forward = nn.Sequential(nn.LayerNorm(WIDTH), *wide)

    def forward(self, x):
        query, key, value = self.project(x).unflatten(-1, (3, HEADS, -1)).permute(2, 0, 3, 1, 4)
        is_later = torch.ones(TOKENS, TOKENS, dtype=torch.bool).triu(1)
        scores = (query @ key.mT).masked_fill(is_later, -torch.inf) / key.shape[-1] ** 0.5
        mixed = (self.drop(scores.softmax(-1)) @ value).transpose(1, 2).flatten(2)
        x = x + self.drop(self.mix(mixed))
        return x + self.drop(self.feed_forward(x))


def gpt2():
    blocks = (Gpt2Block() for _ in range(LAYERS))
    head = nn.LayerNorm(WIDTH), nn.Linear(WIDTH, WORDS, bias=False), nn.LogSoftmax(-1)
    return nn.Sequential(nn.Embedding(WORDS, WIDTH), *blocks, *head)


if __name__ == "__main__":
    step = PublishedStep(model="__main__:gpt2", input=(BATCH, TOKENS), tokens=True, seconds=1)
    predicted = read_group("a100")[0].seconds(count_step(step, "GPT-2"))
    for precision, rate in TOKENS_A_SECOND.items():
        measured = BATCH * TOKENS / rate
        print(f"{precision}: {predicted:.3f} s for {measured:.3f} s, {predicted / measured:.2f}")
