"""A baseline can extend another, and gives way to a user's settings, in files and in Python."""

import pytest
import yaml

import flame
from flame.config.experiments import load
from flame.config.layers import Patch
from tests.refusals import assert_refused

STOP = {"stop": {"cycles": 1}}
PAPAYA = "flame.examples.algorithms.papaya:Papaya"


@pytest.fixture(params=["file", "python"])
def resolve(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def resolve(name, baselines=None, **settings):
        run_set = {"baselines": [name], "seeds": [1], **STOP, **settings}
        sections = {"baselines": baselines, "run_sets": {"mine": run_set}}
        (tmp_path / "experiments.yaml").write_text(yaml.safe_dump(sections))
        if request.param == "file":
            return load().resolve("mine")[0].condition
        return flame.Condition(baseline=name, **STOP, **settings)

    return resolve


def algorithm(condition):
    return condition.model_dump(exclude={"baseline"})


def test_a_baseline_says_only_what_differs(resolve):
    baselines = {
        "child": {"extends": "parent", "server_opt": {"lr": 0.5}},
        "parent": {"extends": "fluxtune", "rate": "felix"},
    }
    wanted = resolve("fluxtune_r2", server_opt={"lr": 0.5})
    assert algorithm(resolve("child", baselines)) == algorithm(wanted)


def test_a_namesake_extends_the_shipped_one_and_leaves_its_heirs_alone(resolve):
    baselines = {"fluxtune": {"extends": "fluxtune", "select": {"percentile": 50}}}
    own = resolve("fluxtune", baselines).select
    assert (own.percentile, own.pacer_counts) == (50, "commits")
    assert resolve("fluxtune_r1", baselines).select.percentile == 10


def test_inherited_epochs_do_not_cut_own_steps_short(resolve):
    own = resolve("long", {"long": {"extends": "fedavg", "method": {"steps": 30}}})
    assert algorithm(own) == algorithm(resolve("fedavg", method={"steps": 30}))


@pytest.mark.parametrize(
    ("baselines", "said"),
    [
        ({"a": {"extends": "fluxtun"}}, "`fluxtune`"),
        ({"a": {"extends": ["fedavg"]}}, "`baselines.a.extends` is"),
        ({"a": {"extends": "a"}}, "`a` extends `a`"),
        ({"a": {"extends": "b"}, "b": {"extends": "a"}}, "`a` extends `b` extends `a`"),
    ],
)
def test_a_wrong_parent_is_refused(resolve, baselines, said):
    assert_refused(lambda: resolve("a", baselines), said)


@pytest.mark.parametrize(
    ("settings", "refill", "dropouts"),
    [
        ({}, "at_arrival_distinct", "free"),
        ({"awareness": "none"}, "at_arrival_distinct", "wait"),
        ({"loop": "sync"}, "at_close", "free"),
        ({"loop": "sync", "select": {"type": "poisson", "rate": 0.5}}, "at_close", "wait"),
        ({"method": PAPAYA}, "at_arrival", "free"),
    ],
)
def test_a_schedule_yields_to_what_rules_it_out(resolve, settings, refill, dropouts):
    for made in resolve("felix", **settings), resolve("a", {"a": {"extends": "felix", **settings}}):
        assert (made.refill, made.dropouts) == (refill, dropouts)


def test_what_a_user_asks_for_does_not_yield(resolve):
    assert_refused(lambda: resolve("felix", awareness="none", dropouts="free"), "`dropouts: free`")


def test_a_schedule_yields_to_the_defaults_of_a_file_and_to_flags(tmp_path):
    run_set = {"baselines": ["fluxtune"], "seeds": [1], **STOP}
    path = tmp_path / "experiments.yaml"
    path.write_text(
        yaml.safe_dump({"defaults": {"refill": "at_close"}, "run_sets": {"a": run_set}})
    )
    made = load(path).resolve("a", patches=[Patch.parse("awareness=none")])[0].condition
    assert (made.refill, made.dropouts) == ("at_close", "wait")
