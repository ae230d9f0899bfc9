"""The law of subclasses: one that changes nothing has its parent's curve, warnings and checks.

Each class that a condition can name is tried as an object and by name, with `hardware` and with
`delays.per_pass`. So is each method with a subclass that only passes `work` on. The tasks with
language models have their cases in `tests/tasks`.
"""

import warnings

import pytest
import torch
import yaml
from torch import nn

import flame
from flame.config.checks.degenerate_settings import check_namesakes
from flame.config.condition import Condition
from flame.errors import ConfigError
from flame.methods import Method
from flame.policies.class_ancestry import parent_of
from flame.policies.plugins import is_built_in
from flame.policies.policy import Policy
from flame.store.rundir import RunDir
from parity.invariants.laws import check_run

TIMES = {
    "hardware": {"hardware": "raspberry_pi_5"},
    "per_pass": {"delays": {"values": [1, 2, 3, 4, 5, 6], "per_pass": {}}},
}
PLACES = {
    "flame.methods.forward_gradient.perturb": ("method.perturb", "fluxtune_sync"),
    "flame.methods.forward_gradient.estimators": ("method.estimator", "fluxtune_sync"),
    "flame.methods.forward_gradient.replay_payload": ("payload.down", "scalars"),
    "flame.methods.compression": ("payload.up", "fedavg"),
    "flame.methods": ("method", None),
    "flame.tasks": ("task", "fedavg"),
    "flame.policies.aggregate": ("aggregate", "fedavg"),
    "flame.policies.commit": ("commit", "fluxtune_sync"),
    "flame.policies.server_opt": ("server_opt", "fedavg"),
    "flame.policies.partition": ("partition", "fedavg"),
    "flame.policies.rate": ("rate", "fedbuff"),
    "flame.policies.select": ("select", "fedavg"),
    "flame.policies.stop": ("stop.rule", "fedavg"),
    "flame.policies.payload": ("payload.down", "fedavg"),
    "flame.policies.sizes": ("sizes", "fluxtune"),
    "flame.policies.staleness": ("staleness", "async_goal"),
    "flame.config.fleet": ("system_model", "fedavg"),
}
"""For each package: where its classes stand in a condition, and a baseline that uses them."""
SELECTORS = ("async_oort", "fedbuff", "feddance", "oort", "oracle", "power_of_choice", "refl")
BASELINES = {
    "method=local_sgd": "fedavg",
    "method=algorithm": None,
    "method=forward_gradient": "fluxtune",
    "rate=refl": "refl",
    "rate=grad_aware": "fluxtune",
    **{f"select={name}": name for name in SELECTORS},
}
SETTINGS = {
    "aggregate=clip": {"norm": 0.05},
    "aggregate=dp": {"norm": 0.05, "noise_multiplier": 0.5},
    "aggregate=krum": {"attackers": 0},
    "aggregate=multi_krum": {"attackers": 0, "keep": 2},
    "aggregate=trimmed_mean": {"trim": 0.4},
    "select=poisson": {"rate": 0.6},
    "sizes=var_tracking": {"goal_min": 2, "goal_max": 4},
    "commit=cap": {"max": 2},
    "commit=n_eff": {"n": 2},
    "commit=pool_size": {"n": 4},
    "commit=variance": {"threshold": 5.0},
    "commit=plateau": {"patience": 2, "eps": 0.5},
    "method=diloco": {"steps": 3},
    "method=algorithm": {"epochs": 2},
    "method.perturb=split": {"shares": 2},
    "method.perturb=best_of": {"probes": 4},
    "partition=column": {"by": "owner"},
    "partition=dirichlet": {"alpha": 2.0, "min_samples": 2},
    "server_opt=clip": {"norm": 0.05, "before": {"type": "sgd", "lr": 1.0}},
    **{
        f"server_opt={name}": {"lr": 0.3} for name in ("adagrad", "adam", "yogi", "momentum", "sgd")
    },
    "system_model=plain": {"watts": {"computing": 3, "sending": 1, "receiving": 1, "waiting": 0.1}},
}
PERSONAL = ("ditto", "fedbn", "fedrep", "local_only")
BESIDE = {
    **{f"method={name}": {"buffer_size": 1} for name in ("centralized", "fedasync")},
    **{f"method={name}": {"eval": {"held_out": 0.25}} for name in PERSONAL},
    "method=fednova": {"partition": {"type": "dirichlet", "alpha": 2.0, "min_samples": 2}},
    "select=all": {"buffer_size": 6},
    "select=poisson": {"aggregate": {"type": "dp", "norm": 0.05, "noise_multiplier": 2.0}},
    "method=forward_gradient": {"stop": {"rounds": 2, "cycles": 45}},
    "commit=plateau": {"stop": {"cycles": 12}},
    **{
        label: {"stop": {"cycles": 22}}
        for label in ("rate=grad_aware", "sizes=static", "sizes=var_tracking")
    },
}
NEED_FILES = ("partition=stored", "task=text", "task=generative", "task=images")
QUICK = ("method=forward_gradient-passing-hardware", "select=random-empty-per_pass")


class Small(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(6, 8), nn.LayerNorm(8), nn.Tanh(), nn.Linear(8, 3))

    def rows(self):
        x = torch.randn(120, 6, generator=torch.Generator().manual_seed(0))
        return x, x[:, :3].argmax(1)

    def train(self):
        x, y = self.rows()
        return x[:96], y[:96], {"owner": torch.arange(96) % 6}

    def test(self):
        return tuple(each[96:] for each in self.rows())


class Passing:
    def work(self, task, given):
        return super().work(task, given)


def descendants(base):
    return [each for kind in base.__subclasses__() for each in (kind, *descendants(kind))]


def cases():
    for parent in dict.fromkeys(descendants(Policy)):
        if not is_built_in(parent) or parent_of(parent) is not parent:
            continue
        place, _ = home = next(PLACES[at] for at in PLACES if parent.__module__.startswith(at))
        label = f"{place}={parent.model_fields['type'].default}"
        if (
            label in NEED_FILES
            or parent.__name__.endswith("Settings")
            or "text" in parent.__module__
        ):
            continue
        for way in ("empty", "passing") if issubclass(parent, Method) else ("empty",):
            name = f"{way}_{place}_{parent.__name__}".replace(".", "_")
            bases = (Passing, parent) if way == "passing" else (parent,)
            heir = globals()[name] = type(name, bases, {"__module__": __name__})
            for times in TIMES.keys() - ({"hardware"} if place == "task" else set()):
                case = f"{label}-{way}-{times}"
                marks = () if case in QUICK else pytest.mark.slow
                yield pytest.param(heir, label, home[1], TIMES[times], id=case, marks=marks)


def at(place, value):
    value = [value] if place == "commit" else value
    for key in reversed(place.split(".")):
        value = {key: value}
    return value


def with_object(condition, place, heir):
    """Return the argument that has an object of the subclass, with all settings of its parent."""

    def given(policy):
        return {name: getattr(policy, name) for name in policy.model_fields_set - {"type"}}

    top, _, inner = place.partition(".")
    outer = getattr(condition, top)
    if top == "commit":
        return {top: [heir(**given(outer[0]))]}
    if not inner:
        return {top: heir(**given(outer))}
    return {top: type(outer)(**given(outer) | {inner: heir(**given(getattr(outer, inner)))})}


def outcome(condition):
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        curve = (run := flame.run(condition, runs="runs")).curve()
    assert curve.height
    kinds = [each.category for each in said if each.category.__module__.startswith("flame")]
    return curve.drop("wall_s", "compute_s", strict=False), kinds, run


def rulings(run):
    """Return what `flame check` finds, and how much it has checked."""
    return [(each.law.name, each.holds, each.result.n) for each in check_run(RunDir(run.path))]


@pytest.mark.parametrize(
    ("heir", "label", "usual", "times"), sorted(cases(), key=lambda case: case.id)
)
def test_a_subclass_that_changes_nothing_equals_its_parent(
    heir, label, usual, times, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    place, name = label.split("=")
    host, own = BASELINES.get(label, usual or name), SETTINGS.get(label, {})
    shared = {"task": Small(), "clients": 6, "buffer_size": 3, "stop": {"cycles": 3}}
    shared |= BESIDE.get(label, {}) | times
    parent = ({"extends": host} if host else {}) | at(place, {"type": name, **own})
    if place == "stop.rule":
        parent["stop"] |= shared["stop"]
    restated = own if place == "commit" else {}  # a list is replaced whole
    named = {"extends": "parent"} | at(place, {"type": f"{__name__}:{heir.__name__}", **restated})
    baselines = {"parent": parent, "heir": named}
    (tmp_path / "experiments.yaml").write_text(yaml.safe_dump({"baselines": baselines}))
    shared = {key: value for key, value in shared.items() if key not in parent}

    wanted = Condition(baseline="parent", **shared)
    as_object = Condition(baseline="parent", **shared | with_object(wanted, place, heir))
    by_name = Condition(baseline="heir", **shared)
    assert by_name.model_dump(exclude={"baseline"}) == as_object.model_dump(exclude={"baseline"})
    (curve, said, run), (own_curve, own_said, own_run) = outcome(wanted), outcome(as_object)
    assert own_curve.equals(curve)
    assert own_said == said
    if "per_pass" in str(times) and not issubclass(heir, Passing):
        assert rulings(own_run) == rulings(run)


class SameNova(flame.FedNova):
    pass


@pytest.mark.parametrize("method", [flame.FedNova, SameNova])
def test_a_subclass_replaces_the_method_of_another_baseline_as_its_parent_does(method):
    condition = Condition(baseline="fedprox", method=method, stop={"rounds": 1})
    own = {"method": {"type": "fedprox"}}
    with pytest.raises(ConfigError, match="without its own `method: fedprox`"):
        check_namesakes(condition, own, {"method": method}, [])
