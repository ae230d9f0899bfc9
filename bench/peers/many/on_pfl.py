"""pfl's FedAvg in one process. It doesn't shuffle a client's samples, which saves it time."""

from importlib.metadata import version
from itertools import chain

import torch
from pfl.aggregate.simulate import SimulatedBackend
from pfl.aggregate.weighting import WeightByDatapoints
from pfl.algorithm.base import NNAlgorithmParams
from pfl.algorithm.federated_averaging import FederatedAveraging
from pfl.data.dataset import Dataset
from pfl.data.federated_dataset import FederatedDataset
from pfl.hyperparam.base import NNTrainHyperParams
from pfl.model.pytorch import PyTorchModel

from bench.peers.job import Job
from bench.peers.many.work import LR, POPULATIONS, cohorts, loss
from bench.peers.on_pfl import Timer


def main(job: Job) -> None:
    work, model = job.work, job.work.model()
    model.loss = lambda x, y: loss(model.train(), x, y)
    model.metrics = lambda x, y: {}
    clients = FederatedDataset(
        lambda client: Dataset(work.rows(client)), chain.from_iterable(cohorts()).__next__
    )
    FederatedAveraging().run(
        NNAlgorithmParams(job.rounds, job.rounds, work.cohort, None),
        SimulatedBackend(clients, clients, postprocessors=[WeightByDatapoints()]),
        PyTorchModel(model, torch.optim.SGD, torch.optim.SGD(model.parameters(), lr=1.0)),
        NNTrainHyperParams(local_learning_rate=LR, local_num_epochs=1, local_batch_size=work.batch),
        callbacks=[Timer(job)],
    )
    job.report(version("pfl"), dict(model.named_parameters()))


if __name__ == "__main__":
    main(Job(POPULATIONS))
