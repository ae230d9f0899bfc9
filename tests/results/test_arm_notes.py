"""A table notes rows that are twins, and rows that have met other clients than their reference."""

import pickle
from time import perf_counter

import pytest

import flame
from flame.analysis.saved_curves import curve_text
from flame.policies.aggregate import AggregateRule, Mean
from flame.store.provenance import Origin
from flame.store.rundir import RunDir
from tests.policies.uneven import UNEVEN

pytestmark = pytest.mark.slow

SHARED = UNEVEN | {"eval": {"every": 2}, "stop": {"rounds": 6}}
TWINS, COHORTS = "the same curve and costs with each seed: ", "`same_clients: true`"


class Timed(AggregateRule):
    factor: float = 1

    def combine(self, view):
        flame.log(clock=perf_counter())
        return self.factor * Mean().combine(view)


def runs_of(folder, arms, seeds=(1, 2), **shared):
    return [
        flame.run(flame.Condition(**SHARED | shared | arm, seed=seed), runs=folder).path
        for arm in arms
        for seed in seeds
    ]


def own(name, **settings):
    return {"baseline": name, "method": flame.FedAvg()} | settings


def notes(runs, word, **options):
    return [note for note in flame.open_runs(runs).table(**options).notes if word in note]


def saved(runs, folder):
    folder.mkdir()
    for run in runs:
        (folder / f"{run.name}.curve.json").write_text(curve_text(RunDir(run)))
    return folder


def test_each_group_of_twins_gets_one_note_also_from_curve_files(tmp_path):
    arms = [
        own("a plain"),
        own("b idle", aggregate=Timed()),
        own("c acting", aggregate=Timed(factor=0.5)),
        own("d acting", aggregate=Timed(factor=0.5)),
        own("e slower", delays={"values": [2, 10, 4, 6]}),
    ]
    runs = runs_of(tmp_path, arms)
    labels = {"labels": {"b idle": "b"}}
    first, second = notes(runs, TWINS, **labels)
    assert [word for word in ("a plain", ", b ", "acting", "slower") if word in first] == [
        "a plain",
        ", b ",
    ]
    assert ("c acting" in second, "d acting" in second, "plain" in second) == (True, True, False)
    assert notes(saved(runs, tmp_path / "saved"), TWINS, **labels) == [first, second]


@pytest.mark.parametrize(
    ("shared", "other"),
    [
        ({}, {"stop": {"rounds": 7}}),
        ({"eval": {"every": 0}}, {"aggregate": Timed(factor=0.5)}),
        ({"eval": {"every": 9, "initial": True}}, {"aggregate": Timed(factor=0.5)}),
    ],
)
def test_runs_whose_evaluations_cannot_tell_them_apart_are_no_twins(shared, other, tmp_path):
    assert not notes(runs_of(tmp_path, [own("a b"), own("c d", **other)], [1], **shared), TWINS)


def test_one_other_seed_is_enough_to_be_no_twins(tmp_path):
    runs = runs_of(tmp_path, [own("a b")]) + runs_of(tmp_path, [own("c d")], seeds=[1, 3])
    assert not notes(runs, TWINS)


@pytest.mark.parametrize(
    ("shared", "other", "is_noted"),
    [
        ({}, {"baseline": "scaffold"}, True),
        ({}, {"baseline": "fedprox"}, False),
        ({"same_clients": True}, {"baseline": "scaffold", "deadline_s": 25}, False),
        ({}, {"baseline": "fedprox", "same_clients": True}, True),
        ({}, {"baseline": "fedbuff"}, False),
        ({}, {"baseline": "oort"}, False),
        ({}, {"baseline": "scaffold", "buffer_size": 5, "concurrency": 5}, False),
    ],
)
def test_other_random_cohorts_are_noted_under_versus(shared, other, is_noted, tmp_path):
    runs = runs_of(tmp_path, [{}, other], [1], **shared)
    for source in (runs, saved(runs, tmp_path / "saved")):
        found = notes(source, COHORTS, versus="fedavg")
        assert [note.startswith(other["baseline"]) for note in found] == [True] * is_noted
    assert not notes(runs, COHORTS)


def test_an_origin_that_was_pickled_before_its_last_fields_has_their_defaults():
    whole, loaded = Origin(data="a", frozen="b"), object.__new__(Origin)
    loaded.__setstate__(whole.__getstate__()[:-3])
    assert loaded == whole == pickle.loads(pickle.dumps(whole))


def test_results_that_were_pickled_before_the_setting_existed_still_give_a_table(tmp_path):
    results = flame.open_runs(runs_of(tmp_path, [{}, {"baseline": "scaffold"}], [1]))
    cells = results.table(versus="fedavg").csv()
    for run in results._runs:
        del run.settings["same_clients"], vars(run)["first_cohorts"]
    assert results.table(versus="fedavg").csv() == cells
