"""The traffic and the memory of forward gradients, beside what their authors count.

    python -m bench.references.forward_costs traffic|bert|minilm|process

traffic: medians of studies/comparison. FwdLLM's notebooks count one model per client and commit.
bert: against all_figures/memery_network/memory.ipynb of UbiquitousLearning/FwdLLM at 9304c03.
minilm: the memory of baselines with LoRA, on eight texts of 128 tokens.
process: ten perturbations in forward mode, against a plain process that computes one. Needs Linux.
"""

import sys
from math import inf
from multiprocessing import get_context
from pathlib import Path
from statistics import median

import torch
from transformers import BertConfig, BertForSequenceClassification

import flame
from bench.references.hardware.architectures import CASES, Architecture
from bench.references.hardware.plain import needed_bytes
from flame.analysis.run_reader import read_runs

CURVES = Path(__file__).parents[2] / "studies" / "comparison" / "curves"
HEAD_BYTES = 4 * (384 + 1) * 8
"""That study trains a linear layer from MiniLM's width to the classes of R8."""
RECORDED_GB = {"fedavg": 2.750, "fwdllm": 0.524}


class BertBase(flame.Task):
    """The shapes of the authors' script, with random weights."""

    trains_all: bool

    def model(self):
        model = BertForSequenceClassification(BertConfig(attn_implementation="eager"))
        for name, part in model.named_parameters():
            part.requires_grad = self.trains_all or "bias" in name or "classifier" in name
        return model

    def train(self):
        return torch.full((8, 258), 5), torch.arange(8) % 2

    test = train


def peak_bytes(task, baseline: str, batch_size: int = 8, **settings) -> float:
    usual = {"clients": 1, "hardware": "raspberry_pi_5", "stop": {"rounds": 1}}
    usual |= {"method": {"batch_size": batch_size}, "commit": ["agg_goal"]}
    condition = flame.Condition(task=task, baseline=baseline, **usual | settings)
    return flame.price(condition)["peak_bytes"][0]


def traffic() -> None:
    for baseline in ("fwdllm", "fluxtune"):
        runs, _ = read_runs(CURVES.glob(f"*_comparison_{baseline}_n100_*"), None)
        commits, sent = (
            median(run.cost_to(0.8, cost, window=2) or inf for run in runs)
            for cost in ("commits", "bytes")
        )
        theirs = commits * runs[0].settings["buffer_size"] * HEAD_BYTES
        print(f"{baseline}: {sent / 1e6:.1f} MB sent, {theirs / 1e6:.1f} MB by FwdLLM's count")


def bert() -> None:
    for baseline, recorded in RECORDED_GB.items():
        counted = peak_bytes(BertBase(trains_all=baseline == "fedavg"), baseline)
        print(f"{baseline}: {counted / 1e9:.3f} GB, and its authors recorded {recorded:.3f}")


def minilm() -> None:
    task = {"type": "text", "data": "r8", "tokens": 128, "trainable": "lora"}
    names = ("fedavg", "spry", "spry_authors")
    peaks = {name: peak_bytes(task, name, clients=500, eval={"rows": 8}) for name in names}
    for name, peak in peaks.items():
        print(f"{name}: {peak / 1e6:.0f} MB, {peak / peaks['fedavg']:.2f} of FedAvg's")


def process() -> None:
    with get_context("spawn").Pool(1) as pool:
        needed = pool.apply(needed_bytes, ("VGG", "forward_ad", True))
    counted = peak_bytes(Architecture(name="VGG"), "scalars", CASES["VGG"].shape[0])
    print(f"VGG: {counted / 1e6:.0f} MB, {counted / needed:.2f} of the process's")


if __name__ == "__main__":
    for part in sys.argv[1:]:
        {"traffic": traffic, "bert": bert, "minilm": minilm, "process": process}[part]()
