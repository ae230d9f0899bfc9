"""Functions that flame never calls, hyperparameters that hide one, and idle compressors."""

from typing import ClassVar, get_args

import numpy as np
import pytest
from pydantic import create_model

import flame
from flame.errors import ConfigError
from flame.examples.algorithms.handwriting import Digits
from flame.launch.preflight.checks.user_class_audit import uncalled_functions
from flame.methods import MethodChoice, Spec
from flame.methods.compression import UpRule
from flame.system.warning import Refusal
from tests.refusals import assert_refused

FUNCTIONS = {
    "send": lambda self, server, client: None,
    "fit": lambda self, client: None,
    "combine": lambda self, server, replies: None,
    "schedule": lambda self, server: None,
    "work": lambda self, task, given: None,
    "merge": lambda self, uploads, memory, server: None,
    "correct_gradient": lambda self, gradient, x, given: None,
    "train": lambda self, client: None,  # not the arguments of `LocalSgd.train`
}


def said_of(bases, *names):
    body = {name: FUNCTIONS[name] for name in names} | {"__module__": __name__}
    return [*uncalled_functions(type("Mine", bases, body))]


@pytest.mark.parametrize(
    ("bases", "name", "remedy"),
    [
        ((flame.FedProx,), "send", "from `flame.Algorithm`"),
        ((flame.FedAvg,), "fit", "from `flame.Algorithm`"),
        ((flame.FedAvg,), "combine", "from `flame.Algorithm`"),
        ((flame.FedAvg,), "schedule", "from `flame.Scheduler`"),
        ((flame.FedSgd,), "correct_gradient", "from `flame.FedAvg`"),
        ((flame.Algorithm,), "correct_gradient", "in `fit`"),
        ((flame.Algorithm,), "merge", "in `combine`"),
        ((flame.Algorithm,), "train", "in `fit`"),
    ],
)
def test_a_function_of_another_family_is_named_with_the_right_base(bases, name, remedy):
    (said,) = said_of(bases, name)
    assert said.what.startswith(f"`{name}` of `Mine` is never called")
    assert remedy in said.remedy
    assert isinstance(said, Refusal)


def test_a_baseline_mixed_into_an_algorithm_loses_its_own_functions():
    (said,) = said_of((flame.FedProx, flame.Algorithm), "send")
    assert said.what.startswith("`correct_gradient` of `FedProx` is never called")


@pytest.mark.parametrize(
    ("base", "names"),
    [
        (flame.Algorithm, ["fit", "train"]),
        (flame.Scheduler, ["schedule", "send"]),
        (flame.Scaffold, ["correct_gradient", "merge"]),
        (flame.Method, ["work", "fit", "correct_gradient"]),
        *((each, []) for each in get_args(get_args(MethodChoice)[0])),
    ],
)
def test_functions_that_flame_or_the_class_calls_get_no_warning(base, names):
    assert said_of((base,), *names) == []


def run(method, tmp_path, **fields):
    sizes = dict.fromkeys(("clients", "buffer_size", "concurrency"), 2)
    condition = flame.Condition(task=Digits(), method=method, stop={"rounds": 1}, **sizes, **fields)
    return flame.run(condition, runs=tmp_path)


class OneStep(flame.FedProx):
    def send(self, server, client):
        return flame.Message(server.weights, steps=1)


class Aggregates(flame.Algorithm):
    def aggregate_all(self, server, replies): ...


class WithHelper(flame.FedAvg):
    def fit(self, gradient):
        return gradient / 2

    def correct_gradient(self, gradient, x, given):
        return self.fit(gradient)


@pytest.mark.parametrize(
    ("kind", "said"), [(OneStep, "`send` of `OneStep`"), (Aggregates, "did you mean `combine`")]
)
def test_a_function_that_nothing_calls_is_refused_before_a_run(kind, said, tmp_path):
    assert_refused(lambda: run(kind(steps=2), tmp_path), said, "never called")
    assert not [*tmp_path.iterdir()]


def test_a_helper_may_have_the_name_of_another_familys_function():
    assert [*uncalled_functions(WithHelper)] == []


class Constant(flame.Algorithm):
    share: ClassVar[float] = 0.1


def with_hyperparameter(base, name):
    with pytest.warns(UserWarning, match="shadows an attribute"):
        return create_model(f"With_{name}", __base__=base, __module__=__name__, **{name: (int, 1)})


With_delta = with_hyperparameter(flame.Algorithm, "delta")
With_start = with_hyperparameter(flame.Algorithm, "start")
With_seed = with_hyperparameter(flame.FedAvg, "seed")
With_optimize = with_hyperparameter(flame.Algorithm, "optimize")


@pytest.mark.parametrize(
    ("kind", "name"),
    [(Constant, "share"), (With_delta, "delta"), (With_start, "start"), (With_seed, "seed")],
)
def test_a_hyperparameter_that_hides_a_needed_function_is_named(kind, name, tmp_path):
    assert_refused(lambda: run(kind(steps=1), tmp_path), f"hides the function `{name}`")


@pytest.mark.slow
@pytest.mark.warns("hides the function `optimize`")
@pytest.mark.warns("is never read")
@pytest.mark.warns("exactly FedAvg's results")
def test_one_that_hides_another_function_still_runs(tmp_path):
    assert run(With_optimize(steps=1), tmp_path).verdict == "COMPLETED"


class EverySecond(UpRule):
    remembers: ClassVar[bool] = False

    def specs(self, delta, layout):
        return {"delta": Spec(delta.dtype, ((layout.size + 1) // 2,))}

    def encode(self, delta, layout):
        return {"delta": delta[::2]}

    def decode(self, sent, layout):
        return np.repeat(sent["delta"], 2)[: layout.size]


class LastLayer(flame.Algorithm):
    def fit(self, client):
        super().fit(client)
        return dict([*client.weights().items()][-2:])

    def combine(self, server, replies):
        server.weights.update(server.mean(replies))


@pytest.mark.parametrize("kind", [LastLayer, flame.FedDyn])
def test_a_compressor_without_error_feedback_is_checked_too(kind, tmp_path):
    with pytest.raises(ConfigError, match=r"`payload\.up: "):
        run(kind(steps=1), tmp_path, payload={"up": EverySecond()})


@pytest.mark.slow
def test_and_gets_no_warning_where_it_fits(tmp_path, recwarn):
    run(flame.FedAvg(steps=1), tmp_path, payload={"up": EverySecond()})
    assert not recwarn
