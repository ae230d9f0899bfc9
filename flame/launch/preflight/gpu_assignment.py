"""Deals GPUs to simulations that go side by side."""

from collections.abc import Iterable

from flame.config.world import World
from flame.launch.preflight.estimates.measurements import LearnerFacts
from flame.runtime.compute.host import processor
from flame.runtime.compute.pool_size import gpu_places
from flame.tasks.device import free, list_devices


def gpu_lanes(world: World, measured: Iterable[LearnerFacts]) -> list[str]:
    """Return a GPU for each simulation that there is room for; none if all compute on the CPU.

    Only GPUs of the first one's kind are used. Otherwise the last bits of a run would depend on
    which GPU happens to be free.
    """
    on_gpus = [facts for facts in measured if facts.device != "cpu"]
    if not on_gpus or world.kind == "real":
        return []
    first, *others = list_devices(world.device)
    alike = [first, *(gpu for gpu in others if processor(gpu) == processor(first))]
    needed = max(max(facts.device_bytes, facts.server_bytes) for facts in on_gpus)
    return gpu_places({gpu: free(gpu) for gpu in alike}, needed) or [first]
