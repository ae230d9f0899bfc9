"""The personal model of each client, as it was scored after its last update that counted.

A client's memory wouldn't give that model: FedRep's has only the head, and an algorithm's can be
anything. So whoever has a client writes the model of each job to `clients/`, and the server's
process deletes those that can't count any more. A resume writes again what came after its
checkpoint. At the end, `clients.json` names the file of each client that has trained, and its CRC.
"""

import fnmatch
import os
from collections.abc import Mapping
from math import ceil
from pathlib import Path
from shutil import disk_usage
from zlib import crc32

import orjson

from flame.config.condition import Condition
from flame.config.world import World
from flame.core.computations import Worked
from flame.core.events import ComputeDone, Event
from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.roles.roster import Roster
from flame.store.files.personal_model_index import INDEX, stored_models
from flame.tensors import safetensors_codec

CLIENTS = "clients"
LEAST_BYTES = 100_000
"""A smaller model counts as so large, which bounds the number of files, and so their time."""


def room_for_models(run: Path, world: World) -> float:
    """Return the bytes that the personal models of a run may take."""
    return min(world.client_models_gb * 1e9, disk_usage(run).free / 4)


def model_bytes(weights: Mapping[str, Tensor]) -> int:
    """Return how much of that room a model takes."""
    return max(LEAST_BYTES, sum(each.nbytes for each in weights.values()))


def lack_of_room(run: Path, condition: Condition, world: World, size: int) -> str | None:
    """Say if more clients may train than a run can keep models for. size: of one, in bytes."""
    if not (condition.method.has_personal_models and world.client_models_gb):
        return None
    stop, goal = condition.stop, max(sizes.goal for sizes in condition.possible_sizes)
    updates = [stop.accepts, *(rounds and rounds * goal for rounds in (stop.cycles, stop.rounds))]
    clients = min(filter(None, [condition.clients, *updates]))
    kept = int(room_for_models(run, world) // size)
    if clients <= kept:
        return None
    needed_gb = ceil(clients * size / 1e7) / 100
    return (
        f"the run has room for the personal models of only {kept:,} of the {clients:,} clients that"
        f" may train; its scores are whole, but to keep all models, give it `client_models_gb`"
        f" (`--client-models-gb`) of {needed_gb:g}, and four times as much free disk"
    )


class ClientModelFiles:
    """The files of one run. The clients that train first get the room that there is."""

    def __init__(self, run: Path, world: World) -> None:
        self._run, self._folder = run, run / CLIENTS
        self._folder.mkdir(exist_ok=True)
        writers = 1 if world.kind == "sim" else max(1, world.workers)
        self._room = room_for_models(run, world) / writers
        self._clients = {file.stem.partition("-")[0] for file in self._folder.iterdir()}
        self._next_prune = 0

    def keep(self, client: str, event: Event) -> None:
        """Store the model that a computation has left, if any."""
        match event:
            case ComputeDone(result=Worked(_model=model)) if model:
                size = model_bytes(model)
                if client in self._clients or (len(self._clients) + 1) * size <= self._room:
                    self._clients.add(client)
                    file = self._folder / f"{client}-{event.job}.safetensors"
                    file.write_bytes(
                        safetensors_codec.pack(model)
                    )  # `write` fails if it is pruned meanwhile

    def prune(self, roster: Roster, *, at_once: bool = False) -> None:
        """Delete replaced and rejected models. The more files there are, the rarer it looks."""
        if roster.next_id < self._next_prune and not at_once:
            return
        names = fnmatch.filter(os.listdir(self._folder), "t*-*.safetensors")
        self._next_prune = roster.next_id + len(names) // 3 + 1
        for name in names:
            client, job = name.removesuffix(".safetensors").split("-")
            if not roster.may_count(client, int(job)):
                (self._folder / name).unlink()

    def finish(self, roster: Roster) -> None:
        self.prune(roster, at_once=True)
        index = {}
        for client in filter(roster.last_merged, roster.members.used()):
            file = self._folder / f"{client}-{roster.last_merged(client)}.safetensors"
            index[client] = (file.name, crc32(file.read_bytes())) if file.exists() else None
        (self._run / INDEX).write_bytes(orjson.dumps(index, option=orjson.OPT_SORT_KEYS))


def read_client_model(run: Path, client: str) -> dict[str, Tensor]:
    """Return the weights of a client's model. Raises ConfigError if the run lacks them."""
    if (index := stored_models(run)) is None:
        raise ConfigError(
            f"`{run.name}` didn't keep its clients' models",
            "resume it if it hasn't ended; if an earlier release wrote it, run it again",
        )
    if client not in index:
        raise ConfigError(
            f"client `{client}` never trained in `{run.name}`, or none of its updates counted",
            f"choose one of the {len(index)} clients in `{run / INDEX}`, or run more rounds",
        )
    if (kept := index[client]) is None:
        raise ConfigError(
            f"`{run.name}` didn't keep the model of client `{client}`",
            "run it again on this host alone, with a larger `client_models_gb` and enough disk",
        )
    name, checksum = kept
    file = run / CLIENTS / name
    if not file.is_file() or crc32(data := file.read_bytes()) != checksum:
        raise ConfigError(f"`{file}` is missing or was changed", "use a good copy of the run")
    return safetensors_codec.unpack(data)
