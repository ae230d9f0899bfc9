"""Runs every workload and method on a device, and prints the findings as JSON.

python -m tests.tasks.pytorch.on_device DEVICE [CONDITION AS JSON]...
"""

import gc
import json
import sys
import traceback
from contextlib import nullcontext
from dataclasses import replace
from typing import get_args
from unittest.mock import patch

import numpy as np

import flame
from flame.core.computations import Evaluate, EvaluateServer, Work
from flame.launch.preflight.trial.runner import make_trial
from flame.methods import MethodChoice
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.pytorch.nested_tensors import size_of
from flame.vectors import tensor, vector
from tests.gpus.tasks import Doubles
from tests.methods.algorithm import small
from tests.methods.algorithm.own import Everything
from tests.tasks.pytorch import stand_in
from tests.tasks.pytorch.plain import condition
from tests.tasks.pytorch.small import Mlp
from tests.tasks.pytorch.workloads import WORKLOADS

BUILT_IN = [each() for each in get_args(get_args(MethodChoice)[0])]
CASES = {kind.__name__: condition(kind()) for kind in WORKLOADS}
CASES |= {each.type: condition(Mlp()).model_copy(update={"method": each}) for each in BUILT_IN}
ALONE = CASES["local_only"]
CASES["local_only"] = ALONE.model_copy(
    update={"eval": ALONE.eval.model_copy(update={"held_out": 0.2})}
)
CASES["float64"] = condition(Doubles())
CASES["moon"] = condition(Mlp(), {"type": "examples/digits/moon.py:Moon", "max_grad_norm": 1})
for method in (flame.ForwardGradient(estimator="central_difference"), flame.Backprop()):
    # These take gradients in evaluation mode.
    CASES[f"Lstm by {method.type}"] = CASES["Lstm"].model_copy(update={"method": method})
MLP_ON = {}


def moved(learner, work):
    """Return the result, the bytes moved beside the batches, and the number of samples."""
    batches, read = [], learner.task.data.read

    def reading(rows):
        batches.append(read(rows))
        return batches[-1]

    with patch.object(learner.task.data, "read", reading), stand_in.Transfers() as transfers:
        worked = learner.run(work)
    beside = transfers.bytes.total() - sum(size_of(each[:2]) for each in batches)
    return worked, beside, sum(each.size for each in batches)


def with_steps(of, steps):
    return of.model_copy(update={"method": of.method.model_copy(update={"steps": steps})})


def learner_for(of, device):
    """The methods share their task, since its trial takes longer than their work."""
    if not isinstance(of.task, Mlp) or of.eval.held_out:
        return open_learner(of, device=device)
    learner = open_learner(of, device=device, task=MLP_ON.get(device))
    MLP_ON[device] = learner.task
    return learner


def examine(of, device):
    of = with_steps(of, 1) if isinstance(of.method, flame.LocalSgd) else of
    with stand_in.aside() if device == stand_in.NAME else nullcontext():
        host = learner_for(of, "cpu")
        first = dict(host.facts.init)
        work = Work("t1", 0, 0, 5, first)
        work = replace(work, kept=host.run(work).kept)
        expected, host_loss = host.run(work).sent, host.run(Evaluate(0, first)).loss
    learner = learner_for(of, device)
    learner.run(work)  # the first job of a model version also brings the weights
    worked, *few = moved(learner, work)
    found = {"repeats": learner.run(work) == worked, "theta": first["theta"].nbytes, "few": few}
    gaps = [
        np.abs(vector(each) - vector(expected[name])).max(initial=0)
        for name, each in worked.sent.items()
    ]
    losses = [learner.run(Evaluate(0, first)).loss, host_loss]
    found |= {"gap": float(np.max(gaps)), "losses": losses}
    if isinstance(of.method, flame.LocalSgd):
        longer = learner.with_method(with_steps(of, 2).method)
        longer.run(work)  # so that both jobs find the same weights there
        found["more"] = moved(longer, work)[1:]
    return found


def fluxtune_updates(device):
    """Return for two clients of a new model version the copies besides the batch, and the waits."""
    method = flame.Condition(baseline="fluxtune", stop={"cycles": 1}).method
    learner = open_learner(condition(Mlp()).model_copy(update={"method": method}), device=device)
    theta, found = vector(learner.facts.init["theta"]) + 0.5, []
    for client in ("t0", "t1"):
        with stand_in.Transfers() as transfers:
            learner.run(Work(client, 1, 0, 5, {"theta": tensor(theta)}))
        kind = device.partition(":")[0]
        sent = {"copies": transfers.copies[kind] - 2, "bytes": transfers.bytes[kind]}
        found.append(sent | {"waits": transfers.waits, "theta": theta.nbytes})
    return found


def first_round(device):
    """Return the scores after a round that uses every function of an algorithm."""
    of = small.condition(Everything(), task=small.Small(norm=True))
    learner = open_learner(of, device=device)
    model = make_trial(of, learner)[1].model
    evaluated = learner.run(EvaluateServer(2, model.weights, state=model.state, stamp=0))
    return [evaluated.loss, evaluated.metrics["again"], evaluated.metrics["updates"]]


def main(device, *others):
    gc.set_threshold(100_000)  # else all of torch and transformers is searched again and again
    cases = CASES | dict(enumerate(map(flame.Condition.model_validate_json, others)))
    findings = {}
    with stand_in.registered() if device == stand_in.NAME else nullcontext():
        for name, of in cases.items():
            try:
                findings[name] = examine(of, device)
            except Exception:
                findings[name] = traceback.format_exc()
        try:
            findings["fluxtune"] = fluxtune_updates(device)
            findings["first round"] = [first_round(device), first_round("cpu")]
        except Exception:
            findings["first round"] = traceback.format_exc()
    print(json.dumps(findings))


if __name__ == "__main__":
    main(*sys.argv[1:])
