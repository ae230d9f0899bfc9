"""What runs are charged, and what their audit says.

python -m bench.references.hardware.audit varying    # against a meter around every job
python -m bench.references.hardware.audit shipped [BASELINE ...]    # and the example algorithms

The meter is flame's, around the jobs that the run itself computes. torch's FLOP counter would keep
activations alive, and leaves out the CPU's fused attention.
"""

import sys
import tempfile
import warnings
from contextlib import chdir
from pathlib import Path

import flame
from bench.references.hardware.varying import CASES
from flame.config.experiments import load, shipped
from flame.config.layers import Patch
from flame.core.computations import Work
from flame.counting.operation_meter import WorkMeter
from flame.errors import ConfigError
from flame.examples.algorithms.handwriting import Digits
from flame.runtime.compute.learner import Learner
from flame.store.files.cost_audit import complaint_of, read_audit

USUAL = {
    "hardware": "phones",
    "network": {},
    "clients": 30,
    "buffer_size": 5,
    "concurrency": 5,
    "stop": {"rounds": 12},
}
SKEWED = {"partition": {"type": "dirichlet", "alpha": 0.5}}


def run(condition, runs):
    return flame.run(condition, flame.World(pool=0), runs=runs)


def varying(runs):
    jobs, respond = {}, Learner.respond

    def metered(learner, request):
        if not isinstance(request, Work):
            return respond(learner, request)
        with WorkMeter(learner.task.model.module.parameters()) as meter:
            result = respond(learner, request)
        jobs[request.node, request.version] = meter.take()
        return result

    Learner.respond = metered
    print("| work | FLOPs, charged over metered | memory | the audit |\n|---|---|---|---|")
    for name, (task, method) in CASES.items():
        settings = USUAL | ({} if "text" in name else SKEWED)
        ended = run(
            flame.Condition(task=task(), method=method, replay_steps=False, **settings), runs
        )
        done = [jobs[key] for key in ended.frame("trainer_round")["trainer", "version"].rows()]
        flops = ended.curve()["flops"][-1] / sum(job.flops for job in done)
        peak = ended.curve()["peak_bytes"].max() / max(job.peak_bytes for job in done)
        said = "complains" if complaint_of(ended.path) else ""
        print(f"| {name} | {flops:.2f} | {peak:.2f} | {said} |", flush=True)


def report(name, condition, runs):
    try:
        path = run(condition, runs).path
    except ConfigError as error:
        print(f"{name}: refused: {error.what}")
        return
    print(f"{name}: {complaint_of(path) or f'{len(read_audit(path))} jobs agree'}", flush=True)


def of_shipped(runs, *only):
    for name in only or shipped().baselines:
        settings = {
            "hardware": "phones",
            "network": {},
            "clients": 10,
            "stop": {"cycles": 6},
            **SKEWED,
        }
        if name == "local_only":  # it has no server's model to score
            settings["eval"] = {"held_out": 0.2}
        report(name, flame.Condition(task=Digits(), baseline=name, **settings), runs)
    with chdir(Path(__file__).parents[3] / "examples" / "algorithms"):
        examples = load(Path("experiments.yaml"))
        for run_set in ("algorithms", "schedulers", "adapters"):
            patches = [*map(Patch.parse, ("hardware=phones", "network={}", "stop.rounds=10"))]
            for resolved in examples.resolve(run_set, patches=patches):
                report(resolved.condition.baseline, resolved.condition, runs)


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    with tempfile.TemporaryDirectory() as folder:
        {"varying": varying, "shipped": of_shipped}[sys.argv[1]](folder, *sys.argv[2:])
