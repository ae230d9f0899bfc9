"""Random conditions keep flame's promises, and every setting is among them."""

import warnings
from itertools import count

import pytest
from pydantic import BaseModel

from bench.faults.swarm import reported
from bench.faults.swarm.drawing import ConditionDrawer, choices_in, classes_in, row_of
from bench.faults.swarm.files import write_files
from bench.faults.swarm.trials import try_pair, try_seed, try_simulation
from bench.faults.swarm.values import NOT_DRAWN, WATTS
from flame.config import Condition
from flame.config.baselines import AlgorithmWarning
from flame.launch import lifecycle
from flame.policies.policy import Frozen
from flame.roles.dispatcher import Dispatcher
from flame.roles.roster import Roster
from flame.roles.timing.energy_and_flops import Spending
from flame.tasks.task import TaskWarning

SEEDS = [*range(2), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12))]
MOST_DRAWS = 1000


@pytest.fixture(scope="session")
def files(tmp_path_factory):
    return write_files(tmp_path_factory.mktemp("files"))


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_condition_keeps_the_promises(seed, files, tmp_path):
    with warnings.catch_warnings(record=True) as said:
        plain, trial = try_seed(seed, files, lambda plain: try_simulation(plain, tmp_path))
    assert trial.faults == {}, f"python -m bench.faults.swarm {seed} {seed + 1} --shrink\n{plain}"
    advice = (AlgorithmWarning, TaskWarning)  # a random condition is seldom a sensible one
    assert [str(each) for each in said if not issubclass(each.category, advice)] == []


PLAIN = {
    "seed": 3,
    "baseline": "fedavg",
    "clients": 5,
    "buffer_size": 2,
    "concurrency": 2,
    "method": {"steps": 1},
    "eval": {"rows": 16},
    "stop": {"cycles": 6},
}


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.release
def test_a_pair_is_tried(tmp_path):
    trial = try_pair(PLAIN, tmp_path)
    assert (trial.did, trial.faults) == (["pair"], {})


@pytest.mark.slow
@pytest.mark.release
def test_a_state_that_no_checkpoint_has_is_found(tmp_path, monkeypatch):
    calls, view = count(), Dispatcher._view

    def with_global_counter(self, *arguments):
        self._selections = next(calls)
        return view(self, *arguments)

    monkeypatch.setattr(Dispatcher, "_view", with_global_counter)
    assert {"other-records", "replay"} <= try_simulation(PLAIN, tmp_path).faults.keys()


@pytest.mark.slow
@pytest.mark.release
def test_work_of_a_client_that_has_left_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(Roster, "leave", lambda self, node: None)
    leaving = PLAIN | {"population": {"leaves": {"t1": 0.015, "t2": 0.015}}}
    assert "work-of-absent" in try_simulation(leaving, tmp_path).faults


@pytest.mark.slow
@pytest.mark.release
def test_a_kill_that_loses_the_last_score_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(lifecycle, "UNSCORED", "unheeded")
    settings = {"eval": {"rows": 16, "final": True}}
    assert "kill-changes-table" in try_simulation(PLAIN | settings, tmp_path).faults


@pytest.mark.slow
@pytest.mark.release
def test_a_diff_that_overlooks_a_score_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(reported, "diff", lambda paths: 0)
    monkeypatch.setattr(reported, "_changed", lambda plain, rng: plain | {"method": {"steps": 2}})
    assert "diff-hides-score" in try_simulation(PLAIN, tmp_path).faults


@pytest.mark.slow
@pytest.mark.release
def test_joules_that_nobody_can_have_spent_are_found(tmp_path, monkeypatch):
    monkeypatch.setattr(Spending, "_joules_of", lambda *_: 1e6)
    assert "joules" in try_simulation(PLAIN | {"system_model": {"watts": WATTS}}, tmp_path).faults


def classes_under(kind):
    inner = (each for field in kind.model_fields.values() for each in classes_in(field.annotation))
    return {kind}.union(*map(classes_under, inner))


def offered_by(kind):
    """Return each number or text of a class, and each choice that its other settings offer."""
    found = set()
    for name, field in kind.model_fields.items():
        if name != "type" and not row_of(NOT_DRAWN, kind, name):
            classes = [each.__name__ for each in classes_in(field.annotation)]
            choices = [*choices_in(field.annotation), *classes]
            found |= {f"{name}: {choice}" for choice in choices} or {name}
    return found


def used_by(model):
    """Yield what `offered_by` returns, as far as a value has it."""
    for name, field in type(model).model_fields.items():
        value = getattr(model, name)
        if name in model.model_fields_set and value != field.default:
            yield name
        for each in value if isinstance(value, tuple) else (value,):
            yield f"{name}: {type(each).__name__ if isinstance(each, BaseModel) else each}"


def never_drawn(kind, files):
    missing = offered_by(kind)
    for seed in range(MOST_DRAWS):
        if not missing:
            break
        drawer = ConditionDrawer(seed, files)
        plain = drawer.condition() if kind is Condition else drawer.model(kind)
        missing -= set(used_by(kind(**plain)))
    return sorted(missing)


SETTINGS = sorted(classes_under(Condition) - {Condition}, key=repr)
SETTINGS.append(pytest.param(Condition, marks=pytest.mark.slow))


@pytest.mark.parametrize("kind", SETTINGS, ids=lambda kind: kind.__name__)
def test_every_setting_is_drawn(kind, files):
    assert never_drawn(kind, files) == [], "add a row to `VALUES` in bench/faults/swarm/values.py"


def test_a_new_number_is_missed_and_a_new_flag_is_drawn(files):
    class Novelty(Frozen):
        size: int = 1
        is_on: bool = False

    assert never_drawn(Novelty, files) == ["size"]
