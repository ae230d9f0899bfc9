"""The training passes of a small model, replayed from a recording for each size of batch.

A replay calls the same kernels as the pass, so it has the same bits. It leaves out the model's
Python, so that must have no other effect (`pure_torch_check`).

A recording is compared with the plain pass before its first use, and dropped if it differs. Later
comparisons are those of `comparison`.
"""

import sys
from collections import Counter
from collections.abc import Hashable
from functools import cached_property

import numpy as np
import torch
from numpy.typing import ArrayLike
from torch import Tensor, nn

from flame.tasks.generators import generator_states, keep_generators, seeded
from flame.tasks.pytorch.data.samples import InMemory, Samples
from flame.tasks.pytorch.evaluation.criteria import IGNORED
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.kernel_replay.comparison import is_due, wrong_replay
from flame.tasks.pytorch.kernel_replay.pure_torch_check import PureTorchCheck
from flame.tasks.pytorch.model import Model, run_backward
from flame.tasks.pytorch.objective import Batch, Replayed, without_mask
from flame.tasks.pytorch.task import Data
from flame.tasks.task import Rows

USES = 20
"""A size of batch is recorded when it has come so often. That costs about as many passes."""
PASS_BYTES, ALL_BYTES = 8 << 20, 64 << 20
"""The memory of one recording, and of all. A larger pass spends its time in the kernels."""


def can_replay(model: Model, parameters: Parameters) -> bool:
    """Whether the passes of a model may be recorded."""
    is_small = parameters.flat.nbytes <= PASS_BYTES and model.device.name == "cpu"
    is_single = all(each.dtype == torch.float32 for each in parameters.tensors)
    has_extras = model.augment or model.autocast or model.shared_buffers
    if not (is_small and is_single) or has_extras or model.loss_in_training:
        return False
    convolutions = (each for each in model.module.modules() if isinstance(each, nn.Conv2d))
    if not all("_conv_forward" in vars(each) for each in convolutions):
        return False  # torch's own take most of the time, and can't write into given memory
    return PureTorchCheck(model.module).may_leave_out(model.loss)


class RecordedPass:
    """The pass for batches of one shape. Raises whatever keeps it from being recorded."""

    def __init__(self, passes: "Passes", samples: Samples) -> None:
        # It needs a private module of torch, and a failed import only keeps the pass unrecorded.
        from flame.tasks.pytorch.kernel_replay.kernel_recorder import Recording, Unrecordable

        model, parameters = passes.model, passes.parameters
        x, y = samples.x.clone(), samples.y.clone()
        self._x, self._y = x.numpy(), y.numpy()
        shares, one = torch.full((samples.size,), 1 / samples.size), torch.ones(())
        model.set_mode(True)
        held = (shares, one, *model.module.parameters(), *model.module.buffers())
        with Recording((x, y), held, PASS_BYTES) as recording:
            losses = model.losses(model.outputs(x, y), y)
            gradients = run_backward(losses, shares if losses.dim() else one, parameters.tensors)
        if any(gradient is None for gradient in gradients):
            raise Unrecordable("the loss doesn't depend on all parameters")
        # Gradients that share memory are copied, since only one of them could be moved.
        owners = Counter(each.untyped_storage().data_ptr() for each in (*gradients, losses))
        for gradient, part in zip(gradients, passes.gradients, strict=True):
            recording.redirect(gradient, part, owners[gradient.untyped_storage().data_ptr()] == 1)
        recording.spoil()
        self.nbytes, self._calls = recording.nbytes, recording.calls()
        self._losses = losses.detach().expand(samples.size).numpy()
        self.replays = 0

    def run(self, data: InMemory) -> list[float]:
        """Compute the gradient, and return the losses."""
        data.x.take(data.rows, 0, self._x, "clip")
        data.y.take(data.rows, 0, self._y, "clip")
        for call in self._calls:
            call()
        losses: list[float] = self._losses.tolist()
        return losses


class Passes:
    """The recordings of a task. They all leave their result in `gradients`."""

    def __init__(self, model: Model, parameters: Parameters, data: Data) -> None:
        self.parameters, self.data, self.own_model = parameters, data, model
        flat = torch.zeros_like(parameters.flat)
        self.gradients, self._gradient = parameters.split(flat), flat.numpy()
        self._uses, self._room = Counter[Hashable](), ALL_BYTES
        self._recorded: dict[Hashable, RecordedPass | None] = {}
        self.model = without_mask(model) or model
        self._needs_all_labels = self.model is not model

    def replay(self, rows: Rows, data: InMemory) -> Replayed | None:
        """Return the losses and the gradient at the module's parameters; None to compute them.

        Raises ConfigError if the recording proves wrong.
        """
        if self._needs_all_labels and IGNORED in data.y[data.rows].tolist():
            return None
        kind = len(rows), data.kind
        recorded = self._recorded.get(kind) or self._record_when_due(kind, rows, data)
        if recorded is None:
            return None
        if is_due(recorded.replays + 1) and not self._agrees(recorded, rows, data):
            raise wrong_replay()
        recorded.replays += 1
        return Replayed(recorded.run(data), self._gradient, self.gradients)

    def _record_when_due(self, kind: Hashable, rows: Rows, data: InMemory) -> RecordedPass | None:
        self._uses[kind] += 1
        # A debugger should still stop in the model.
        if self._uses[kind] != USES or self._room <= 0 or sys.gettrace() is not None:
            return None
        theta = self.parameters.flat.clone()
        try:
            recorded = self._recorded[kind] = self._checked(rows, data)
        except Exception:  # `Unrecordable`, or an error that the usual pass will show
            return None
        finally:
            self.parameters.flat.copy_(theta)
            self.parameters.release()
        self._room -= recorded.nbytes if recorded else 0
        return recorded

    def _checked(self, rows: Rows, data: InMemory) -> RecordedPass | None:
        """Return a new recording if it gives the bits of the usual pass.

        It is made with other samples, weights and random numbers than it is checked with.
        """
        flat, noise = self.parameters.flat, torch.Generator().manual_seed(0)
        neighbour = rows[0] - data.rows[0] + (data.rows[0] + 1) % len(data.x)
        with seeded(0):
            recorded = RecordedPass(self, self.data.read(np.full_like(rows, neighbour)))
        # Also, zeros, as many models begin with, would hide a difference in rounding.
        flat += 0.01 * torch.randn(flat.shape, generator=noise)
        is_right = self._agrees(recorded, rows, data) and np.isfinite(self._gradient).all()
        return recorded if is_right else None

    def _agrees(self, recorded: RecordedPass, rows: Rows, data: InMemory) -> bool:
        """Whether a replay gives the results of the usual pass, and draws as many numbers."""
        with keep_generators():
            losses = Batch(self.own_model, self.parameters, self.data.read(rows), True).backward()
            gradient, states = self.parameters.take_gradient(), generator_states()
        with keep_generators():
            return (
                _are_equal(recorded.run(data), losses.numpy())
                and _are_equal(self._gradient, gradient)
                and generator_states() == states
            )


def _are_equal(one: ArrayLike, other: ArrayLike) -> bool:
    """A model that diverges has NaN in both. Looking for those is slow, so it comes second."""
    return np.array_equal(one, other) or np.array_equal(one, other, equal_nan=True)


class ReplayableBatch(Batch):
    """A training batch whose samples are read only if somebody asks for them."""

    def __init__(self, passes: Passes, rows: Rows, data: InMemory) -> None:
        self.model, self.parameters = passes.own_model, passes.parameters
        self._passes, self._rows, self._data = passes, rows, data
        self._training, self._x = True, None

    @cached_property
    def samples(self) -> Samples:  # type: ignore[override]
        return self._passes.data.read(self._rows)

    @property
    def y(self) -> Tensor:
        labels: Tensor = self.samples.y
        return labels

    def replay(self) -> Replayed | None:
        return None if self.on_hits else self._passes.replay(self._rows, self._data)
