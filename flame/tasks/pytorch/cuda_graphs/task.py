"""A task that keeps its clients' samples and replicas on a GPU."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from flame.tasks.device import WITH_STREAMS
from flame.tasks.pytorch.cuda_graphs.batches import GpuBatch, ResidentData
from flame.tasks.pytorch.cuda_graphs.replicas import Replicas, can_capture
from flame.tasks.pytorch.kernel_replay.pure_torch_check import PureTorchCheck
from flame.tasks.pytorch.task import TorchTask
from flame.tasks.task import AUTO, FUSED_STEPS, Objective, Rows, Setting

TORCHVISION = ("torchvision.models.", "torchvision.ops.")
"""The layers of its classifiers call methods of their own, but keep nothing either."""


class CapturingTask(TorchTask):
    """On other devices than those of CUDA, it is its base class."""

    _resident: ResidentData | None = None
    _replicas: Replicas | None = None

    def use_gpu(self, setting: Setting) -> None:
        """Choose the fastest way of training that the device, the model and the settings allow."""
        model, parameters = self.model, self.parameters
        if model.device.kind not in WITH_STREAMS:
            return
        self._resident = ResidentData(model, parameters, self.data)
        if setting.kernels != AUTO or setting.is_forward_only or not parameters.use_gpu_steps():
            return
        self.is_fused, self.facts = True, replace(self.facts, kernels=FUSED_STEPS)
        if setting.has_users_method:
            # It may give frozen weights other memory, and its autocast is a hook for all modules.
            all_train = len([*model.module.parameters()]) == len(parameters.tensors)
            if not (setting.has_default_fit and all_train) or model.autocast:
                return
        code = PureTorchCheck(model.module, TORCHVISION)
        if setting.replay_steps and self.is_repeatable and can_capture(model, code):
            self._replicas = Replicas(model, code)

    def client_objectives(self, rows: Rows, batches: Sequence[Rows]) -> Iterator[Objective]:
        if self._resident is None or "objective" in vars(self):  # a view that counts or stacks
            return self.training_objectives(batches)
        objectives = None if self.is_arriving else self._resident.batches(rows, batches)
        if objectives is None:
            read = self.data.read_ahead(batches) or map(self.data.read, batches)
            objectives = (GpuBatch(self.model, self.parameters, each, True) for each in read)
        # While a job is paused, the next one would take back the buffers that it has replaced.
        return objectives if self.frozen.replaced() else map(self._with_replicas, objectives)

    def _with_replicas(self, batch: GpuBatch) -> GpuBatch:
        batch.replicas = self._replicas
        return batch

    def jobs_at_once(self) -> int:
        return (self._replicas and self._replicas.most) or 1

    def stop_overlapping(self, error: Exception) -> None:
        if self._replicas:
            self._replicas.give_up(error)

    def counts(self) -> dict[str, int]:
        has_given_up = self._replicas and self._replicas.has_given_up
        return super().counts() | ({"graph_errors": 1} if has_given_up else {})

    def resume_request(self) -> None:
        self._copies.clear()  # or a job might send the buffers of the server's copy

    def free_device(self) -> None:
        if self._replicas:
            self._replicas.close()
        if self._resident:
            self._resident.close()
