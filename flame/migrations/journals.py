"""The journals and blobs of version 0.1, in today's form.

What today's roles can't repeat is left out of the steps, so a replay doesn't compare it: the
wording of reasons, and the digest of the ledger, which then included the joining of clients.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np

from flame.core.tensor import Tensor
from flame.migrations.telemetry import modern_record
from flame.vectors import tensor

Plain = dict[str, Any]

FIRST_SCHEMA = 2
NOT_REPEATED = {
    "agg_round": "state",
    "fault": "detail",
    "intrusion": "what",
    "peer": "why",
    "run_end": "reason",
    "stop": "reason",
    "update": "derivative",
}


def modern_header(header: Plain) -> Plain:
    """Return the header. It has no numbers of samples; no decision depended on them."""
    init = {"theta": header.get("init")}
    return header | {"init": init, "samples": None, "every_step": True, "latency": None}


def modern_steps(steps: Iterator[Plain]) -> Iterator[Plain]:
    """Yield the steps, without those in which clients announced themselves."""
    for step in steps:
        if step["event"]["kind"] != "peer_up":
            effects = step["effects"] and [*map(_modern, step["effects"])]
            event = _modern(step["event"])
            if event.get("result", {}).get("kind") == "gradient_result":
                event["result"] = _worked(event["result"], effects or [])
            yield step | {"event": event, "effects": effects}


def without_unused_seeds(header: Plain, method: str, steps: Iterator[Plain]) -> Iterator[Plain]:
    """Yield the steps. Version 0.1 gave `backprop` the seed of probes, which it never drew."""
    is_unused = header["schema"] == FIRST_SCHEMA and method == "backprop"
    for step in steps:
        for effect in (step["effects"] or ()) if is_unused else ():
            effect.get("request", {}).pop("seed", None)
        yield step


def _modern(old: Plain) -> Plain:
    new = modern_record(old)
    new.pop(NOT_REPEATED.get(old["kind"], ""), None)
    for name in new.keys() & {"msg", "record", "result", "task"}:
        new["request" if name == "task" else name] = _modern(new.pop(name))
    match old["kind"]:
        case "update":
            new["payload"] = new["payload"] | {"kind": "update"}
        case "gradient":
            given = {"theta": new.pop("theta"), "u": new.pop("direction")}
            new |= {"kind": "work", "given": {name: each for name, each in given.items() if each}}
        case "evaluate":
            new["weights"] = {"theta": new.pop("theta")}
        case "eval_result":
            new["kind"] = "evaluated"
    return new


def _worked(result: Plain, effects: list[Plain]) -> Plain:
    """Upload and norm are now results of the computation. The client used to derive them."""
    worked = {name: result[name] for name in ("samples", "loss", "utility", "passes", "probes")}
    worked |= {"kind": "worked", "sent": {"delta": result["delta"]}, "norm": 0.0}
    for effect in effects:
        if effect["kind"] == "send":
            worked["sent"] = effect["msg"]["payload"]["tensors"]
        elif "delta_norm" in effect.get("record", ()):
            worked["norm"] = effect["record"]["delta_norm"]
    return worked


def single_blob(folder: Path, digest: str) -> Tensor | None:
    """Return a tensor that is stored in a file of its own; None if there is no such file intact."""
    try:
        stored = np.load(folder / digest[:2] / f"{digest}.npy", allow_pickle=False)
        is_bfloat16 = stored.dtype == np.uint16
        value = (
            Tensor("bfloat16", stored.shape, stored.tobytes()) if is_bfloat16 else tensor(stored)
        )
    except OSError, EOFError, ValueError, KeyError:
        return None
    return value if value.digest == digest else None
