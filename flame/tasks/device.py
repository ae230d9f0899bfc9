"""Chooses where torch computes, and moves values there and back.

    cpu       one thread, unless the condition has more `threads`
    cuda:N    the GPU with that number; `cuda` is the first
    cuda:0,2  several GPUs: a real run distributes its workers over them
              (`flame.launch.preflight.placement`); `cuda:all` uses all
    mps       the GPU of a Mac
    auto      all GPUs, if there are any; else cpu. Those of Intel aren't used

A single process uses the first one of several. `flame.tasks.torch_mode` makes equal inputs give
equal bits on the same kind of device, except on `mps`.

The launcher keeps a few hundred MB on the GPU, so one in exclusive mode needs `--pool 0`.
"""

import gc
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import reduce
from time import perf_counter
from typing import TYPE_CHECKING, Any, cast

import numpy as np
from numpy.typing import NDArray

from flame.errors import ConfigError
from flame.system.cores_and_memory import available_memory

if TYPE_CHECKING:
    import torch


CONTEXT_BYTES = 512 << 20
"""GPU memory that a process needs before it stores anything."""
WITHOUT_FLOAT64 = {"mps"}
"""Kinds of devices that have no such numbers."""
WITH_STREAMS = {"cuda"}
"""Kinds of devices that have graphs, and take copies from pinned memory without waiting."""
PINNED_BATCH, PINNED_RESULT = 4 << 20, 256 << 20
"""Larger tensors are copied from or to pageable memory, since torch never frees pinned memory."""
PINNED_LEAST = 64 << 10
"""A smaller result gains nothing from pinned memory."""
MPS_VARIES = "some of torch's kernels for `mps` round differently in each call"
USE_ANOTHER = "use `device: auto`, which uses what is available, or `device: cpu` (`--device cpu`)"


def gpus() -> int:
    """Return how many GPUs torch can use."""
    import torch

    return torch.cuda.device_count() if torch.cuda.is_available() else 0


def choose_device(asked: str) -> str:
    """Return the device for one process: `cpu`, `mps` or `cuda:N`.

    Raises ConfigError like `list_devices`.
    """
    return list_devices(asked)[0]


def list_devices(asked: str) -> list[str]:
    """Return the devices that a `device` setting stands for.

    Raises ConfigError if one doesn't exist.
    """
    if asked == "auto":
        return visible() or ["mps" if _has_mps() else "cpu"]
    if asked == "mps" and not _has_mps():
        raise ConfigError(
            "`device: mps` isn't available: torch finds no GPU of Apple here", USE_ANOTHER
        )
    if not asked.startswith("cuda"):
        return [asked]
    here, numbers = gpus(), asked.partition(":")[2] or "0"
    wanted = (
        list(range(max(here, 1)))
        if numbers == "all"
        else list(dict.fromkeys(map(int, numbers.split(","))))
    )
    if max(wanted) >= here:
        there = (
            "there is none here"
            if here == 0
            else f"there is only {'cuda:0' if here == 1 else f'cuda:0 to cuda:{here - 1}'}"
        )
        raise ConfigError(f"`device: {asked}` isn't available: {there}", USE_ANOTHER)
    return [f"cuda:{number}" for number in wanted]


def has_gpu() -> bool:
    """Whether torch can use a GPU of any kind here."""
    return gpus() > 0 or _has_mps()


def _has_mps() -> bool:
    import torch

    return torch.backends.mps.is_available()


def _is_float64(values: Any) -> bool:
    import torch

    return isinstance(values, torch.Tensor) and values.dtype == torch.float64


def _suits_pinning(values: Any) -> bool:
    import torch

    is_plain = type(values) is torch.Tensor and values.layout == torch.strided and values.is_cpu
    if not is_plain or values.requires_grad or values.is_nested:
        return False
    # One that is pinned already gets no copy, and its owner may write to it before the GPU reads.
    return bool(values.is_contiguous() and values.nbytes <= PINNED_BATCH and not values.is_pinned())


def _as_tensor(values: NDArray[Any]) -> "torch.Tensor":
    """Return the same memory, only to be read. `from_numpy` would warn if it is read-only."""
    from torch.utils.dlpack import from_dlpack

    return from_dlpack(np.require(values, requirements=["C", "A"]))


def visible() -> list[str]:
    """Return all GPUs that torch can use."""
    return [f"cuda:{number}" for number in range(gpus())]


def free(name: str) -> int:
    """Return the free memory of a GPU in bytes."""
    import torch

    if name == "mps":
        return torch.mps.recommended_max_memory() - torch.mps.driver_allocated_memory()
    if torch.cuda.get_device_properties(name).is_integrated:
        return available_memory()  # it shares the host's, and CUDA counts cached files as used
    return int(torch.cuda.mem_get_info(name)[0])


def usable_bytes(name: str) -> int:
    """Return the memory that this process can still use on a GPU of CUDA, with torch's cache."""
    import torch

    cuda = torch.cuda
    limit = cuda.get_per_process_memory_fraction(name) * cuda.mem_get_info(name)[1]
    return int(min(free(name) + cuda.memory_reserved(name), limit)) - cuda.memory_allocated(name)


def peak(name: str) -> int:
    """Return the maximum GPU memory of this process in bytes; 0 on the CPU."""
    if name == "cpu":
        return 0
    import torch

    if name == "mps":
        return torch.mps.driver_allocated_memory()
    return CONTEXT_BYTES + int(torch.cuda.max_memory_reserved(name))


def release(name: str) -> None:
    """Give a GPU's unused memory to other processes, and let its `peak` begin anew.

    torch keeps what it has freed, for later use by this process.
    """
    if name == "cpu":
        return
    import torch

    gc.collect()  # models have cycles
    if name == "mps":
        torch.mps.empty_cache()
    elif name.startswith("cuda"):
        torch.cuda.empty_cache()
        if torch.cuda.max_memory_reserved(name):  # an unused GPU has no statistics to reset
            torch.cuda.reset_peak_memory_stats(name)


@dataclass(frozen=True, slots=True)
class Device:
    """Where to compute.

    name: `cpu`, `mps` or `cuda:N`.
    spent: seconds spent on moving values (`to_device`, `to_host`).
    is_timed: whether these are measured on the CPU too, where measuring takes longer than moving.
    """

    name: str = "cpu"
    spent: dict[str, float] = field(default_factory=dict, compare=False, repr=False)
    is_timed: bool = field(default=True, compare=False, repr=False)

    @property
    def kind(self) -> str:
        """The name without its number."""
        return self.name.partition(":")[0]

    def prepare(self) -> None:
        """Let torch load a task in one thread (docs/architecture.md#equal-bits)."""
        import torch

        torch.set_num_threads(1)
        if torch.get_num_interop_threads() != 1:
            with suppress(RuntimeError):  # parallel work has begun; eager torch starts no more
                torch.set_num_interop_threads(1)

    def seed(self, seed: int) -> None:
        """Make a GPU the current one of this thread, and seed its generator."""
        import torch

        if self.kind == "cuda":
            torch.cuda.set_device(self.name)
        if self.name != "cpu":
            torch.get_device_module(self.kind).manual_seed(seed % 2**63)

    def keep_generator(self) -> AbstractContextManager[Any]:
        """Restore the state of a GPU's generator afterwards."""
        import torch

        if self.name == "cpu":
            return nullcontext()
        return torch.random.fork_rng([torch.device(self.name)], device_type=self.kind)

    def move(self, values: Any) -> Any:
        """Return a tensor, or anything else with a method `to`, on the device.

        A tensor of float64 becomes one of float32 where the device has nothing else.
        """
        with self._timing("to_device"):
            if self.kind in WITHOUT_FLOAT64 and _is_float64(values):
                values = values.float()
            return self._to_device(values)

    def _to_device(self, values: Any) -> Any:
        """A copy from pageable memory would wait for all that the GPU has yet to do."""
        if self.kind == "cuda" and _suits_pinning(values):
            return values.pin_memory().to(self.name, non_blocking=True)
        return values.to(self.name)

    def copy(self, values: NDArray[Any], into: "torch.Tensor") -> None:
        """Copy values into a tensor on the device."""
        with self._timing("to_device"):
            if self.name == "cpu":
                into.numpy()[:] = values
            else:
                into.copy_(_as_tensor(values))

    def put(self, values: NDArray[Any], dtype: "torch.dtype | None" = None) -> "torch.Tensor":
        """Copy values to the device."""
        import torch

        with self._timing("to_device"):
            if self.kind == "cuda" and dtype is None and isinstance(values, np.ndarray):
                return cast("torch.Tensor", self._to_device(_as_tensor(values)))
            return torch.tensor(values, dtype=dtype).to(self.name)

    def get(self, tensor: "torch.Tensor") -> NDArray[Any]:
        """Copy values from the device."""
        self._wait()  # or running computations would count as moving time
        with self._timing("to_host"):
            values = tensor.detach() if tensor.requires_grad else tensor
            if self.kind != "cuda" or not PINNED_LEAST <= values.nbytes <= PINNED_RESULT:
                return values.cpu().numpy()
            pinned = values.to("cpu", non_blocking=True)
            self._wait()
            return pinned.numpy()

    def _wait(self) -> None:
        """Other streams of a GPU go on."""
        import torch

        if self.kind == "cuda":
            torch.cuda.current_stream(self.name).synchronize()
        elif self.kind == "mps":
            torch.mps.synchronize()

    def _timing(self, phase: str) -> AbstractContextManager[None]:
        return self._timed(phase) if self.is_timed or self.name != "cpu" else nullcontext()

    @contextmanager
    def _timed(self, phase: str) -> Iterator[None]:
        started = perf_counter()
        yield
        self.spent[phase] = self.spent.get(phase, 0.0) + perf_counter() - started

    def hold[M: "torch.nn.Module"](self, module: M) -> M:
        """Move a module to the device. What is tied stays so, which `to` doesn't promise.

        Raises ConfigError if the device can't hold its numbers.
        """
        named = [
            *module.named_parameters(remove_duplicate=False),
            *module.named_buffers(remove_duplicate=False),
        ]
        doubles = [name for name, values in named if _is_float64(values)]
        if doubles and self.kind in WITHOUT_FLOAT64:
            raise ConfigError(
                f"the model's `{doubles[0]}` is of float64, which `device: {self.kind}` lacks",
                "return `model.float()`, or use `device: cpu` (`--device cpu`)",
            )
        module.to(self.name)
        moved: dict[int, torch.Tensor] = {}
        for name, each in named:
            path, _, key = name.rpartition(".")
            owner = reduce(getattr, path.split(".") if path else [], module)
            if moved.setdefault(id(each), getattr(owner, key)) is not getattr(owner, key):
                setattr(owner, key, moved[id(each)])
        return module
