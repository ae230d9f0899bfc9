"""Bytes with four axes are divided by 255, unless that is in doubt or the task says otherwise."""

import pytest
import torch
from torch import nn
from torch.nn import functional

import flame
from flame.errors import ConfigError
from tests.tasks.pytorch.small import refused
from tests.tasks.pytorch.tasks import Lazy, X, Y, condition, evaluate, first_model, learner, task

PICTURES = torch.randint(256, (80, 1, 2, 2), generator=torch.Generator().manual_seed(0)).byte()
MASK = (PICTURES > 100).byte()


def after(change):
    """Return a `model` whose only layer gets a function of the inputs."""

    class Net(nn.Linear):
        def forward(self, *x):
            return super().forward(change(*x).flatten(1))

    return lambda: Net(4, 2)


def with_inputs(*x, **parts):
    rows = {"train": slice(40), "test": slice(40, None)}
    return task(**{at: lambda r=r: (*(a[r] for a in x), Y[r]) for at, r in rows.items()}, **parts)


def scaled_if_bytes(x):
    return x / 255 if x.dtype == torch.uint8 else x


def assert_loss(made, *x):
    outputs = first_model(made)(*(each[40:] for each in x))
    assert evaluate(made).loss == pytest.approx(functional.cross_entropy(outputs, Y[40:]))


@pytest.mark.parametrize(
    ("x", "change", "cause"),
    [
        ((PICTURES,), lambda x: x.float() / 255, "divided them again"),
        ((PICTURES.movedim(1, -1),), lambda x: (x / 255 - 0.5) / 0.22, "divided them again"),
        ((PICTURES,), lambda x: (x > 127).float(), "divided them again"),
        ((X.view(80, 1, 2, 2), MASK), torch.mul, "only 0 and 1"),
    ],
)
def test_a_division_in_doubt_is_refused_until_it_is_declared(x, change, cause):
    said = refused(learner(with_inputs(*x, model=after(change))))
    assert cause in said
    assert "`scale_bytes = False`" in said
    assert not refused(learner(with_inputs(*x, model=after(change), scale_bytes=True)))
    made = learner(with_inputs(*x, model=after(change), scale_bytes=False))
    assert not refused(made)
    assert "doesn't divide bytes" in made.facts.summary
    assert_loss(made, *x)


def test_a_mask_beside_pictures_of_bytes_is_the_only_cause_and_may_become_floats():
    said = refused(learner(with_inputs(PICTURES, MASK, model=after(torch.mul))))
    assert "give that input as floats" in said
    assert "divided them again" not in said
    made = learner(with_inputs(PICTURES, MASK.float(), model=after(torch.mul)))
    assert not refused(made)
    assert_loss(made, PICTURES / 255, MASK)


def test_the_declaration_is_true_or_false():
    with pytest.raises(ConfigError, match="True or False"):
        learner(task(scale_bytes=255))


def test_undivided_bytes_become_floats_only_for_a_model_that_fails_on_them():
    assert_loss(learner(task(MASK, model=after(torch.clone), scale_bytes=False)), MASK.float())
    assert_loss(learner(task(PICTURES, model=after(scaled_if_bytes), scale_bytes=False)), PICTURES)


@pytest.mark.parametrize(
    ("x", "change"),
    [
        (PICTURES, lambda x: (x - 0.3) / 0.35),
        (PICTURES, scaled_if_bytes),
        (PICTURES // 16, torch.clone),
        (PICTURES * (torch.arange(80) % 40 > 9).view(80, 1, 1, 1), torch.clone),
    ],
)
def test_other_pictures_are_divided_and_the_summary_says_so(x, change):
    made = learner(task(x, model=after(change)))
    assert not refused(made)
    assert "divides bytes by 255" in made.facts.summary
    assert_loss(made, x / 255)


@pytest.mark.parametrize("divisor", [1, 255])
def test_only_the_first_layer_that_gets_the_pictures_counts(divisor):
    class Net(nn.Module):
        def __init__(self):
            super().__init__()
            self.of_table, self.weight = nn.Linear(4, 2), nn.Parameter(torch.ones(2, 4))

        def forward(self, table, x, unused):
            first = self.of_table(table * (1e-3 if divisor == 1 else 1))
            return first + (x.type_as(self.weight) / divisor).flatten(1) @ self.weight.T

    made = learner(with_inputs(X, PICTURES, PICTURES.clone(), model=Net))
    assert bool(refused(made)) == (divisor == 255)


@pytest.mark.parametrize("scale", [1, 255])
def test_a_pixel_mean_among_the_parameters_is_no_layer(scale):
    class Net(nn.Linear):
        def __init__(self):
            super().__init__(4, 2)
            self.mean = nn.Parameter(torch.tensor(0.5 * scale), requires_grad=False)
            self.std = nn.Parameter(torch.tensor(0.25 * scale), requires_grad=False)

        def forward(self, x):
            return super().forward(((x - self.mean) / self.std).flatten(1))

    assert bool(refused(learner(task(PICTURES, model=Net)))) == (scale == 255)


@pytest.mark.parametrize("divisor", [1, 255])
def test_pictures_of_many_sizes_are_judged_one_by_one(divisor):
    rows = Lazy(8, lambda row: (PICTURES[row : 2 * row + 1].view(1, -1, 2), Y[row]))
    model = after(lambda x: x[:, :, :2] / divisor)
    single = {"method": {"type": "local_sgd", "batch_size": 1}, "eval": {"batch_size": 1}}
    made = learner(task(train=lambda: rows, test=lambda: rows, model=model), **single)
    assert bool(refused(made)) == (divisor == 255)


def normalised(x):
    return (x / 255 - 0.5) / 0.25


NORMALISED = {
    "model": after(torch.clone),
    "test": lambda: (normalised(PICTURES[40:]), Y[40:]),
    "augment": normalised,
}


@pytest.mark.parametrize(
    ("settings", "parts"),
    [
        ({"held_out": 0.2}, {}),
        ({"validation": "auto"}, {}),
        ({"train_set": True}, {}),
        ({}, {"validation": lambda: (PICTURES[:9], Y[:9])}),
        ({}, {"client_test": lambda client: (PICTURES[:9], Y[:9])}),
    ],
)
def test_bytes_are_not_scored_beside_normalised_floats(settings, parts):
    made = learner(task(PICTURES, **NORMALISED | parts), eval=settings)
    assert "floats outside 0 to 1" in refused(made)
    made = learner(task(PICTURES, **NORMALISED | parts, scale_bytes=True), eval=settings)
    assert "floats outside 0 to 1" not in refused(made)


def noisy(x):
    return x + 0.1 * torch.randn_like(x)


@pytest.mark.parametrize(
    ("parts", "is_wrong"),
    [
        ({"augment": normalised}, True),
        ({"augment": lambda x: noisy(normalised(x.flip(3)))}, True),
        ({"test": NORMALISED["test"]}, True),
        ({"test": NORMALISED["test"], "augment": lambda x: x.flip(3)}, True),
        ({"train": lambda: (normalised(PICTURES[:40]), Y[:40])}, True),
        ({"augment": lambda x: noisy(x / 255) + 0.5 * torch.randn(())}, False),
        ({"augment": lambda x: x / 255 + torch.randn(())}, False),
        ({"augment": lambda x: x / 255 * (1 + torch.rand(()))}, False),
    ],
)
def test_training_and_test_have_one_scale(parts, is_wrong):
    parts |= {"model": after(torch.clone)}
    assert ("normalise both alike" in refused(learner(task(PICTURES, **parts)))) == is_wrong
    assert "both alike" not in refused(learner(task(PICTURES, **parts, scale_bytes=True)))


def test_bytes_that_only_augment_gets_are_in_no_doubt():
    made = learner(task(PICTURES, **NORMALISED))
    assert not refused(made)
    assert "bytes" not in made.facts.summary
    own = {"validation": lambda: (normalised(~PICTURES), Y)}
    assert not refused(learner(task(PICTURES, **NORMALISED | own), eval={"validation": "auto"}))


def test_the_tensors_of_a_dict_are_compared_by_key():
    class Net(nn.Linear):
        def forward(self, image, depth):
            return super().forward((image + depth / 1000).flatten(1))

    def camera(augment):
        columns = {"image": PICTURES, "depth": 4.0 * PICTURES, "label": Y}
        parts = {"train": lambda: columns, "test": lambda: columns, "augment": augment}
        return learner(task(model=lambda: Net(4, 2), **parts))

    assert not refused(camera(lambda x: dict(reversed(x.items()))))
    with pytest.raises(ConfigError, match="x / 255"):
        camera(lambda x: {"depth": x["depth"], "image": x["image"].float()})


class OwnLoop(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(functional.cross_entropy(client.model(x), y))


@pytest.mark.slow
@pytest.mark.parametrize("method", [flame.LocalSgd, OwnLoop])
def test_undivided_bytes_train_as_their_floats_do(method, tmp_path):
    def losses(x, **line):
        own = task(x, model=after(lambda x: x.float() / 255), **line)
        made = condition(own, method=method(batch_size=20, steps=3, lr=0.5))
        return flame.run(made, runs=tmp_path).curve()["loss"].to_list()

    assert losses(PICTURES, scale_bytes=False) == pytest.approx(losses(PICTURES.float()))
    with pytest.raises(ConfigError, match="scale_bytes = False"):
        losses(PICTURES)
