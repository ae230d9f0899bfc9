"""Warnings of what flame does otherwise than a user's own loop would."""

import warnings
from unittest.mock import patch

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.counting.job_meter import StayingOnCpu
from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from tests.methods.algorithm.small import Small, X, Y, condition, said
from tests.refusals import assert_refused


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def warnings_with(text, **settings):
    return sum(text in each for each in said("fedavg", 1, **settings))


class WithStep(nn.Linear):
    smoothing = 0.0

    def training_step(self, batch, batch_idx):
        loss = nn.functional.cross_entropy(self(batch[0]), batch[1], label_smoothing=self.smoothing)
        return {"loss": loss}


class WithOtherStep(WithStep):
    smoothing = 0.3


class Lightning(Small):
    is_plain: bool = False

    def model(self):
        return (WithStep if self.is_plain else WithOtherStep)(8, 4)


class LightningWithLoss(Lightning):
    def loss(self, outputs, y):
        return nn.functional.cross_entropy(outputs, y)


def test_a_training_step_with_another_loss_is_refused_until_the_task_has_one():
    other = condition("fedavg", 1, task=Lightning())
    assert_refused(lambda: flame.run(other), "`training_step`", "define `loss`")
    assert warnings_with("`training_step`", task=Lightning(is_plain=True)) == 0
    assert warnings_with("`training_step`", task=LightningWithLoss()) == 0


class NoisyRows(torch.utils.data.Dataset):
    def __init__(self, noise):
        self.noise, self.generator = noise, np.random.default_rng(0)

    def __len__(self):
        return 200

    def __getitem__(self, row):
        own = self.generator.normal() if "own" in self.noise else 0
        return X[row] + own + (torch.rand(8) if "global" in self.noise else 0), Y[row]


class Noisy(Small):
    noise: str

    def train(self):
        return NoisyRows(self.noise)


@pytest.mark.parametrize("noise", ["own", "global", "own and global"])
def test_only_a_generator_that_flame_does_not_seed_is_named(noise):
    assert warnings_with("generator of its own", task=Noisy(noise=noise)) == ("own" in noise)


@pytest.mark.parametrize("change", [0, 1])
def test_a_large_frozen_body_is_compared_with_the_file(monkeypatch, change):
    monkeypatch.setattr("flame.tasks.pytorch.flat_weights.SAVED_FROZEN_BYTES", 0)
    state = Small().model().state_dict()
    torch.save(state | {"0.bias": state["0.bias"] + change}, "model.pth")
    settings = {"task": Small(frozen=True), "start_from": "model.pth"}
    assert warnings_with("frozen `0.bias`", **settings) == change


@pytest.mark.filterwarnings("error::UserWarning")
def test_an_idle_gpu_is_named_unless_the_cpu_was_chosen(monkeypatch):
    monkeypatch.setattr("flame.launch.preflight.checks.condition_and_world.has_gpu", lambda: True)
    flame.run(condition("fedavg", 1), flame.World(device="cpu"))
    assert warnings_with('device="auto"') == 1


class OnTwoDevices(flame.Algorithm):
    def fit(self, client):
        raise RuntimeError("Expected all tensors to be on the same device")


def test_an_error_about_two_devices_names_the_setting():
    assert 'device="auto"' in said(OnTwoDevices())[0]


def test_counted_code_may_name_a_gpu():
    with StayingOnCpu():
        moved = [X.to("cuda:1"), X.cuda(), torch.ones(1, device=torch.device("mps"))]
        moved += nn.Linear(1, 1).to("cuda").parameters()
    assert all(each.is_cpu for each in moved)


def test_a_study_that_does_not_fit_on_the_disk_is_warned_of(monkeypatch):
    monkeypatch.setattr("flame.launch.preflight.estimates.disk._free", lambda runs: 100)
    with pytest.warns(match=r"may fill this disk.*100 B free.*blobs=0"):
        assert flame.experiment(["fedavg"], seeds=[1], stop={"rounds": 1})


class Bytes(flame.Task):
    divisor: int = 255
    stride: int = 1

    def model(self):
        pooled = nn.AdaptiveAvgPool2d(1), nn.Flatten()
        return nn.Sequential(nn.Conv2d(3, 8, 1, self.stride), *pooled, nn.Linear(8, 2))

    def train(self):
        return torch.randint(256, (8, 3, 4, 4), dtype=torch.uint8), torch.arange(8) % 2

    def test(self):
        return torch.full((2, 3, 4, 4), 200, dtype=torch.uint8), torch.arange(2)

    def augment(self, x):
        return (0.5 * x + 0.5 * x.flip(-1)) / self.divisor


def opened(task):
    return open_learner(
        flame.Condition(task=task, baseline="fedavg", clients=2, stop={"rounds": 1})
    ).task


def test_pictures_that_augment_leaves_on_the_scale_of_bytes_are_refused():
    with pytest.raises(ConfigError, match="x / 255"):
        opened(Bytes(divisor=1))


class SmallBytes(Bytes):
    def train(self):
        x, y = super().train()
        return x // 15, y

    def test(self):
        x, y = super().test()
        return x // 15, y


def test_small_bytes_that_augment_leaves_on_their_scale_are_refused():
    with pytest.raises(ConfigError, match="x / 255"):
        opened(SmallBytes(divisor=1))


class FloatTests(Bytes):
    def test(self):
        x, y = super().test()
        return x.float(), y


class Standardised(Bytes):
    def augment(self, x):
        return (x / 255 - 0.5) / 0.05


class Flipped(Bytes):
    def augment(self, x):
        return x.flip(-1)


@pytest.mark.parametrize("task", [FloatTests(divisor=1), Standardised(), Flipped(), SmallBytes()])
def test_other_pictures_from_augment_are_taken(task):
    x, y = task.train()
    assert opened(task).model.augmented(x, y)[0].equal(task.augment(x))


class Unchanged(Bytes):
    floats: str = ""

    def train(self):
        x, y = super().train()
        return x.float() if self.floats == "train" else x, y

    def test(self):
        x, y = super().test()
        return x.float() if self.floats == "test" else x, y

    def augment(self, x):
        return x


class SmallUnchanged(Unchanged, SmallBytes):
    pass


@pytest.mark.parametrize("task", [Unchanged, SmallUnchanged])
@pytest.mark.parametrize("floats", ["train", "test"])
def test_bytes_beside_floats_on_their_scale_are_refused(task, floats):
    with pytest.raises(ConfigError, match="divides bytes by 255"):
        opened(task(floats=floats))


@pytest.mark.parametrize("kept", ["validation", "held_out"])
def test_bytes_are_not_scored_by_a_model_that_learns_floats_on_their_scale(kept):
    settings = {"task": FloatTests(divisor=1), "clients": 2, "buffer_size": 2}
    assert not any("255" in each for each in said("fedavg", 1, **settings))
    assert "`scale_bytes = False`" in said("fedavg", 1, eval={kept: 0.5}, **settings)[0]


class Divided(Bytes):
    def augment(self, x):
        return x / 255


def test_the_check_of_the_scale_costs_a_device_nothing():
    settings = {"clients": 2, "buffer_size": 2, "hardware": "raspberry_pi_5"}
    with warnings.catch_warnings(action="ignore"):  # of so tiny a model
        checked = flame.run(condition("fedavg", 1, task=Divided(), **settings))
        with patch("flame.tasks.pytorch.model._differ_in_scale", return_value=False):
            plain = flame.run(condition("fedavg", 1, task=Divided(), **settings), runs="plain")
    assert checked.virtual_s == plain.virtual_s


@pytest.mark.parametrize("stride", [1, 2])
def test_a_convolution_that_would_crash_keeps_its_channels_first(stride):
    assert opened(Bytes(stride=stride)).model.channels_last == (stride == 1)
