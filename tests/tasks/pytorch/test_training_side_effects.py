"""Whatever training changes in a module is sent along, or restarts and is named."""

import random
from copy import deepcopy
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from safetensors.torch import load_file
from torch import nn
from torch.nn import functional
from torch.nn.utils import prune

import flame
from flame.config.world import World
from flame.launch.simulation import executor_of
from flame.runtime.compute.executors import Inline
from flame.runtime.compute.pool_size import local_executor
from flame.runtime.compute.ray_executor import inputs_of
from flame.tasks.pytorch.autoconfig import training_side_effects
from flame.vectors import vector
from tests.refusals import assert_refused
from tests.tasks.pytorch.small import refused, warned
from tests.tasks.pytorch.tasks import X, Y, condition, evaluate, first_model, learner, task, work


class MeanTeacher(nn.Module):
    def __init__(self, start=0):
        super().__init__()
        self.student, self.start, self.steps = nn.Linear(4, 2), start, 0
        self.teacher = deepcopy(self.student).requires_grad_(False)

    def forward(self, x):
        if not self.training:
            return self.teacher(x)
        self.steps += bool(self.start)
        for slow, fast in zip(self.teacher.parameters(), self.student.parameters(), strict=True):
            slow.data.lerp_(fast.data, 0.5 * (self.steps >= self.start))
        return self.student(x)


class ActNorm(nn.Linear):
    def __init__(self):
        super().__init__(4, 2)
        self.register_buffer("started", torch.tensor(False))

    def forward(self, x):
        if not self.started:
            self.bias.data.copy_(-functional.linear(x, self.weight).mean(0))
            self.started.fill_(True)
        return super().forward(x)


def prunes():
    return prune.l1_unstructured(nn.Linear(4, 2), "weight", 0.5)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*weight_norm. is deprecated")
@pytest.mark.parametrize(
    "model",
    [
        MeanTeacher,
        ActNorm,
        prunes,
        lambda: nn.utils.weight_norm(nn.Linear(4, 2)),
        lambda: nn.utils.spectral_norm(nn.Linear(4, 2)),
    ],
)
def test_the_saved_model_scores_what_the_curve_says(model, tmp_path):
    run, saved = flame.run(condition(task(model=model)), runs=tmp_path), model().eval()
    saved.load_state_dict(load_file(run.path / "model.safetensors"))
    with torch.inference_mode():
        returned = run.model()
    if hasattr(returned, "weight"):
        saved(X)
        assert torch.allclose(returned.weight, saved.weight)
    for trained in (saved, returned):
        loss = functional.cross_entropy(trained(X[40:]), Y[40:]).item()
        assert loss == pytest.approx(run.curve()["loss"][-1])
    assert run.curve()["loss"][-1] != run.curve()["loss"][0]


@pytest.mark.slow
def test_a_run_trains_under_no_grad(tmp_path):
    with torch.no_grad():
        assert flame.run(condition(task()), runs=tmp_path).verdict == "COMPLETED"


def test_a_flag_is_sent_and_the_trial_leaves_it_unset():
    made = learner(task(model=ActNorm))
    assert vector(made.facts.init["buffers"]).tolist() == [0]
    assert vector(work(made).sent["buffers"]).tolist() == [1]
    assert torch.equal(first_model(made).bias, first_model(learner(task())).bias)


def count_steps(net):
    net.steps += 1
    return float(net.steps)


def count_inside(net):
    net.schedule.steps += 1
    return net.schedule.steps


def grow(net):
    net.bank = torch.cat([net.bank, torch.ones(1)])
    return len(net.bank)


def stateful(first, step, buffer=False):
    """Return a `model` that has these attributes, and scales its logits by a function of them."""

    class Net(nn.Linear):
        def __init__(self):
            super().__init__(4, 2)
            for name, value in deepcopy(first).items():
                (self.register_buffer if buffer else self.__setattr__)(name, value)

        def forward(self, x):
            return super().forward(x) * (step(self) if self.training else 1)

    return Net


@pytest.mark.parametrize(
    ("model", "name"),
    [
        (stateful({"steps": 0}, count_steps), "`steps`"),
        (stateful({"steps": 0}, lambda net: 1 + (count_steps(net) > 3)), "`steps`"),
        (stateful({"steps": torch.zeros(())}, count_steps), "`steps`"),
        (stateful({"schedule": SimpleNamespace(steps=0)}, count_inside), "`schedule`"),
        (stateful({"seen": []}, lambda net: net.seen.append(1) or len(net.seen)), "`seen`"),
        (stateful({"bank": torch.ones(0)}, grow, buffer=True), "`bank`"),
        (stateful({"draw": np.random.default_rng(0)}, lambda net: net.draw.random()), "`draw`"),
    ],
)
def test_state_that_is_not_sent_is_named_and_restarts(model, name):
    made = learner(task(model=model))
    assert name in warned(made)
    assert work(made) == work(made) == work(made)
    assert made.task.is_repeatable


def test_an_attribute_that_changes_the_loss_is_refused_until_it_is_declared():
    model = stateful({"steps": 0}, count_steps)
    assert 'reset_attributes = ("steps",)' in refused(learner(task(model=model)))
    made = learner(task(model=model, reset_attributes=("steps",)))
    assert (warned(made), made.task.stacks) == ("", False)
    assert work(made) == work(made)
    assert not refused(learner(task(model=model), method="backprop"))  # in evaluation mode
    assert not refused(
        learner(task(model=stateful({"steps": 0}, lambda net: count_steps(net) > 0)))
    )


@pytest.mark.parametrize(
    ("source", "draw"),
    [
        (torch.Generator(), lambda net: torch.rand((), generator=net.source)),
        (np.random.default_rng(1), lambda net: net.source.random()),
        (np.random.RandomState(1), lambda net: net.source.rand()),
        (random.Random(1), lambda net: net.source.random()),
    ],
)
def test_an_own_generator_is_told_to_give_way_to_the_global_one(source, draw):
    model = stateful({"source": source}, draw)
    said = refused(learner(task(model=model)))
    assert "own generator `source`" in said
    assert not any(hint in said for hint in ("buffer", "reset_attributes"))
    restarted = learner(task(model=model, reset_attributes=("source",)))
    rarely_used = learner(task(model=stateful({"source": source}, lambda net: draw(net) < 2)))
    for made in (restarted, rarely_used):
        assert not refused(made)
        assert "the same numbers" in warned(made)


def counter(factor):
    return stateful({"steps": torch.tensor(0)}, lambda net: factor(count_steps(net)), buffer=True)


def test_an_integer_counter_travels():
    made = learner(task(model=counter(float)))
    assert vector(work(made).sent["buffers"]).tolist() == [work(made).steps]
    assert not warned(made)


@pytest.mark.parametrize("settings", [{"aggregate": "dp"}, {"payload": {"wire_dtype": "bf16"}}])
@pytest.mark.parametrize(
    ("factor", "matters"), [(float, True), (lambda n: 1 + (n > 500), True), (lambda n: 1, False)]
)
def test_a_counter_that_cannot_travel_is_refused_only_if_it_matters(settings, factor, matters):
    made = learner(task(model=counter(factor)), **settings)
    assert made.facts.buffers is None
    assert ("integer buffer `steps`" in refused(made)) == bool(warned(made)) == matters


def test_a_cache_is_no_state():
    def cached(net):
        net.table = getattr(net, "table", torch.ones(2))
        net.last = net.weight * 2
        return net.table

    made = learner(task(model=stateful({}, cached)))
    work(made)
    assert not warned(made)
    assert evaluate(made) == evaluate(learner(task()))
    assert first_model(made)(X).shape == (80, 2)


def test_state_outside_the_module_is_named_and_gets_no_pool(tmp_path, caplog):
    calls = []
    made = task(model=stateful({}, lambda net: calls.append(1) or len(calls) / 9))
    opened = learner(made)
    assert "outside the module" in warned(opened)
    executor = local_executor(condition(made), World(pool=2), opened, tmp_path)
    assert isinstance(executor, Inline)
    on_ray = World(executor="ray")
    executor = executor_of(tmp_path, condition(made), on_ray, opened)
    assert isinstance(executor, Inline)
    assert "`--executor ray` is off" in caplog.text


def test_hosts_of_a_cluster_compare_the_samples_of_each_client():
    def inputs(shift):
        parts = {"client_train": lambda client: (X[:8] + shift, Y[:8]), "test": lambda: (X, Y)}
        return inputs_of(learner(task(**parts)))

    assert inputs(0) == inputs(0) != inputs(1)


def test_a_frozen_parameter_that_changes_late_ends_the_run():
    parts, steps = {"model": lambda: MeanTeacher(start=4)}, {"method": flame.FedAvg(steps=5)}

    def work_twice():
        late = learner(task(**parts), **steps)
        return work(late), work(late)

    assert_refused(work_twice, "`teacher.weight`", "shared_buffers")
    named = learner(task(**parts, shared_buffers=("teacher",)), **steps)
    assert named.facts.buffers.names == ("teacher.weight", "teacher.bias")


def test_a_large_frozen_model_that_changes_has_to_be_named(monkeypatch):
    monkeypatch.setattr(training_side_effects, "COPIED_BYTES", 0)
    assert_refused(lambda: learner(task(model=MeanTeacher)), 'shared_buffers = ("teacher",)')
    named = learner(task(model=MeanTeacher, shared_buffers=("teacher",)))
    assert work(named) == work(learner(task(model=MeanTeacher, shared_buffers=("teacher",))))


def test_an_own_loop_sends_a_buffer_that_the_model_replaces():
    def replace_mean(net):
        net.mean = net.mean + 1
        return 1

    made = task(model=stateful({"mean": torch.zeros(())}, replace_mean, buffer=True))
    worked = work(learner(made, method=OwnLoop()))
    assert vector(worked.sent["buffers"]).tolist() == [worked.steps]


class OwnLoop(flame.Algorithm):
    pass
