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
from flame.tasks.device import free
from flame.tasks.pytorch.cuda_graphs.streams import Stream, transient_bytes
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.kernel_replay.pure_torch_check import TORCHVISION, may_leave_out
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


def can_capture(model: Model) -> bool:
    """Whether the code of a model allows it. Its first steps show the rest."""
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
    return not has_rnn_dropout and may_leave_out(model.module, model.loss, TORCHVISION)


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
    """

    _latest: ClassVar["weakref.ref[Replicas] | None"] = None

    def __init__(self, model: Model) -> None:
        self._model, self._idle, self._count = model, list[Replica](), 0
        self.most: int | None = None
        self.launches = Counter[Hashable]()
        self.failure: ConfigError | None = None

    def measure(self) -> None:
        """Decide how many there may be, after a job on the task's own module."""
        device, constants = self._model.device.name, {*_constants(self._model)}
        weights = size_of([each for each in _tensors(self._model.module) if each not in constants])
        # A replica holds the memory of a pass twice: for its graphs, and for usual steps.
        each = 2 * transient_bytes(device) + COPIES * weights + WORKSPACE_BYTES
        self.most = min(MOST, free(device) // SHARE // each) if _is_deterministic() else 0

    @property
    def has_room(self) -> bool:
        """Whether a further job may have one now."""
        if self.failure:
            raise self.failure
        return _is_deterministic() and self._count - len(self._idle) < (self.most or 0)

    @contextmanager
    def borrowed(self) -> Iterator[Replica]:
        """Lend a replica. Its work is done at the end, so that its inputs may be freed."""
        replica = self._idle.pop() if self._idle else self._new()
        try:
            yield replica
        except torch.OutOfMemoryError:  # the job is tried again, on the task's own module
            self.most = 0
            raise
        finally:
            replica.stream.wait()
            replica.parameters.release()
            self._idle.append(replica)
            if not self.most:
                self.close()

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


def _is_deterministic() -> bool:
    """Without such kernels, no comparison could tell that a graph is right."""
    return not torch.is_deterministic_algorithms_warn_only_enabled()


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
