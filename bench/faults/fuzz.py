"""Feeds changed messages and files to everything that reads them.

Each reader may accept what it gets, or raise the errors that it documents. Anything else is a
fault. A valid input is changed at random: bits, bytes and numbers are replaced, parts are removed,
repeated, or taken from another input.

    python -m bench.faults.fuzz --seconds 600 [READER ...]
"""

import argparse
import re
import resource
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from random import Random
from time import monotonic

import orjson

import flame
from flame.config.experiments import load
from flame.core.device_profile import Profile
from flame.core.messages import Assign, End, Heartbeat, Payload, Presence, Query, Update, Weights
from flame.core.tensor import Tensor
from flame.errors import ConfigError, TelemetryError
from flame.real.processes.broker_probe import HostQuery, HostReport, read
from flame.real.transport import chunks, envelope
from flame.real.transport.chunks import ChunkError
from flame.real.transport.envelope import Envelope, EnvelopeError
from flame.real.transport.invitations import BadInvitation, Invitation
from flame.real.transport.packet_seals import read_key
from flame.runtime import codec
from flame.runtime.codec import CodecError
from flame.runtime.storage import journal
from flame.runtime.storage.tensor_store import Blobs
from flame.store.replay_outcomes import CorruptFile
from flame.store.rundir import RunDir
from flame.telemetry.checksums import forget_checksums
from flame.telemetry.reader import parts_of
from flame.tensors import safetensors_codec

THETA = Tensor("float64", (3,), bytes(24))
MESSAGES = [
    Assign(1, 0, 0, 0, 0, 10, 20, 5, Payload("full", {"theta": THETA})),
    Update(1, 0, 0, 0, 20, Payload("update", {"delta": THETA}), 8, float("nan"), -0.0),
    Weights(1, Payload("full", {"theta": THETA})),
    Presence("t0", "w0.0", Profile("t0", 1_000), "init", "data", "code"),
    Heartbeat("w0", "w0.0", [7], 5),
    Query(7, 1),
    End("over"),
]
NUMBERS = [b"-1", b"0", b"1e999", b"9" * 40, b"null", b'"x"', b"[]", b"{}", b"NaN"]
EXPERIMENTS = b"""
baselines:
  mine: {extends: fedavg, rate: felix}
run_sets:
  small: {task: toy, clients: 4, baselines: [mine, fedbuff], seeds: [1, 2], stop: {cycles: 5}}
sweeps:
  rates: {run_set: small, axes: {server_opt.lr: [0.1, 1.0]}}
"""


@dataclass(frozen=True)
class Reader:
    """Something that reads bytes of others. errors: those that it documents."""

    read: Callable[[bytes], object]
    inputs: Sequence[bytes]
    errors: tuple[type[Exception], ...]


def changed(random: Random, inputs: Sequence[bytes]) -> bytes:
    """Return an input with one to three random changes."""
    data = random.choice(inputs)
    for _ in range(random.randint(1, 3)):
        at = random.randrange(len(data) + 1)
        to = min(len(data), at + random.choice((1, 1, 4, 30, len(data))))
        numbers = list(re.finditer(rb"-?\d+", data))
        choice = random.randrange(6)
        if choice == 0 and at < len(data):
            data = data[:at] + bytes([data[at] ^ 1 << random.randrange(8)]) + data[at + 1 :]
        elif choice == 1:
            data = data[:at] + data[to:]
        elif choice == 2:
            data = data[:to] + data[at:to] + data[to:]
        elif choice == 3:
            data = data[:at] + random.randbytes(to - at) + data[to:]
        elif choice == 4 and numbers:
            found = random.choice(numbers)
            data = data[: found.start()] + random.choice(NUMBERS) + data[found.end() :]
        else:
            other = random.choice(inputs)
            data = data[:at] + other[random.randrange(len(other) + 1) :]
    return data


def readers(folder: Path) -> dict[str, Reader]:
    """Return all readers by name. Those of files use a run that is made in `folder`."""
    bodies = [codec.encode(message) for message in MESSAGES]
    outside = Envelope("run", "t0", "aggregator", "w0.0", ["t0"])
    packed = [b"".join(envelope.pack(outside, [[body]])) for body in bodies]
    invitation = Invitation("run", {"task": "toy"}, {"kind": "real"}, "init", "data", "code")
    answer = HostReport(1, "host", "code", {"torch": "2"}, ["cpu"], 5)
    found = {
        "messages": Reader(codec.decode, bodies, (CodecError,)),
        "envelopes": Reader(envelope.unpack, packed, (EnvelopeError,)),
        "chunks": Reader(
            chunks.parse, list(chunks.split([packed[0]], b"8 bytes.", 1, 99)), (ChunkError,)
        ),
        "invitations": Reader(Invitation.from_bytes, [invitation.to_bytes()], (BadInvitation,)),
        "answers": Reader(lambda data: read(HostReport, data), [orjson.dumps(asdict(answer))], ()),
        "questions": Reader(lambda data: read(HostQuery, data), [b'{"number":1,"back":"h"}'], ()),
        "keys": Reader(
            lambda data: read_key(data.decode("latin-1")),
            [b"w1:" + b"0" * 32],
            (ValueError,),
        ),
        "bags": Reader(
            safetensors_codec.unpack, [safetensors_codec.pack({"theta": THETA})], (ValueError,)
        ),
    }
    return found | _readers_of_files(folder)


def _readers_of_files(folder: Path) -> dict[str, Reader]:
    condition = flame.Condition(task="toy", clients=3, buffer_size=2, stop={"cycles": 3})
    run = flame.run(condition, runs=folder).path
    forget_checksums(run)  # they would name every change
    [blocks], [steps] = (run / "telemetry").glob("*.blocks"), (run / "journal").glob("*.jsonl")
    lines = folder / "lines.jsonl"
    lines.write_bytes(
        b"".join(orjson.dumps(each) + b"\n" for each in RunDir(run).telemetry.lines())
    )
    [pack] = (run / "blobs").glob("*.pack")
    experiments = folder / "experiments.yaml"
    experiments.write_bytes(EXPERIMENTS)

    def of(path: Path, use: Callable[[], object], *errors: type[Exception]) -> Reader:
        def read(data: bytes) -> object:
            path.write_bytes(data)
            try:
                return use()
            finally:
                path.write_bytes(whole)

        whole = path.read_bytes()
        return Reader(read, [whole], errors)

    def look() -> object:
        seen = RunDir(run)
        return seen.condition, seen.world, seen.verdict, seen.name, seen.libraries, seen.run_fp

    def records(file: Path) -> object:
        return [(part.frames(["agg_round"]), part.lines(["comm"])) for part in [*parts_of(file)]]

    digests = list(Blobs(run / "blobs")._where)

    def blobs() -> object:
        held = Blobs(run / "blobs")
        return [held.get(digest) for digest in digests]

    return {
        "condition.json": of(run / "condition.json", look, TelemetryError),
        "verdict.json": of(run / "verdict.json", look, TelemetryError),
        "blocks": of(blocks, partial(records, blocks), TelemetryError),
        "lines": of(lines, partial(records, lines), TelemetryError),
        "journal": of(steps, lambda: list(journal.read(steps)[1]), CorruptFile),
        "blobs": of(pack, blobs, CorruptFile),
        "experiments.yaml": of(experiments, lambda: load(experiments), ConfigError),
    }


def fuzz(reader: Reader, random: Random, enough: Callable[[int], bool]) -> int:
    """Feed a reader until it is enough. Returns how many inputs it got.

    Raises AssertionError with the input that led to an undocumented error.
    """
    count = 0
    while not enough(count):
        data = changed(random, reader.inputs)
        count += 1
        try:
            reader.read(data)
        except reader.errors:
            pass
        except Exception as error:
            raise AssertionError(f"{type(error).__name__}: {error}; input: {data!r}") from error
    return count


def _is_over(until: float, count: int) -> bool:
    return monotonic() > until


def main() -> None:
    """Feed all readers for the same time each."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("readers", nargs="*", metavar="READER")
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=1)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        found = readers(Path(folder))
        names = asked.readers or list(found)
        for name in names:
            until = monotonic() + asked.seconds / len(names)
            count = fuzz(found[name], Random(asked.seed), partial(_is_over, until))
            memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e3
            print(f"{name:18} {count:>10,} inputs   {memory:,.0f} MB", flush=True)


if __name__ == "__main__":
    main()
