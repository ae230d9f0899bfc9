"""Brings the records of workers on other hosts to the launcher, once the run has ended.

The launcher asks for the list of a worker's telemetry and journals, then for those that it lacks,
and then for the tensors that the journals name and no pack has. So weights and updates, which have
travelled once, don't travel again, and nothing does if both hosts share the folder.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic

import numpy as np
from pydantic import TypeAdapter

from flame.errors import ConfigError
from flame.real.file_transfer import CopyReceiver, CopySender
from flame.real.processes.client_host import ProcessSpec
from flame.real.processes.transfer_channel import Channel
from flame.runtime.storage.tensor_store import Blobs
from flame.store.replay_outcomes import CorruptFile
from flame.system.durable_files import move
from flame.system.warning import detail, inform
from flame.telemetry.checksums import checksums_of, write_checksums_of

NOTE_S = 10.0
CLOSING_S = 30.0
"""How long the other end may take to close its part of the run, on top of `grace_s`."""
FAILURES = (ConfigError, OSError, ValueError, CorruptFile)
BLOB = re.compile(rb'"blob":"(\w+)"')
FILES = TypeAdapter(dict[str, tuple[int, int]])


def offered_records(
    run: Path, worker: str, chunk_bytes: int, *, has_tensors: bool = True
) -> CopySender:
    """Return the worker's end. It sends only its own files, and tensors of this run."""
    files, blobs = checksums_of(worker, run), Blobs(run / "blobs")

    def find(name: str) -> bytes | memoryview:
        if name not in files and not (has_tensors and name in blobs):
            return FILES.dump_json(files) if name == "files" else b""
        path, start, size = (run / name, 0, files[name][0]) if name in files else blobs.span(name)
        return np.memmap(path, mode="r", offset=start, shape=size).data if size else b""

    return CopySender(find, chunk_bytes)


def missing_records(run: Path, worker: str, aside: Path, has_blobs: bool) -> Iterator[list[str]]:
    """Yield the batches of the launcher's `CopyReceiver`, and move each into the run in turn."""
    yield ["files"]
    files, here = FILES.validate_json((aside / "files").read_bytes()), checksums_of(worker, run)
    for name in files:
        if not re.fullmatch(rf"(telemetry|journal|reads)/{worker}-\d{{1,9}}\.jsonl", name):
            raise ValueError(f"it offers {name[:80]!r}, which isn't one of its files")
    yield (different := [name for name in files if here.get(name) != files[name]])
    for name in different:
        (run / name).parent.mkdir(exist_ok=True)
        move(aside / name, run / name)
    if changed := files.items() - checksums_of(worker, run).items():
        raise ValueError(f"`{min(changed)[0]}` has changed on its way")
    named, blobs = set[str](), Blobs(run / "blobs")
    for journal in run.glob(f"journal/{worker}-*.jsonl") if has_blobs else ():
        with journal.open("rb") as lines:
            named.update(found.decode() for line in lines for found in BLOB.findall(line))
    yield (digests := sorted(digest for digest in named if digest not in blobs))
    for digest in digests:
        with (run / "blobs" / f"{worker}-copied.pack").open("ab") as pack:
            if not pack.write((aside / digest).read_bytes()):  # the worker lacks or withholds it
                (run / "blobs" / f"{worker}-copied.partial").touch()
        (aside / digest).unlink()
    write_checksums_of(worker, run)


def send_records(spec: ProcessSpec, worker: str) -> str | None:
    """Send the launcher what it asks for. Returns why that failed; None if it has everything."""
    limits, began = spec.condition.limits, monotonic()
    try:
        # What clients keep, such as personal layers, leaves their host only if that is asked for.
        is_private = spec.condition.remembers and spec.world.blobs == "auto"
        source = offered_records(spec.run, worker, limits.chunk_bytes, has_tensors=not is_private)
        with Channel(spec, "records", ["wanted"], [worker]) as channel:
            while not source.is_done:
                is_late = monotonic() - began > limits.compute_s
                if is_late or channel.silent_s > CLOSING_S + limits.grace_s:
                    return "the launcher doesn't ask for them"
                channel.serve(source)
    except FAILURES as error:
        return str(error).splitlines()[0]
    return None


def collect_records(spec: ProcessSpec, there: Sequence[str], gives_up: Callable[[], bool]) -> None:
    """Fetch the records of the remote workers that are `there`, and say whose are missing."""
    missing = {w: "it wasn't there at the end" for w in spec.remote() if w not in there}
    limits, has_blobs, copies = (
        spec.condition.limits,
        spec.world.blobs != "none",
        dict[str, CopyReceiver](),
    )
    began = noted = monotonic()

    def look(left: list[str]) -> None:
        nonlocal noted
        if gives_up():
            raise InterruptedError("the launcher was interrupted")
        if monotonic() - began > limits.compute_s:
            raise TimeoutError("they didn't come in time")
        if monotonic() - noted > NOTE_S:
            noted, megabytes = monotonic(), sum(copy.received for copy in copies.values()) / 1e6
            detail(f"fetching the records of {', '.join(left[:8])}: {megabytes:.1f} MB so far")

    try:
        with TemporaryDirectory(dir=spec.run) as folder:
            for worker in there:
                aside = Path(folder, worker)
                copies[worker] = CopyReceiver(
                    missing_records(spec.run, worker, aside, has_blobs), aside
                )
            # A worker learns of the end only after its downloads. Until then it has heartbeats.
            if there:
                with Channel(spec, "wanted", ["records", "beat", "from"], there) as channel:
                    missing |= channel.fetch(copies, CLOSING_S + limits.grace_s, look)
    except FAILURES as error:
        missing |= {w: str(error).splitlines()[0] for w in copies if not copies[w].is_done}
    for worker, why in missing.items():
        inform(
            f"`{worker}` didn't send its records ({why}); unless the hosts share the folder, copy"
            f" `runs/{spec.run.name}` from its host, without condition.json"
        )
