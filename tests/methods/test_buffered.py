"""Buffered asynchronous aggregation: every upload has the same weight, whatever its version."""

from dataclasses import replace
from typing import ClassVar

import numpy as np

from flame.methods import LocalSgd
from flame.vectors import vector
from tests.methods.parabolas import Closes, condition, federation, model


class Numbered(LocalSgd):
    """Each client sends its own number."""

    trains: ClassVar[bool] = False

    def work(self, task, given):
        trained = self.train(task, given)
        sent = {"delta": np.array([float(given.client[1:])])}
        return self.answer(task, given, replace(trained, sent=sent))


def test_uploads_of_two_versions_weigh_the_same() -> None:
    """NVFlare #4900 gave each version one weight, whatever its number of uploads."""
    of = condition(
        {"type": f"{__name__}:Numbered", "shares": "uniform"},
        20,
        clients=10,
        buffer_size=5,
        concurrency=8,
        loop="async",
        select="fedbuff",
        delays={"values": [1, 2, 3, 5, 8]},
    )
    seen = Closes()
    server, simulation = federation(of, seen)
    simulation.run()
    cohorts = [each.cohort for each in seen.closes]
    mixed = [len({upload.staleness for upload in cohort}) for cohort in cohorts]
    assert max(mixed) > 1
    steps = [np.mean([float(upload.trainer[1:]) for upload in cohort]) for cohort in cohorts]
    np.testing.assert_allclose(
        vector(server.model.weights["theta"]), [-sum(steps)], rtol=0, atol=1e-12
    )


def test_a_full_buffer_of_fresh_updates_equals_uniform_fedavg() -> None:
    method = {"type": "local_sgd", "epochs": 2, "shares": "uniform"}
    found = model(condition(method, rate="fedbuff", loop="async", select="fedbuff"))
    np.testing.assert_allclose(found, [0.815], rtol=0, atol=1e-12)
