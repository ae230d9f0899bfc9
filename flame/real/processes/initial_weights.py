"""Brings the run's initial weights to a worker that can't make them itself.

Another processor draws other last bits, and another host may lack the file of `start_from`. A
worker whose owner trusts the run gets the user's code in the same way.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event, Thread

from flame.core.tensor import Tensor, digest_of
from flame.errors import ConfigError
from flame.real.control_messages import Fetching
from flame.real.file_transfer import CopyReceiver, CopySender
from flame.real.processes.client_host import ProcessSpec
from flame.real.processes.transfer_channel import Channel
from flame.real.processes.worker_code import pack_code
from flame.tensors import safetensors_codec
from flame.user_code.code_copy import running_code


@contextmanager
def serving(
    spec: ProcessSpec, weights: Mapping[str, Tensor], put: Callable[[Fetching], None]
) -> Iterator[None]:
    """Answer the requests of remote workers in a thread. put: is told how far each is."""
    if not spec.remote():
        yield
        return
    offered = {
        "weights": lambda: safetensors_codec.pack(weights),
        "code": lambda: pack_code(running_code()),
    }
    find = cache(lambda name: offered.get(name, bytes)())
    source, over = CopySender(find, spec.condition.limits.chunk_bytes), Event()

    def serve(channel: Channel) -> None:
        while not over.is_set():
            with suppress(ValueError):
                if worker := channel.serve(source):
                    put(Fetching(worker, source.last.start, source.last.size))

    with Channel(spec, "weights", ["fetch"], [*spec.remote()]) as channel:
        Thread(target=serve, args=(channel,), name="weights", daemon=True).start()
        try:
            yield
        finally:
            over.set()


def download(spec: ProcessSpec, worker: str, name: str) -> bytes:
    """Return the run's `weights` or `code`. Raises ConfigError."""
    with TemporaryDirectory() as aside, Channel(spec, "fetch", ["weights"], [worker]) as channel:
        copies = {worker: CopyReceiver(iter([[name]]), Path(aside))}
        if failed := channel.fetch(copies, spec.condition.limits.ready_wait_s, lambda left: None):
            raise ConfigError(
                f"the run's {name} can't be fetched: {failed[worker]}",
                "check that the run still waits for this worker, and join again",
            )
        return Path(aside, name).read_bytes()


def fetch(
    spec: ProcessSpec, worker: str, digest: str, own: Mapping[str, Tensor]
) -> dict[str, Tensor]:
    """Return the weights with that digest. Raises ConfigError, also unless they are like `own`."""
    found = safetensors_codec.unpack(download(spec, worker, "weights"))
    theirs, mine = ({name: (t.dtype, t.shape) for name, t in each.items()} for each in (found, own))
    if theirs != mine or digest_of(weights := {name: found[name] for name in own}) != digest:
        raise ConfigError(
            f"the run's initial weights ({theirs}) don't fit the model here ({mine})",
            "use the same model on both hosts",
        )
    return weights
