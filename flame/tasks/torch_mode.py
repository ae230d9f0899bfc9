"""The global switches of torch that decide the bits of a result.

They are set while flame computes, and put back afterwards, so a script or a notebook keeps its own.

On a GPU flame first demands deterministic kernels. Some operations have none, such as the gradient
of adaptive pooling. What meets one is computed again with a warning instead of an error, and so is
everything after it. That can't be the mode from the start: in it, attention takes its
nondeterministic kernel, although it has another.

cuDNN's benchmark is off, and `tf32` replaces its switches for TF32. The precision of matrix
products is that of the script that started the run, in all its processes.
CUBLAS_WORKSPACE_CONFIG is set if it is missing, and not put back, as cuBLAS reads it only once.
torch 2.9 demands it, and in later ones the size of that workspace can change the last bits.
`meters` are updated outside this mode, in which torchmetrics would need gigabytes.
"""

import gc
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any

from flame.errors import ConfigError
from flame.system.warning import Doubt

NO_KERNEL = " does not have a deterministic implementation"
"""What torch says after the name of such an operation."""
WORKSPACE = "CUBLAS_WORKSPACE_CONFIG"
OUT_OF_MEMORY = "has no memory left"
FULL = ("out of memory", "CUBLAS_STATUS_ALLOC_FAILED", "DEVICE_ALLOCATION_FAILED")
"""What torch, cuBLAS and cuDNN say of a GPU without room."""


@dataclass
class TorchMode:
    """How torch computes for one task.

    threads: any other number would give other bits.
    tf32: whether cuDNN may round the inputs of convolutions and RNNs to 10 bits.
    warnings: gets a sentence when an operation has no deterministic kernel.
    matmul_precision: as in `World`.
    products: as in `OpenTask`.
    """

    device: str = "cpu"
    threads: int = 1
    tf32: bool = False
    warnings: list[str | Doubt] = field(default_factory=list)
    matmul_precision: str | None = None
    products: Callable[[], AbstractContextManager[None]] = nullcontext
    _is_strict: bool = True

    def switched(self, *, opening: bool = False) -> AbstractContextManager[None]:
        """Set the switches for a while. opening: a task is loaded, which takes one thread."""
        threads = 1 if opening else self.threads
        if "torch" not in sys.modules:
            return nullcontext()
        if self.device == "cpu" and threads == 1 and self._is_strict and not self.matmul_precision:
            sys.modules["torch"].set_num_threads(1)  # this affects the calling thread only
            return self.products()
        return self._switched(threads)

    def compute[T](self, call: Callable[[], T], *, opening: bool = False) -> T:
        """Call a function in this mode, twice if need be.

        Raises ConfigError if the GPU runs out of memory.
        """
        if self.device != "cpu" or self.matmul_precision:
            import torch  # noqa: F401  (the switches are set before a task is loaded)
        try:
            with self.switched(opening=opening):
                return call()
        except Exception as error:  # flame's trials wrap what torch raises
            if self.device != "cpu" and any(sign in str(error) for sign in FULL):
                raise self._out_of_memory() from error
            if not self._is_strict or (warning := self._not_deterministic(str(error))) is None:
                raise
        self._is_strict = False
        self.warnings.append(warning)
        gc.collect()  # the first attempt may have loaded a model
        return self.compute(call, opening=opening)

    def _not_deterministic(self, error: str) -> str | None:
        """Return the warning for an error of torch's deterministic mode; None for any other."""
        effect = "so two runs may differ in their last bits"
        if NO_KERNEL in error:
            operation = error.partition(NO_KERNEL)[0].rpartition(": ")[2]
            return f"torch has no deterministic kernel for `{operation}` on {self.device}, {effect}"
        if WORKSPACE in error:
            return (
                f"the GPU was used before `{WORKSPACE}` was `:4096:8`, {effect}; set that variable"
                " before Python starts"
            )
        return None

    def _out_of_memory(self) -> ConfigError:
        return ConfigError(
            f"`{self.device}` {OUT_OF_MEMORY}",
            "lower `method.batch_size` or `eval.batch_size`, or let fewer processes share it"
            " (`--pool`, `--workers`, `--jobs`)",
        )

    @contextmanager
    def _switched(self, threads: int) -> Iterator[None]:
        import torch

        with ExitStack() as undo:
            undo.callback(torch.set_num_threads, torch.get_num_threads())
            torch.set_num_threads(threads)
            undo.enter_context(self.products())
            if self.matmul_precision not in (None, before := chosen_precision()):
                undo.callback(torch.set_float32_matmul_precision, before or "highest")
                torch.set_float32_matmul_precision(str(self.matmul_precision))
            if self.device != "cpu":
                # cuBLAS reads it at its first product, and so does the check of older torch.
                os.environ.setdefault(WORKSPACE, ":4096:8")
                undo.enter_context(determinism(True, warn_only=not self._is_strict))
                _set(undo, torch.utils.deterministic, "fill_uninitialized_memory", False)
                _set(undo, torch.backends.cudnn, "benchmark", False)
                _set_tf32(undo, self.tf32)
            elif not self._is_strict or (
                threads > 1 and not torch.are_deterministic_algorithms_enabled()
            ):
                undo.enter_context(determinism(True, warn_only=True))
                _set(undo, torch.utils.deterministic, "fill_uninitialized_memory", False)
            yield


def chosen_precision() -> str | None:
    """Return the precision that this process has chosen for matrix products; None for the full."""
    if (torch := sys.modules.get("torch")) is None:
        return None
    try:
        precision: str = torch.get_float32_matmul_precision()
    except RuntimeError:  # it has used `fp32_precision`, after which torch refuses to say
        precision = "high" if torch.backends.cuda.matmul.fp32_precision == "tf32" else "highest"
    return None if precision == "highest" else precision


@contextmanager
def determinism(is_on: bool, *, warn_only: bool = False) -> Iterator[None]:
    """Switch torch's deterministic algorithms on or off for a while."""
    import torch

    was_on = torch.are_deterministic_algorithms_enabled()
    only_warned = torch.is_deterministic_algorithms_warn_only_enabled()
    if (was_on, only_warned) == (is_on, warn_only):  # the switch would import the compiler
        yield
        return
    torch.use_deterministic_algorithms(is_on, warn_only=warn_only)
    try:
        yield
    finally:
        torch.use_deterministic_algorithms(was_on, warn_only=only_warned)


def _set_tf32(undo: ExitStack, is_on: bool) -> None:
    """torch has an older switch for all of cuDNN, and newer ones that may inherit their values."""
    import torch

    backends: Any = torch.backends
    cudnn = backends.cudnn
    if hasattr(backends, "_get_fp32_precision_state"):  # only this keeps what was inherited so
        state = backends._get_fp32_precision_state("cudnn_allow_tf32", "cuda.conv", "cuda.rnn")
        undo.callback(backends._set_fp32_precision_state, state)
    else:
        for each in (cudnn.conv, cudnn.rnn):
            undo.callback(setattr, each, "fp32_precision", each.fp32_precision)
        with suppress(RuntimeError):  # it can't be read if the newer ones disagree with it
            undo.callback(setattr, cudnn, "allow_tf32", cudnn.allow_tf32)
    cudnn.allow_tf32 = is_on
    for each in (cudnn.conv, cudnn.rnn):
        each.fp32_precision = "tf32" if is_on else "ieee"


def _set(undo: ExitStack, owner: Any, name: str, value: bool) -> None:
    undo.callback(setattr, owner, name, getattr(owner, name))
    setattr(owner, name, value)


# ---- Lets flame train and build models whatever mode its caller has put torch in.


@contextmanager
def with_gradients() -> Iterator[None]:
    """Leave `torch.no_grad` and `torch.inference_mode` for a while."""
    torch = sys.modules.get("torch")
    if torch is None or (torch.is_grad_enabled() and not torch.is_inference_mode_enabled()):
        yield
        return
    with torch.inference_mode(False), torch.enable_grad():
        yield
