"""Short exact pairs of language models at their real size.

    python -m bench.real.language_pairs E2E_FOLDER OUT_FOLDER [NAME...]

Needs `flame data prepare agnews`. Each pair has two cycles of one commit each, on batches of two.
"""

import sys
from pathlib import Path

import flame
from flame.config.experiments import load

SHORT = {
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 2,
    "stop": {"cycles": 2},
    "eval": {"rows": 4},
    "limits": {"ready_wait_s": 900, "grace_s": 300},
}


def e2e_condition(data, **fields):
    """Return a condition in which four clients tune SmolLM2 with LoRA on the E2E data."""
    task = flame.Generative(
        model="HuggingFaceTB/SmolLM2-135M-Instruct",
        data=str(data / "devset.csv"),
        test_data=str(data / "testset_w_refs.csv"),
        prompt="mr",
        answer="ref",
        chat_template=False,
    )
    usual = {"stop": {"rounds": 2}, "eval": {"rows": 32}, "commit": [{"type": "agg_goal"}]}
    return flame.Condition(task=task, clients=4, buffer_size=4, concurrency=4, **usual | fields)


def conditions(data):
    found = {}
    for each in load().resolve("original"):
        plain = each.condition.model_dump(exclude_unset=True) | SHORT
        plain["method"]["batch_size"] = 2
        plain["commit"][-1]["max"] = 1
        found[each.condition.baseline] = plain
    task = {"task": e2e_condition(data).task, "partition": {"type": "uniform"}}
    flux, local = found["fluxtune"], {"optimizer": "AdamW", "lr": 3e-3, "steps": 1, "batch_size": 2}
    found["smol_fedavg"] = SHORT | task | {"method": flame.LocalSgd(**local)}
    found["smol_fluxtune"] = flux | task
    return {name: flame.Condition(**plain) for name, plain in found.items()}


if __name__ == "__main__":
    data, out, *names = sys.argv[1:]
    every = conditions(Path(data))
    for name in names or every:
        pair = flame.pair(every[name], runs=out, wait=False, workers=1)
        losses = pair.real.curve()["loss"].to_list()
        print(name, pair.verdict, f"{pair.real.commits} commits, test loss {losses}", flush=True)
