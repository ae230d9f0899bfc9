"""Steps of LoRA on SmolLM2-135M-Instruct, with each value of `kernels` in turn.

    python -m bench.original.lora [KERNELS...]

All learners take the same steps of AdamW on news of R8, each from its own last weights. They take
turns, so that they are timed under the same load. At the last weights of `plain`, each then
computes a gradient, and central differences. This decoder has a few very large activations.
"""

import csv
import sys
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import process_time

import numpy as np
import polars as pl
import torch
from torch.nn.utils import parameters_to_vector

import flame
from flame.methods.forward_gradient.estimators import CentralDifference
from flame.runtime.compute.learner_setup import open_learner

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
KERNELS = ("float32", "bfloat16", "int16")
STEPS, BATCH, TOKENS, LR = 8, 4, 64, 1e-3
PROBES = 3
CORPUS = Path(__file__).parents[2] / "data" / "r8" / "r8_corpus.parquet"


def open_task(texts, kernels):
    task = flame.Generative(model=MODEL, data=str(texts), text="text", tokens=TOKENS)
    sizes = {"clients": 1, "buffer_size": 1, "concurrency": 1, "stop": {"rounds": 1}}
    return open_learner(
        flame.Condition(task=task, method="local_sgd", kernels=kernels, **sizes)
    ).task


def rounding_errors(tasks, rows):
    """Return how far each gradient and its slopes are from `plain`'s, over the gradient's norm."""
    theta = parameters_to_vector(tasks["plain"].parameters.tensors).detach().numpy().copy()
    probes = np.random.default_rng(0).standard_normal((PROBES, theta.size))
    gradients, slopes = {}, {}
    for name, task in tasks.items():
        batch = task.objective(rows)
        gradients[name] = batch.gradient(theta)[1].copy()
        slopes[name] = np.array(
            [CentralDifference(h=h).measure(batch, theta, probes).d for h in (0.01, "auto")]
        )
    norm = np.linalg.norm(gradients["plain"])
    return {
        name: (
            np.linalg.norm(gradients[name] - gradients["plain"]) / norm,
            *np.abs(slopes[name] - slopes["plain"]).max(1) / norm,
        )
        for name in tasks
    }


def main(compared):
    with TemporaryDirectory() as folder:
        texts = Path(folder) / "texts.csv"
        with texts.open("w", newline="") as file:
            news = pl.read_parquet(CORPUS)["text"].head(2 * STEPS * BATCH)
            csv.writer(file).writerows([["text"], *([text] for text in news)])
        tasks = {kernels: open_task(texts, kernels) for kernels in ("plain", *compared)}
    optimizers = {
        name: torch.optim.AdamW(task.parameters.tensors, LR) for name, task in tasks.items()
    }
    seconds, losses = ({name: [] for name in tasks} for _ in range(2))
    for step in range(STEPS):
        for name, task in tasks.items():
            rows = task.rows(next(iter(task.facts.samples)))[step * BATCH : (step + 1) * BATCH]
            started = process_time()
            losses[name].append(float(task.objective(rows, training=True).backward().mean()))
            optimizers[name].step()
            optimizers[name].zero_grad()
            seconds[name].append(process_time() - started)

    errors = rounding_errors(tasks, rows)
    for name, task in tasks.items():
        gradient, slope, short_slope = errors[name]
        gains = np.divide(seconds["plain"], seconds[name])[1:]  # the first step packs the weights
        off = np.abs(np.divide(losses[name], losses["plain"]) - 1).max()
        print(
            f"{task.facts.kernels}: {median(seconds[name][1:]):.2f} CPU s a step,"
            f" {median(gains):.2f} times as fast ({gains.min():.2f} to {gains.max():.2f});"
            f" losses differ by at most {off:.3%}, the gradient by {gradient:.2%}, and central"
            f" differences by {slope:.2%}, or {short_slope:.2%} with `h: auto`"
        )


if __name__ == "__main__":
    main(sys.argv[1:] or KERNELS)
