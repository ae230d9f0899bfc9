"""Data in any form are read a batch at a time, and only where they are needed."""

import random

import datasets
import numpy as np
import pytest
import torch
from torch import nn
from torch.utils import data

import flame
from flame.system.warning import Refusal
from tests.refusals import assert_refused
from tests.tasks.pytorch.tasks import Lazy, X, Y, condition, evaluate, learner, task, work

PAIRS = [*zip(X[:40], Y[:40], strict=True)]


def table(scale=1, **more):
    return datasets.Dataset.from_dict({"x": (scale * X[:40]).tolist(), "label": Y[:40], **more})


def halve(batch):
    return {"x": torch.tensor(batch["x"]) / 2, "label": batch["label"]}


FORMS = {
    "arrays": lambda: (X[:40].numpy(), Y[:40].numpy().astype("uint8")),
    "keywords": lambda: ({"input": X[:40]}, Y[:40, None]),
    "columns": lambda: {"x": X[:40], "label": Y[:40]},
    "list": lambda: PAIRS,
    "lists of numbers": lambda: [{"x": x.tolist(), "y": int(y)} for x, y in PAIRS],
    "stream": lambda: iter(PAIRS),
    "subset": lambda: data.Subset(data.TensorDataset(X, Y), range(40)),
    "sampler": lambda: data.DataLoader(
        data.TensorDataset(X, Y), sampler=data.SubsetRandomSampler(range(40))
    ),
    "workers": lambda: data.DataLoader(PAIRS, num_workers=1),
    "table with texts": lambda: table(text=["a"] * 40),
    "transform": lambda: table(2).with_transform(halve),
}


@pytest.mark.slow_except("stream", "sampler", "workers")
@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_update(form):
    skew = {"partition": {"type": "dirichlet", "min_samples": 2}}
    assert work(learner(task(train=FORMS[form]), **skew)) == work(learner(task(), **skew))


@pytest.mark.slow
@pytest.mark.parametrize("draw", [random.random, np.random.rand, lambda: torch.rand(())])
def test_transforms_draw_anew_and_are_seeded(draw):
    drawn = []

    def sample(row):
        drawn.append(float(draw()))
        return X[row] + drawn[-1], Y[row]

    noisy = task(train=lambda: Lazy(20, sample), test=lambda: Lazy(20, sample))
    made = learner(noisy, method=flame.FedAvg(epochs=3))
    drawn.clear()
    first, judged = work(made), evaluate(made)
    assert len({*drawn[:30]}) == 30
    assert work(made) == first != work(made, seed=2)
    assert evaluate(made) == judged
    assert not made.task.stacks


def test_a_large_dataset_is_not_read():
    read = []
    large = task(train=lambda: Lazy(10**5, lambda row: (read.append(row), PAIRS[row % 40])[1]))
    work(learner(large, method=flame.FedAvg(steps=2)))
    assert len(read) < 200


@pytest.mark.slow
@pytest.mark.parametrize("whole", [PAIRS, data.TensorDataset(X, Y)])
def test_train_and_test_draw_the_same_split_and_a_leak_is_reported(whole, tmp_path):
    def split():
        return data.random_split(whole, [len(whole) - 10, 10])

    assert not learner(task(train=lambda: split()[0], test=lambda: split()[1])).task.warnings()
    leaking = condition(task(train=lambda: whole, test=lambda: split()[1]))
    assert_refused(lambda: flame.run(leaking, runs=tmp_path), "10 of 10 compared", "eval.train_set")


def test_eval_rows_are_a_sample_that_all_seeds_share():
    ordered = task(y=torch.arange(80) // 20 % 2)
    one, other = (learner(ordered, eval={"rows": 15}, seed=seed) for seed in (1, 2))
    assert evaluate(one).samples == 15
    assert None not in evaluate(one).metrics.values()
    assert np.array_equal(one.task.data.test(), other.task.data.test())


@pytest.mark.parametrize("y", [Y.float()[:, None], torch.stack([Y, 1 - Y, Y * 0 + 1], 1).float()])
def test_float_labels_are_skewed(y):
    made = task(y=y, model=lambda: nn.Linear(4, y.shape[1]))
    rows = learner(made, partition={"type": "labels", "per_client": 1}).task.rows("t0")
    assert len(Y[rows].unique()) == 1


def test_owners_may_be_masks_or_a_column():
    masks = learner(task(clients=lambda count: [Y[:40] == 0, Y[:40] == 1]))
    assert masks.task.rows("t1").tolist() == np.flatnonzero(Y[:40]).tolist()
    owned = task(train=lambda: table(site=Y[:40]))
    rows = learner(owned, partition={"type": "column", "by": "site"}).task.rows("t1")
    assert len(Y[rows].unique()) == 1


def sites(opened, **more):
    def rows(name, start, stop):
        opened.append(name)
        return X[start:stop], Y[start:stop]

    parts = {
        "client_train": lambda client: rows(f"train {client}", 20 * client, 20 * client + 20),
        "client_test": lambda client: rows(f"test {client}", 40 + 20 * client, 60 + 20 * client),
        "client_size": lambda client: 20,
        "test": lambda: rows("test", 40, 80),
    }
    return task(**{name: each for name, each in (parts | more).items() if each})


@pytest.mark.slow
def test_each_process_opens_only_its_own_data():
    opened = []
    split, pooled = sites(opened), learner(task(clients=lambda count: [range(20), range(20, 40)]))
    worker = learner(split, hosted=["t1"])
    assert work(worker).sent == work(pooled).sent
    assert work(worker).held_out == evaluate(learner(task(test=lambda: (X[60:], Y[60:])))).score
    assert opened == ["train 1", "test 1"]
    server = learner(split, hosted=(), eval={"held_out_after": "assignment"})
    assert evaluate(server) == evaluate(pooled)
    assert opened[2:] == ["test"]
    assert server.facts.data == worker.facts.data
    assert server.facts.model == worker.facts.model
    metrics = evaluate(learner(sites([], test=None))).metrics
    assert metrics.items() > evaluate(pooled).metrics.items()
    assert metrics["held_out"] == pytest.approx(evaluate(pooled).score)


GAP = X.index_put((torch.tensor(17), torch.tensor(2)), torch.tensor(torch.nan))


@pytest.mark.parametrize(
    ("made", "changes", "says"),
    [
        (task(x=GAP), {}, ["row 17 of `train`", "NaN"]),
        (task(test=lambda: [*zip(GAP, Y, strict=True)]), {}, ["row 17 of `test`", "NaN"]),
        (task(train=lambda: [(X[0, : 1 + n % 4], 0) for n in range(9)]), {}, ["`collate("]),
        (task(train=lambda: [Lazy(2, None)] * 3), {}, ["`client_train`"]),
        (task(train=lambda: data.DataLoader(PAIRS, sampler=[1, 2])), {}, ["sampler"]),
        (task(train=lambda: Lazy(9, lambda row: 1 / 0)), {}, ["`test_data.py`", "1 / 0"]),
        (task(y=X[:, :2]), {"partition": "shards"}, ["`partition: shards`"]),
        (sites([]), {"partition": "shards"}, ["`partition`", "no effect"]),
        (sites([]), {"eval": {"held_out": 0.5}}, ["`eval.held_out`"]),
        (sites([], client_size=lambda client: 9), {}, ["20 samples", "`client_size`"]),
    ],
)
def test_a_mistake_is_named(made, changes, says):
    assert_refused(lambda: evaluate(learner(made, **changes)), *says)


def test_a_model_may_handle_missing_values():
    class Filling(nn.Linear):
        def forward(self, x):
            return super().forward(x.nan_to_num())

    filled = work(learner(task(x=GAP.nan_to_num())))
    assert work(learner(task(x=GAP, model=lambda: Filling(4, 2)))) == filled


def warnings_of(train, test, **changes):
    def labelled(x):
        return x, torch.arange(len(x)) % 2

    parts = {"train": lambda: labelled(train), "test": lambda: labelled(test)}
    return " ".join(map(str, learner(task(**parts), **changes).task.warnings()))


@pytest.mark.slow
@pytest.mark.parametrize("answers", [2, 6, 12])
def test_rows_that_repeat_by_chance_are_no_leak(answers):
    survey = torch.randint(answers, (1500, 4), generator=torch.Generator().manual_seed(0)).float()
    assert "also in" not in warnings_of(survey[:1200], survey[1200:])
    assert ("also in" in warnings_of(survey[:1200], survey[:300])) is (answers > 2)


@pytest.mark.slow
@pytest.mark.parametrize(("tested", "is_refused"), [(800, False), (300, True)])
def test_a_sample_of_lazy_rows_refuses_no_test_set_that_is_all_of_them(tested, is_refused):
    x = torch.randn(800, 4, generator=torch.Generator().manual_seed(0))
    y = torch.arange(800) % 2
    rows = Lazy(800, lambda row: (x[row], y[row]))
    made = learner(task(train=lambda: rows, test=lambda: (x[:tested], y[:tested])))
    [said] = made.task.warnings()
    assert ("also in" in said.what, isinstance(said, Refusal)) == (True, is_refused)


def test_copies_of_rows_do_not_hide_a_leak():
    assert "10 of 10 compared rows" in warnings_of(X[:40].repeat(3, 1), X[:10])


def test_classes_that_no_client_gets_are_refused():
    rule = {"type": "labels", "per_client": 1}
    alone = {"clients": 1, "buffer_size": 1, "concurrency": 1}
    assert "leaves 20 of 40 samples unused" in warnings_of(X[:40], X[40:], partition=rule, **alone)
    assert "unused" not in warnings_of(X[:40], X[40:], partition=rule)
    [said] = learner("toy", partition=rule).task.warnings()
    assert "samples unused" in said.what
    assert isinstance(said, Refusal)


@pytest.mark.parametrize("owners", [2, 5])
def test_owners_that_share_a_client_are_warned_of(owners):
    of = task(train=lambda: (X[:40], Y[:40], {"writer": np.arange(40) % owners}))
    made = learner(of, partition={"type": "column", "by": "writer"})
    said = " ".join(map(str, made.task.warnings()))
    assert ("of up to 3; for the natural split, give `clients: 5`" in said) is (owners == 5)
