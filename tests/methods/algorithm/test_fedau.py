"""FedAU's example against a plain loop, on the draws of a rule that reads the labels."""

from itertools import count

import numpy as np
import pytest

import flame
from flame.core.rng import derive
from flame.examples.systems.fedau import FedAu
from flame.examples.systems.participation import ByLabels
from tests.methods.algorithm.small import PARTS, Y, condition
from tests.tiers.weight_loops import LOCAL, assert_close, first, rounds_of, trained

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error::UserWarning")]
ROUNDS, CUTOFF, RULE = 25, 4, ByLabels(first=0.1, last=0.8)


def cohorts():
    chances = [np.mean(0.1 * 2.0 ** Y[list(part)].numpy()) for part in PARTS]
    for step in count():
        yield np.flatnonzero(np.random.default_rng(derive(1, "online", step)).random(4) < chances)


def test_fedau(tmp_path):
    model, intervals, since, empty = first(), [[] for _ in PARTS], [0] * 4, 0
    for _, cohort in zip(range(ROUNDS), cohorts(), strict=False):
        changes = (np.mean(intervals[n] or [1]) * (trained(model, n) - model) for n in cohort)
        model, empty = model + sum(changes) / 4, empty + (not len(cohort))
        for client in range(4):
            since[client] += 1
            if client in cohort or since[client] == CUTOFF:
                intervals[client].append(since[client])
                since[client] = 0
    assert empty
    made = condition(
        FedAu(cutoff=CUTOFF, **LOCAL), ROUNDS, buffer_size=1, concurrency=4, system_model=RULE
    )
    assert_close(flame.run(made, runs=tmp_path), model)


def test_fedavg_meets_the_same_clients_and_skips_the_empty_rounds(tmp_path):
    model = first()
    for _, cohort in zip(range(ROUNDS), filter(len, cohorts()), strict=False):
        model = rounds_of(model, cohort, 1)
    made = condition(flame.FedAvg(**LOCAL), ROUNDS, system_model=RULE)
    assert_close(flame.run(made, runs=tmp_path), model)
