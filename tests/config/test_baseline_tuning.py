"""What is left of a baseline's `fine_tune` under a user's settings, wherever they are written."""

import pytest
import yaml

import flame
from flame.config.experiment_arguments import arguments_of, condition_at
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.examples.algorithms.fedbabu import FedBabu
from tests.methods.personal_loops import Own, OwnPersonal

USUAL = {"stop": {"rounds": 1}, "eval": {"held_out": 0.2, "unseen": 1}}
UNSEEN = {"fine_tune": {"who": "unseen"}}


def tuning_of(condition):
    return condition.fine_tune and condition.fine_tune.model_dump(exclude_defaults=True)


@pytest.fixture(params=["experiment", "run_set", "defaults", "flags"])
def shared(request, tmp_path):
    """Return a function that gives a baseline's `fine_tune` under the settings of all baselines."""

    def resolve(baseline, settings, own=None):
        if request.param == "experiment":
            arguments = arguments_of({"baseline": baseline, **(own or {})}, USUAL | settings)
            return tuning_of(condition_at(arguments, {}, 1))
        given = {place: {} for place in ("run_set", "defaults", "flags")} | {
            request.param: settings
        }
        run_set = USUAL | given["run_set"] | {"baselines": [baseline], "seeds": [1]}
        run_set["override"] = {baseline: own or {}}
        sections = {"defaults": given["defaults"], "run_sets": {"mine": run_set}}
        (file := tmp_path / "experiments.yaml").write_text(yaml.safe_dump(sections))
        flags = [
            Patch.parse(f"{field}.{name}={value}")
            for field, values in given["flags"].items()
            for name, value in values.items()
        ]
        (resolved,) = load(file).resolve("mine", patches=flags)
        return tuning_of(resolved.condition)

    return resolve


@pytest.mark.parametrize(
    ("baseline", "limit"),
    [("per_fedavg", {"epochs": 5}), ("fedavg_ft", {"steps": 90}), ("fedbabu", {"steps": 60})],
)
def test_a_limit_replaces_that_of_the_baseline(shared, baseline, limit):
    assert shared(baseline, {"fine_tune": limit}) == limit
    assert tuning_of(flame.Condition(baseline=baseline, fine_tune=limit, **USUAL)) == limit


def test_a_rate_keeps_the_limit(shared):
    assert shared("fedbabu", {"fine_tune": {"lr": 0.5}}) == {"epochs": 5, "lr": 0.5}


def test_a_shared_who_leaves_a_baseline_its_own_fine_tuning(shared):
    assert shared("fedbabu", UNSEEN) == {"epochs": 5}
    assert shared("fedper", UNSEEN) == {"who": "unseen"}
    assert shared("fedbabu", {}, own=UNSEEN) == {"epochs": 5, "who": "unseen"}
    assert shared("fedbabu", UNSEEN, own={"method": "fedprox"}) == {"who": "unseen"}


class Heir(FedBabu):
    pass


@pytest.mark.parametrize(
    ("baseline", "method", "expected"),
    [
        ("fedbabu", Own(), None),
        ("Per-FedAvg", Own, None),
        ("fedbabu", "fedprox", None),
        ("fedavg_ft", OwnPersonal(), None),
        ("fedbabu", Heir(), {"epochs": 5}),
        ("fedavg_ft", Own(), {"epochs": 1}),
        ("fedavg_ft", "fedprox", {"epochs": 1}),
    ],
)
def test_only_a_related_method_inherits_it(baseline, method, expected):
    assert tuning_of(flame.Condition(baseline=baseline, method=method, **USUAL)) == expected
