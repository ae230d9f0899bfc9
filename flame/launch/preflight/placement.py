"""Assigns the processes of a real run to devices and cores.

Workers are assigned in turn. The server gets the device or core with the fewest workers and,
among several, the most free memory. This module only decides;
`flame.launch.preflight.estimates.measurements` looks at the machine.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import cycle

from flame.core.messages import SERVER
from flame.launch.preflight.issue import Issue, cannot


@dataclass(frozen=True, slots=True)
class Seat:
    """The place of a process.

    device: where torch computes.
    cores: where the process may run; empty for anywhere.
    """

    device: str = "cpu"
    cores: tuple[int, ...] = ()


def seats(
    workers: Sequence[str], gpus: Mapping[str, int], cores: Sequence[int] = ()
) -> dict[str, Seat]:
    """Return the place of each worker and of the server.

    gpus: the free bytes of each GPU to use, such as `cuda:0`; none for `cpu`.
    cores: cores to pin processes to; none for no pinning.
    """
    free = gpus or {"cpu": 0}
    devices = _deal(workers, [*free], free)
    pins = _deal(workers, cores, {}) if cores else {}
    return {name: Seat(device, (pins[name],) if pins else ()) for name, device in devices.items()}


def _deal[P: (str, int)](
    workers: Sequence[str], places: Sequence[P], free: Mapping[P, int]
) -> dict[str, P]:
    dealt = dict(zip(workers, cycle(places)))
    counts = Counter(dealt.values())
    return dealt | {SERVER: min(places, key=lambda place: (counts[place], -free.get(place, 0)))}


def crowded_gpus(
    placed: Mapping[str, Seat], gpus: Mapping[str, int], worker: int, server: int | None = None
) -> Iterator[Issue]:
    """Yield a problem for each GPU without enough memory.

    worker, server: the bytes that they need; None for as many as a worker.
    """
    for gpu, free in gpus.items():
        needs = [
            server if name == SERVER and server is not None else worker
            for name, seat in placed.items()
            if seat.device == gpu
        ]
        if sum(needs) > free:
            yield cannot(
                f"`{gpu}` has {free >> 20} MiB free, but {len(needs)} processes on"
                f" it need about {sum(needs) >> 20} MiB",
                "lower `--workers`, use more GPUs (`--device cuda:0,1`), or free some of its"
                " memory",
            )


def report(placed: Mapping[str, Seat], visible: Sequence[str] = ()) -> list[str]:
    """Describe the placement, unless everything runs on the CPU unpinned. visible: all GPUs."""
    used, lines = sorted({seat.device for seat in placed.values()}), []
    for device in used if used != ["cpu"] else ():
        names = (name for name, seat in placed.items() if seat.device == device)
        lines.append(f"{device}: {', '.join(names)}")
    pinned = [
        f"{name} {','.join(map(str, seat.cores))}" for name, seat in placed.items() if seat.cores
    ]
    lines += [f"cores: {', '.join(pinned)}"] if pinned else []
    idle = [name for name in visible if name not in used]
    return [*lines, f"idle: {', '.join(idle)}"] if idle else lines
