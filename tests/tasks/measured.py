"""Small tasks whose rows the tests know, for the measures of an evaluation."""

import numpy as np
import torch
from sklearn.metrics import f1_score, roc_auc_score
from torch import nn

import flame

CLIENTS, TRAINING = 12, 234
_draw = torch.Generator().manual_seed(0)
X = torch.randn(TRAINING + 120, 5, generator=_draw)
Y = (X[:, :3] + 0.7 * torch.randn(len(X), 3, generator=_draw)).argmax(1)
PARTS = np.split(np.arange(TRAINING), np.cumsum(np.arange(3, 36, 3)))
TEST, VALIDATION = slice(TRAINING, TRAINING + 70), slice(TRAINING + 70, None)


class Points(flame.Task):
    """Twelve clients with 3 to 36 samples. Dropout and batch norm show a wrong mode."""

    def model(self):
        norm = nn.Unflatten(1, (2, 4)), nn.BatchNorm1d(2), nn.Flatten()
        return nn.Sequential(nn.Linear(5, 8), *norm, nn.Dropout(0.2), nn.Linear(8, 3))

    def train(self):
        return X[:TRAINING], Y[:TRAINING]

    def test(self):
        return X[TEST], Y[TEST]

    def clients(self, count):
        return PARTS


class Validated(Points):
    def validation(self):
        return X[VALIDATION], Y[VALIDATION]


class WithF1(Points):
    def metrics(self, outputs, y):
        return {"f1": f1_score(y, outputs.argmax(1), average="macro")}


class WithAuc(Points):
    def metrics(self, outputs, y):
        return {"auc": roc_auc_score(y, outputs.softmax(1), multi_class="ovr")}


class Values(Points):
    def train(self):
        return X[:TRAINING], X[:TRAINING, 1:4] ** 2

    def test(self):
        return X[TEST], X[TEST, 1:4] ** 2


class Padded(Points):
    """Five labels in a sample, of which some don't count."""

    def model(self):
        return nn.Sequential(nn.Linear(5, 15), nn.Unflatten(1, (5, 3)))

    def train(self):
        return X[:TRAINING], self.labels(X[:TRAINING])

    def test(self):
        return X[TEST], self.labels(X[TEST])

    def labels(self, x):
        return (x > 0).long().where(x < 0.5, -100)


class BatchStatistics(Points):
    """A sample's output depends on the others in its batch, also in an evaluation."""

    def model(self):
        class Centred(nn.Linear):
            def forward(self, x):
                return super().forward(x - x.mean(0))

        return Centred(5, 3)


class OwnSets(flame.Task):
    """Each client has its own datasets. Its test samples are the training samples of the next."""

    model = Points.model

    def client_train(self, client):
        return X[PARTS[client]], Y[PARTS[client]]

    def client_test(self, client):
        return self.client_train((client + 1) % CLIENTS)


def condition(task, method="local_sgd", commits=3, **evaluation):
    method = {"type": method, "lr": 0.3, "batch_size": 64} if isinstance(method, str) else method
    sizes = {"clients": CLIENTS, "buffer_size": 5, "concurrency": 5}
    return flame.Condition(
        task=task, method=method, eval=evaluation, stop={"rounds": commits}, **sizes
    )
