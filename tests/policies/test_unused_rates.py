"""A run records that its aggregation has left the weights unused, and a gate believes it."""

import pickle
from dataclasses import asdict, replace

import numpy as np
import pytest

import flame
from flame.core.progress import Progress
from flame.policies.aggregate import AggregateRule, AggregateView, ClipEach, Mean, Median
from flame.policies.aggregate.unused_rates import RateWatch
from flame.store.rundir import RunDir
from parity.mechanism_coverage import exercised_by, unmet, without_effect
from parity.run_pair import Pair, Run, window_of
from tests.methods.algorithm.small import Small

FLUXTUNE = {"baseline": "fluxtune", "task": "toy", "clients": 8, "buffer_size": 3, "concurrency": 6}
FLUXTUNE |= {"commit": [{"type": "cap", "max": 2}], "stop": {"rounds": 4}}
FLUXTUNE |= {"delays": {"values": [1, 2, 3, 5]}}
WEIGHTED = [{"type": "variance", "threshold": 0.5, "weighted": True}, {"type": "cap", "max": 3}]


class Forgetful(AggregateRule):
    def combine(self, view):
        return np.mean(view.vectors, axis=0)


def view_of(rates):
    return AggregateView([np.ones(2), np.zeros(2)], rates, [1.0, 1.0], 2.0, Progress())


@pytest.mark.parametrize(
    ("combine", "is_ignored"),
    [
        (Mean().combine, False),
        (Median().combine, True),
        (ClipEach(norm=1).combine, False),
        (ClipEach(norm=1, before=Median()).combine, True),
        (lambda view: replace(replace(view, seed=2), seed=3), True),
        (lambda view: replace(replace(view, seed=2), seed=3).rates, False),
        (lambda view: Mean().combine(replace(view, rates=[1.0, 1.0])), True),
        (lambda view: replace(view, rates=[rate**2 for rate in view.rates]), False),
        (lambda view: Median().combine(replace(view, shares=view.rates)), False),
        (lambda view: Mean().combine(AggregateView(**asdict(view))), False),
        (lambda view: Mean().combine(pickle.loads(pickle.dumps(view))), False),
    ],
)
def test_a_copy_of_the_view_is_no_asking(combine, is_ignored):
    watch = RateWatch()
    for _ in range(2):
        combine(watch.watched(view_of([0.5, 1.0])))
    assert watch.finding == is_ignored


def test_weights_of_one_need_no_reader_and_one_reading_is_enough():
    watch = RateWatch()
    assert type(watch.watched(view_of([1.0, 1.0]))) is AggregateView
    assert not watch.finding
    assert watch.watched(view_of([0.5, 1.0])).rates == [0.5, 1.0]
    watch.watched(view_of([0.5, 1.0]))
    assert not watch.finding


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "recorded", "untested"),
    [
        ({}, None, []),
        ({"aggregate": Forgetful()}, True, ["grad_aware"]),
        ({"aggregate": Forgetful(), "commit": WEIGHTED}, True, []),
    ],
)
def test_a_gate_counts_only_weights_that_were_used(settings, recorded, untested, tmp_path):
    run = flame.run(flame.Condition(**FLUXTUNE | settings), runs=tmp_path)
    pair = Pair(Run("real", RunDir(run.path)), Run("sim", RunDir(run.path)))
    counts = exercised_by(pair, window_of(pair, None))
    assert run.frame("run_end")["ignores_rates"].item() == recorded
    assert unmet("grad_aware", counts) == untested
    assert "grad_aware" not in unmet("all", counts, without_effect(pair, counts))
    assert (counts["grad_aware"] == 0) == bool(untested)


class OwnWeighting(flame.Algorithm):
    def combine(self, server, replies):
        super().combine(server, [reply for reply in replies if reply.rate > 0])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "aggregate", "recorded"),
    [
        (flame.Algorithm, Forgetful(), True),
        (flame.Algorithm, "mean", None),
        (flame.Algorithm, ClipEach(norm=9), None),
        (OwnWeighting, Forgetful(), None),
    ],
)
def test_an_algorithms_run_records_it_too(kind, aggregate, recorded, tmp_path):
    settings = {"task": Small(), "baseline": "fedbuff", "clients": 4, "buffer_size": 2}
    settings |= {"concurrency": 4, "delays": {"values": [1, 2, 3, 5]}, "stop": {"rounds": 4}}
    condition = flame.Condition(**settings, method=kind(steps=1), aggregate=aggregate)
    assert flame.run(condition, runs=tmp_path).frame("run_end")["ignores_rates"].item() == recorded


def test_a_rule_that_reads_only_weights_of_one_has_ignored_the_others():
    watch = RateWatch()
    Mean().combine(watch.watched(view_of([1.0, 1.0])))
    Median().combine(watch.watched(view_of([0.5, 1.0])))
    assert watch.finding
