"""What eight adaptive algorithms are charged, against a meter that shares no code with flame's.

    python -m bench.references.hardware.independent [SEED [ALGORITHM ...]] 2>/dev/null

torch's profiler runs around every job. It gives the FLOPs of all products of matrices, and the peak
of what torch's allocator hands out. To that memory come the message, the client's state,
and the weights that an algorithm uses without getting them. Bytes are those of the tensors.
"""

import sys
import tempfile
import warnings
from itertools import accumulate

import polars as pl
from torch.autograd.profiler import profile

import flame
from bench.references.hardware.adapting import ALGORITHMS, Deep
from flame.core.computations import Work
from flame.runtime.compute.learner import Learner
from flame.store.files.cost_audit import doubts_on_costs
from flame.store.rundir import RunDir

USED_UNSENT = {"growing adapters": slice(None), "FedGKT": slice(None, None, 5)}
"""The layers of the model that these algorithms read, but don't send."""


def size_of(tensors):
    return sum(tensor.nbytes for tensor in tensors)


def metered(learner, work, respond):
    with profile(profile_memory=True, with_flops=True) as seen:
        result = respond(learner, work)
    events = sorted(seen.kineto_results.events(), key=lambda event: event.start_ns())
    peak = max(accumulate(event.nbytes() for event in events if event.name() == "[memory]"))
    down, up, state = (size_of(each.values()) for each in (work.given, result.sent, work.kept))
    flops = sum(event.flops() for event in events if event.name() in ("aten::mm", "aten::addmm"))
    costs = {"true_flops": flops, "true_bytes": down + up}
    return result, costs | {"true_peak": peak + down + state}


def compare(name, method, seed, runs):
    jobs, respond = {}, Learner.respond

    def noting(learner, request):
        if not isinstance(request, Work):
            return respond(learner, request)
        result, jobs[request.node, request.version] = metered(learner, request, respond)
        return result

    condition = flame.Condition(
        task=Deep(), method=method, partition={"type": "dirichlet", "alpha": 2.0},
        hardware="phones", network={"up_mbit": 20}, clients=20, buffer_size=5, concurrency=5,
        stop={"rounds": 12}, seed=seed,
    )  # fmt: skip
    Learner.respond = noting
    run = flame.run(condition, flame.World(pool=0), runs=runs)
    Learner.respond = respond
    sent = run.frame("dispatch")
    sent = sent.hstack(pl.DataFrame([jobs[key] for key in sent["trainer", "model_version"].rows()]))
    unsent = size_of(Deep().model()[USED_UNSENT.get(name, slice(0))].parameters())
    peaks = sent.group_by("trainer").agg(pl.col("peak_bytes", "true_peak").max())
    memory = peaks["peak_bytes"] / (peaks["true_peak"] + unsent)
    last = run.curve().row(-1, named=True)
    totals = last["flops"] / sent["true_flops"].sum(), last["bytes"] / sent["true_bytes"].sum()
    cells = [f"{each:.2f}" for each in totals] + [f"{memory.min():.2f} to {memory.max():.2f}"]
    said = " ".join(doubts_on_costs(RunDir(run.path)))
    print(f"| {name} | {' | '.join(cells)} | {said} |", flush=True)


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    print(
        "| algorithm | FLOPs | bytes | each client's memory | the run says |\n" + "|---" * 5 + "|"
    )
    with tempfile.TemporaryDirectory() as folder:
        for name in sys.argv[2:] or ALGORITHMS:
            compare(name, ALGORITHMS[name], int(sys.argv[1]) if len(sys.argv) > 1 else 1, folder)
