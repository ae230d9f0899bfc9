"""Plain torch loops of the ten architectures. Nothing of flame computes or counts here."""

import ctypes
from pathlib import Path

import torch
from torch import nn
from torch.func import functional_call, jvp
from torch.nn.functional import cross_entropy

from bench.references.hardware.architectures import CASES, CLASSES

M_MMAP_THRESHOLD = -3


def loss_of(outputs, y):
    return cross_entropy(getattr(outputs, "logits", outputs), y)


def training_step(model, optimizer_name, x, y):
    trained = [weight for weight in model.parameters() if weight.requires_grad]
    optimizer = getattr(torch.optim, optimizer_name)(trained, lr=1e-6)
    model.train()

    def step():
        loss_of(model(x), y).backward()
        optimizer.step()
        optimizer.zero_grad()

    return step


def forward_gradient_step(model, estimator, x, y):
    weights = dict(model.eval().named_parameters())

    @torch.no_grad()
    def step():
        probe = {name: torch.randn_like(weight) for name, weight in weights.items()}
        if estimator == "forward_ad":
            jvp(lambda at: loss_of(functional_call(model, at, x), y), (weights,), (probe,))
            return
        for distance, is_measured in ((1e-3, True), (-2e-3, True), (1e-3, False)):
            for name, weight in weights.items():
                weight.add_(probe[name], alpha=distance)
            if is_measured:
                loss_of(model(x), y)

    return step


def step_of(name, estimator=None, model=None, batch=None):
    case = CASES[name]
    model, batch = model or case.build(), batch or case.batch()
    if estimator:
        return forward_gradient_step(model, estimator, *batch)
    return training_step(model, case.optimizer, *batch)


def status_bytes(key):
    lines = Path("/proc/self/status").read_text().splitlines()
    return 1024 * int(next(line for line in lines if line.startswith(key)).split()[1])


def needed_bytes(name, estimator, returns_freed_memory):
    """Return what a new process needs for three steps, beyond the same on a model of few weights.

    By default glibc keeps freed blocks of up to 32 MB, in a heap with holes.
    """
    torch.set_num_threads(1)
    libc = ctypes.CDLL("libc.so.6")
    if returns_freed_memory:
        libc.mallopt(M_MMAP_THRESHOLD, 1 << 16)
    with torch.device("meta"):  # transformers imports an architecture when it is first used
        CASES[name].build()
    tiny = (torch.randn(2, 2), torch.arange(2))
    step_of(name, estimator, nn.Linear(2, CLASSES), tiny)()
    libc.malloc_trim(0)
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before, code_before = status_bytes("VmRSS"), status_bytes("RssFile")
    step = step_of(name, estimator)
    for _ in range(3):
        step()
    kernels = status_bytes("RssFile") - code_before  # pages of torch's own libraries
    return status_bytes("VmHWM") - before - kernels
