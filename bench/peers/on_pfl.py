"""pfl's simulated backend, in one process."""

from importlib.metadata import version
from itertools import cycle
from typing import Any

import torch
from pfl.aggregate.simulate import SimulatedBackend
from pfl.algorithm.base import NNAlgorithmParams
from pfl.algorithm.federated_averaging import FederatedAveraging
from pfl.callback.base import TrainingProcessCallback
from pfl.data.dataset import Dataset
from pfl.data.federated_dataset import FederatedDataset
from pfl.hyperparam.base import NNTrainHyperParams
from pfl.metrics import Metrics
from pfl.model.pytorch import PyTorchModel

from bench.peers.job import Job
from bench.peers.work import loss, shared


class Timer(TrainingProcessCallback):
    """Ends a round."""

    def __init__(self, job: Job) -> None:
        self._job = job

    def after_central_iteration(
        self, aggregate_metrics: Metrics, model: Any, *, central_iteration: int
    ) -> tuple[bool, Metrics]:
        """Return whether to stop."""
        self._job.end_round()
        return False, Metrics()


def main(job: Job) -> None:
    """Train in rounds."""
    work, model = job.work, job.work.model()
    model.loss = lambda x, y: loss(model, x, y)
    model.metrics = lambda x, y: {}
    clients = FederatedDataset(
        lambda client: Dataset(work.rows(client), user_id=str(client)),
        cycle(range(work.clients)).__next__,
    )
    FederatedAveraging().run(
        NNAlgorithmParams(
            central_num_iterations=job.rounds,
            evaluation_frequency=job.rounds,
            train_cohort_size=work.clients,
            val_cohort_size=None,
        ),
        SimulatedBackend(training_data=clients, val_data=clients),
        PyTorchModel(model, work.create_optimizer, torch.optim.SGD(model.parameters(), lr=1.0)),
        NNTrainHyperParams(
            local_learning_rate=work.lr, local_num_epochs=work.steps, local_batch_size=None
        ),
        callbacks=[Timer(job)],
    )
    job.report(version("pfl"), shared(model))


if __name__ == "__main__":
    main(Job())
