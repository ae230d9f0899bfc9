"""Each setting that a built-in method inherits changes every model that it keeps, or is refused."""

import warnings

import pytest
import torch
from torch.nn.utils import parameters_to_vector as flat

import flame
from flame.config.baselines import shipped_baselines
from flame.config.layers import class_of
from flame.errors import ConfigError
from flame.methods import BUILT_IN, LocalSgd
from tests.methods.personal_loops import Sites

pytestmark = pytest.mark.slow

CHANGES = {
    "lr": 0.02,
    "optimizer": {"type": "SGD", "weight_decay": 1.0},
    "steps": 2,
    "seconds": 0.02,
    "epochs": 1,
    "batch_size": 7,
    "drop_last": True,
    "lr_schedule": {"type": "step", "gamma": 0.1},
    "max_grad_norm": 1e-7,
    "partial_work": {"chance": 1.0},
    "shares": "the other",
}
NEED_ADAPTERS = ("ffa_lora", "flexlora")
METHODS = {name: {"type": name} for name in BUILT_IN} | {
    name: fields["method"]
    for name, fields in shipped_baselines().items()
    if ":" in fields.get("method", {}).get("type", "") and name not in NEED_ADAPTERS
}
METHODS = {name: each for name, each in METHODS.items() if issubclass(class_of(each), LocalSgd)}


def kept_models(name, **changes):
    """Return the method, and the weights of the server and of a client with a model of its own."""
    usual = {"lr": 0.05, "batch_size": 8, "optimizer": "SGD", "steps": 9, "epochs": 2}
    if name in ("decomfl", "fedkseed"):
        del usual["epochs"]
    if name == "centralized":  # as for the others, the steps end inside the second epoch
        usual["steps"] *= 3
    method = METHODS[name] | ({} if name == "fedsgd" else usual) | changes
    settings = {"task": Sites(), "clients": 3, "stop": {"rounds": 4}, "fine_tune": None}
    baseline = name if name in shipped_baselines() else "fedavg"
    with warnings.catch_warnings(action="ignore"):  # of settings that are odd for some methods
        condition = flame.Condition(baseline=baseline, method=method, **settings)
        run = flame.run(condition, flame.World(pool=0))
        assert run.verdict == "COMPLETED", run.reason
        models = {"server": run.model()} if name != "local_only" else {}
        models |= {"client": run.model(client=0)} if condition.method.has_personal_models else {}
    return condition.method, {whose: flat(each.parameters()) for whose, each in models.items()}


def test_no_setting_is_left_out():
    assert CHANGES.keys() == LocalSgd.model_fields.keys() - {"type"}


@pytest.mark.parametrize("name", METHODS)
def test_a_setting_changes_each_kept_model_or_is_refused(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (method, usual), ignored, refusals = kept_models(name), [], {}
    changes = CHANGES | {"shares": "uniform" if method.shares == "samples" else "samples"}
    if name == "local_only":  # it averages nothing, and a comparison may give `shares` to all
        del changes["shares"]
    for setting, value in changes.items():
        try:
            _, changed = kept_models(name, **{setting: value})
        except ConfigError as error:
            refusals[setting] = str(error)
            continue
        for whose, model in changed.items():
            # Clipping only a trial step would change the model too, but wouldn't keep it in place.
            has_moved = (model - flat(Sites().model().parameters())).norm() > 1e-3
            if torch.equal(model, usual[whose]) or (setting == "max_grad_norm" and has_moved):
                ignored.append((setting, whose))
    assert ignored == []
    assert {setting: why for setting, why in refusals.items() if setting not in why} == {}
