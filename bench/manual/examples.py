"""Measures the algorithms of examples/algorithms.

    python -m bench.manual.examples pairs [NAME]  each of them, for real against simulated
    python -m bench.manual.examples wire          bytes and seconds, as they pass the broker
    python -m bench.manual.examples smollm2 E2E   FlexLoRA on SmolLM2, with the data in this folder

Each fails if its result isn't the expected one. `wire` needs mosquitto.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from threading import Event
from time import monotonic, process_time
from typing import Any, NamedTuple

import paho.mqtt.client as mqtt

import flame
from bench.real.language_pairs import e2e_condition
from flame.config.experiments import load
from flame.launch.results.export_command import export_model, open_trained
from flame.real.brokers.broker import open_broker

EXAMPLES = "flame.examples.algorithms"
FOLDER = Path(__file__).parents[2] / "examples" / "algorithms"
STEPS, PASS_S, ROUNDS = 20, 0.1, 3


def pairs(runs: Path, *names: str) -> bool:
    """Run three rounds of each algorithm in both worlds."""
    sys.path.append(str(FOLDER))
    known = load(FOLDER / "experiments.yaml")
    verdicts = []
    for resolved in [*known.resolve("algorithms"), *known.resolve("adapters")]:
        condition = resolved.condition
        if condition.baseline in names or (not names and condition.baseline != "fedavg"):
            stop = condition.stop.model_copy(update={"rounds": 3})
            short = condition.model_copy(update={"stop": stop})
            pair = flame.pair(short, runs=runs, wait=False, workers=1)
            verdicts.append(pair.verdict)
            print(f"{condition.baseline:10} {pair.verdict}", flush=True)
            if pair.verdict != "EQUAL":
                print(pair.explain())
    return set(verdicts) == {"EQUAL"}


class Heard(NamedTuple):
    """A message at the broker, read without flame's code.

    message, tensors: bytes of all of it, and of what follows its head.
    """

    kind: str
    client: str
    at_s: float
    message: int
    tensors: int


def read_packet(packet: bytes, at_s: float) -> Heard:
    """Skip the header of the chunk, the envelope and the seal."""
    content = packet[32:-16]
    envelope_end = 4 + int.from_bytes(content[:4])
    envelope, message = json.loads(content[4:envelope_end]), content[envelope_end:]
    head_end = 9 + int.from_bytes(message[5:9])
    kind = json.loads(message[9:head_end])["kind"]
    client = envelope["dst" if kind == "assign" else "src"]
    return Heard(kind, client, at_s, len(message), len(message) - head_end)


@contextmanager
def listening(folder: Path, condition: flame.Condition) -> Iterator[tuple[str, list[Heard]]]:
    """Yield the address of a private mosquitto, and the list of the messages that pass it."""
    broker, heard, subscribed = open_broker("mosquitto", folder, condition.limits), [], Event()
    listener = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
    listener.on_subscribe = lambda *_: subscribed.set()
    listener.on_message = lambda _client, _data, got: heard.append(
        read_packet(got.payload, monotonic())
    )
    broker.start(60)
    try:
        listener.connect(broker.host, broker.port)
        listener.loop_start()
        listener.subscribe([("flame/+/to/+", 1), ("flame/+/from/+", 1)])
        if not subscribed.wait(60):
            sys.exit("the broker didn't confirm the subscription")
        yield f"{broker.host}:{broker.port}", heard
    finally:
        listener.loop_stop()
        broker.stop()


class Expected(NamedTuple):
    """The sizes of a client's tensors, from their shapes, and its forward passes."""

    label: str
    down: list[int]
    up: list[int]
    passes: float


def wire_cases() -> Iterator[tuple[dict[str, Any], bool, list[Expected]]]:
    """Yield a method, whether its task has LoRA, and what each of four clients should cost."""
    narrow = {units: [4 * 64 * units, 4 * units, 4 * 10 * units, 40] for units in (64, 32, 16, 8)}
    yield (
        {"type": f"{EXAMPLES}.fedrolex:FedRolex"},
        False,
        [
            Expected(f"width {units}/64", sizes, sizes, 3 * STEPS * sum(sizes) / sum(narrow[64]))
            for units, sizes in narrow.items()
        ],
    )
    adapters = {rank: [4 * 64 * rank, 4 * 64 * rank, 4 * 640, 40] for rank in (2, 4, 6, 8)}
    yield (
        {"type": f"{EXAMPLES}.flexlora:FlexLora"},
        True,
        [Expected(f"rank {rank}", sizes, sizes, 3 * STEPS) for rank, sizes in adapters.items()],
    )
    seeds = Expected("4096 seeds", [8, 4 * 4096], [4 * STEPS, 4 * STEPS], 2 * STEPS)
    yield {"type": f"{EXAMPLES}.fedkseed:FedKSeed", "lr": 0.002}, False, [seeds] * 4


def wire(runs: Path) -> bool:
    """Each client has a worker of its own, since clients of one worker share equal tensors."""
    print("method    client        tensors down, up   headers   modelled s   at the broker s")
    results = []
    for number, (method, lora, expected) in enumerate(wire_cases()):
        condition = flame.Condition(
            task={"type": f"{EXAMPLES}.handwriting:Digits", "lora": lora},
            method=method | {"steps": STEPS},
            **dict.fromkeys(("clients", "buffer_size", "concurrency"), 4),
            delays={"values": [PASS_S], "per_pass": {"batch_size": 10}},
            stop={"rounds": ROUNDS},
        )
        with listening(runs / f"broker{number}", condition) as (address, heard):
            world = flame.World(kind="real", broker=address, workers=4)
            run = flame.run(condition, world, runs=runs)
        for client, wanted in enumerate(expected):
            print(f"{method['type'].rpartition(':')[2]:9} {wanted.label:12}", end="")
            results.append(check_client(run, f"t{client}", wanted, heard))
    return all(results)


def check_client(run: flame.Run, client: str, wanted: Expected, heard: list[Heard]) -> bool:
    """Print a row. Return whether shapes, flame's records and the broker agree."""
    down, up = (
        [message for message in heard if (message.kind, message.client) == (kind, client)]
        for kind in ("assign", "update")
    )
    records = run.frame("comm").filter(peer=client)
    agrees = len(down) == len(up) == ROUNDS
    for direction, messages, sizes in (("down", down, wanted.down), ("up", up, wanted.up)):
        counted = records.filter(direction=direction)["message_bytes"].to_list()
        agrees &= counted == [message.message for message in messages]
        # Each tensor is filled up to a multiple of 16 bytes.
        agrees &= {message.tensors for message in messages} == {sum(n + -n % 16 for n in sizes)}
    sent = run.frame("dispatch").filter(trainer=client)
    modelled_s = ((sent["due_ns"] - sent["stamp_ns"]) / 1e9).mean()
    agrees &= abs(modelled_s - wanted.passes * PASS_S) < 1e-6
    real_s = median(reply.at_s - order.at_s for order, reply in zip(down, up, strict=False))
    headers = f"{down[-1].message - sum(wanted.down)}, {up[-1].message - sum(wanted.up)}"
    print(
        f"{sum(wanted.down):10}, {sum(wanted.up):6} {headers:>10} {modelled_s:12.3f} {real_s:12.3f}"
        f"   {'ok' if agrees else 'DIFFERENT'}",
        flush=True,
    )
    return agrees


WITH_PEFT_ALONE = """
import sys, torch
from peft import AutoPeftModelForCausalLM
model = AutoPeftModelForCausalLM.from_pretrained(sys.argv[1], dtype="float32")
with torch.no_grad():
    gap = (model(torch.arange(100, 120)[None]).logits - torch.load(sys.argv[2])).abs().max()
print(f"loaded by peft alone; its logits differ by {gap:.0e}")
sys.exit(int("flame" in sys.modules or gap > 1e-3))
"""


def smollm2(runs: Path, data: str) -> bool:
    """Four clients of ranks 2, 4, 6 and 8 take four steps in each of three rounds."""
    import torch

    method = {"optimizer": "AdamW", "lr": 0.003, "steps": 4, "batch_size": 4}
    fields = {"baseline": "flexlora", "method": method, "kernels": "bfloat16"}
    run = flame.run(e2e_condition(Path(data), **fields, stop={"rounds": 3}), runs=runs)
    learner, _ = open_trained(run.path)
    losses = [learner.task.evaluate(learner.facts.init).loss, *run.curve()["loss"]]
    sent = run.frame("comm").filter(direction="up").group_by("peer").first().sort("peer")
    print(f"test loss {[round(loss, 3) for loss in losses]}, {process_time():.0f} CPU s")
    print(f"bytes of a reply {sent['message_bytes'].to_list()}", flush=True)
    export_model(run.path, runs / "adapter")
    with torch.no_grad():
        torch.save(run.model()(torch.arange(100, 120)[None]).logits, runs / "logits.pt")
    command = [sys.executable, "-c", WITH_PEFT_ALONE, runs / "adapter", runs / "logits.pt"]
    is_loaded = subprocess.run(command, timeout=900, check=False).returncode == 0
    return is_loaded and losses == sorted(losses, reverse=True)


if __name__ == "__main__":
    commands = {"pairs": pairs, "wire": wire, "smollm2": smollm2}
    if len(sys.argv) < 2 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    with TemporaryDirectory() as folder:
        sys.exit(0 if commands[sys.argv[1]](Path(folder), *sys.argv[2:]) else 1)
