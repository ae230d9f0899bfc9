"""The copies of a model on which clients train at the same time. Frozen weights are shared."""

import weakref
from collections import Counter
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from flame.errors import ConfigError
from flame.system.tracebacks import describe_error
from flame.system.warning import inform
from flame.tasks.device import usable_bytes
from flame.tasks.pytorch.cuda_graphs.streams import Stream, reset_peak, transient_bytes
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.kernel_replay.pure_torch_check import PureTorchCheck
from flame.tasks.pytorch.model import Model
from flame.tasks.pytorch.module_snapshot import copy_module
from flame.tasks.pytorch.nested_tensors import size_of

MOST = 10
"""Clients that train at once."""
SHARE = 4
"""All replicas take at most one part in so many of the free memory, as others may need the GPU."""
COPIES, WORKSPACE_BYTES = 8, 64 << 20
"""A replica's memory beside its passes: copies of the weights, and the workspace of cuBLAS."""
EMBEDDINGS = nn.Embedding, nn.EmbeddingBag


def can_capture(model: Model, code: PureTorchCheck) -> bool:
    """Whether the layers and the code of a model allow it. Its first steps show the rest."""
    # The scaling of a loss in float16 reads the gradients on the host.
    if model.loss_in_training or model.autocast == torch.float16:
        return False
    # Kernels for sparse tensors may wait for the GPU in a way that `Stream.watch` doesn't see.
    tables = (each for each in model.module.modules() if isinstance(each, EMBEDDINGS))
    is_dense = all(each.layout == torch.strided for each in _tensors(model.module))
    if not is_dense or any(each.sparse for each in tables):
        return False
    # cuDNN keeps one state of dropout for all RNNs on a GPU.
    has_rnn_dropout = any(layer.dropout for layer in _rnns(model.module))
    return not has_rnn_dropout and code.may_leave_out(model.loss)


class Replica:
    """A copy of the model, in training mode.

    tensors: all that a job can change. originals: their counterparts in the task's own module.
    steps: its optimizers with their graphs, for `flame.methods.steps.cuda_graph_loop`.
    """

    def __init__(self, model: Model) -> None:
        model.set_mode(True)
        module = copy_module(model.module, _constants(model))
        for layer in _rnns(module):
            layer.flatten_parameters()
        self.model, self.stream = replace(model, module=module), Stream(model.device.name)
        self.parameters = Parameters(module, model.device)
        pairs = zip(_tensors(module), _tensors(model.module), strict=True)
        copied = [(own, original) for own, original in pairs if own is not original]
        self.tensors: list[Tensor] = [own for own, _ in copied]
        self.originals: list[Tensor] = [original for _, original in copied]
        self.steps: dict[Hashable, Any] = {}


class Replicas:
    """Makes replicas as jobs need them.

    most: how many fit; None until a job has shown what it needs.
    launches: for each kind of graph, in all replicas.
    failure: ends the run, also if the job is tried again.
    has_given_up: whether an error has ended their use.
    """

    _latest: ClassVar["weakref.ref[Replicas] | None"] = None

    def __init__(self, model: Model, code: PureTorchCheck) -> None:
        self._model, self._idle, self._count = model, list[Replica](), 0
        self._code, self.has_given_up = code, False
        self.most: int | None = None
        self.launches = Counter[Hashable]()
        self.failure: ConfigError | None = None

    @contextmanager
    def measuring(self) -> Iterator[None]:
        """Decide how many there may be, by the memory of a job on the task's own module."""
        device, constants = self._model.device.name, {*_constants(self._model)}
        reset_peak(device)
        yield
        weights = size_of([each for each in _tensors(self._model.module) if each not in constants])
        # A replica holds the memory of a pass twice: for its graphs, and for usual steps.
        each = 2 * transient_bytes(device) + COPIES * weights + WORKSPACE_BYTES
        self.most = min(MOST, usable_bytes(device) // SHARE // each) if self._may_train() else 0

    @property
    def has_room(self) -> bool:
        """Whether a further job may have one now."""
        if self.failure:
            raise self.failure
        return self._count - len(self._idle) < (self.most or 0) and self._may_train()

    def _may_train(self) -> bool:
        # Without deterministic kernels, no comparison could tell that a graph is right.
        is_deterministic = not torch.is_deterministic_algorithms_warn_only_enabled()
        return is_deterministic and not self._code.changed_value()

    def check_values(self) -> None:
        """Raise RuntimeError if graphs or replicas hold a value that has changed since."""
        if name := self._code.changed_value():
            raise RuntimeError(f"the training step reads `{name}`, whose value has changed")

    @contextmanager
    def borrowed(self) -> Iterator[Replica]:
        """Lend a replica. Its work is done at the end, so that its inputs may be freed."""
        try:
            replica = self._idle.pop() if self._idle else self._new()
            try:
                yield replica
            finally:
                self._idle.append(replica)
                replica.stream.wait()
                replica.parameters.release()
        except Exception as error:  # the job is tried again, on the task's own module
            self.give_up(error)
            raise
        finally:
            if not self.most:
                self.close()

    def give_up(self, error: Exception) -> None:
        """Lend no more replicas, and say why."""
        if self.most and not self.failure:
            self.has_given_up = True
            inform(f"flame goes on without CUDA graphs after this error: {describe_error(error)}")
        self.most = 0

    def _new(self) -> Replica:
        # torch has 32 streams, so an earlier task's graphs may share theirs with the new ones.
        if (latest := Replicas._latest and Replicas._latest()) and latest is not self:
            latest.close()
        Replicas._latest = weakref.ref(self)
        replica = Replica(self._model)
        self._count += 1
        return replica

    def close(self) -> None:
        """Free those that aren't in use."""
        self._count -= len(self._idle)
        self._idle.clear()


def _rnns(module: nn.Module) -> list[nn.RNNBase]:
    return [layer for layer in module.modules() if isinstance(layer, nn.RNNBase)]


def _tensors(module: nn.Module) -> list[Tensor]:
    return [*module.parameters(), *module.buffers()]


def _constants(model: Model) -> list[Tensor]:
    """Return the weights that replicas share. cuDNN moves those of an RNN into one block."""
    recurrent = {weight for layer in _rnns(model.module) for weight in layer.parameters()}
    return [
        weight
        for name, weight in model.module.named_parameters()
        if not (weight.requires_grad or name in model.shared_buffers or weight in recurrent)
    ]
