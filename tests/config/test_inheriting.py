"""A baseline can extend another, and gives way to a user's settings, in files and in Python."""

import pytest
import yaml

import flame
from flame.config.baselines import shipped_baselines
from flame.config.experiment_arguments import arguments_of
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.methods import BUILT_IN
from flame.policies.select import Oort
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


class SameGradients(flame.ForwardGradient):
    pass


class SameOort(Oort):
    pass


class Unchanged(flame.Algorithm):
    pass


class Faster(flame.FedAvg):
    lr: float = 0.5
    steps: int | None = 7


def named(kind):
    return f"{__name__}:{kind.__name__}"


def numbers(policy):
    return policy.model_dump(exclude={"type", "source"})


@pytest.mark.parametrize("name", sorted({*BUILT_IN, "fedavg"} & {*shipped_baselines()}))
def test_a_baseline_has_the_numbers_of_its_method(name):
    as_baseline, as_method = ({key: name, **STOP} for key in ("baseline", "method"))
    assert flame.Condition(**as_baseline).method == flame.Condition(**as_method).method


def test_an_empty_algorithm_trains_as_much_as_fedavg(resolve):
    assert numbers(resolve("fedavg").method).items() <= numbers(Unchanged()).items()


def test_a_subclass_by_name_keeps_all_settings_of_its_parent(resolve):
    parent = resolve("fluxtune")
    heir = resolve("mine", {"mine": {"extends": "fluxtune", "method": named(SameGradients)}})
    assert numbers(heir.method) == numbers(parent.method)
    assert algorithm(heir) | {"method": None} == algorithm(parent) | {"method": None}
    by_object = flame.Condition(baseline="fluxtune", method=SameGradients(), **STOP)
    assert algorithm(by_object) == algorithm(heir)
    assert numbers(resolve("oort", select=named(SameOort)).select) == numbers(
        resolve("oort").select
    )


def test_a_subclass_keeps_its_own_defaults_and_limits(resolve):
    parent = {"mine": {"method": {"type": "fedavg", "lr": 0.2, "epochs": 3, "batch_size": 4}}}
    own = resolve("mine", parent, method=named(Faster)).method
    assert (own.lr, own.steps, own.epochs, own.batch_size) == (0.5, 7, None, 4)
    limited = resolve("mine", parent, method={"type": "fedprox", "steps": 90}).method
    assert (limited.lr, limited.steps, limited.epochs) == (0.2, 90, None)


@pytest.mark.parametrize("name", ["fedadam", "fedbuff", "oort"])
def test_another_local_method_keeps_the_rest_of_a_baseline(resolve, name):
    parent, heir = resolve(name), resolve(name, method="fedprox")
    assert algorithm(heir) | {"method": None} == algorithm(parent) | {"method": None}
    by_object = flame.Condition(baseline=name, method=flame.FedProx(), **STOP)
    assert algorithm(by_object) == algorithm(heir)


@pytest.mark.parametrize("method", ["diloco", flame.DiLoCo()])
def test_a_method_with_its_own_server_step_inherits_no_other(method):
    found = flame.Condition(baseline="fedadam", method=method, **STOP)
    assert found.server_opt == flame.Condition(baseline="diloco", **STOP).server_opt


def test_an_algorithm_loses_only_the_rule_for_downloads(resolve):
    payload = {"up": "int8", "down": "once_per_version"}
    found = resolve(
        "mine", {"mine": {"extends": "felix", "payload": payload}}, method=named(Unchanged)
    )
    assert (found.payload.up.type, found.payload.down.type) == ("int8", "always_full")
    assert found.rate.type == "felix"


def test_another_family_drops_the_gate_and_the_step(resolve):
    found, alone = resolve("fluxtune", method="fedavg"), resolve("fedavg")
    assert (found.commit, found.server_opt) == (alone.commit, alone.server_opt)


@pytest.mark.parametrize("method", ["fedprox", flame.FedProx, Unchanged, "fedsgd"])
def test_what_an_experiment_shares_holds_for_each_of_its_methods(method):
    shared = {"method": {"type": "fedavg", "lr": 0.05}, "payload": {"up": "int8"}, **STOP}
    found = flame.Condition(**arguments_of({"method": method}, shared))
    assert found.payload.up.type == "int8"
    assert method == "fedsgd" or found.method.lr == 0.05
