"""Large data have another digest since 0.15, and still compare with the runs of 0.14."""

from dataclasses import replace
from hashlib import blake2b
from pathlib import Path

import pytest
import torch
from torch import nn

import flame
from flame.migrations.large_data import is_of_large_data
from flame.runtime.replay import replay
from flame.runtime.replay.purity_check import Purity
from flame.store.identity import UNCHECKED, compare_runs, in_one_form
from flame.store.provenance import Origin, origin_of
from flame.store.rundir import RunDir
from flame.tasks.pytorch.data import digests as whole_digests

pytestmark = pytest.mark.slow


def rows(start):
    x = torch.linspace(start, start + 40, 160).sin().view(40, 4)
    x[-1, -1] += Path("edited").exists()
    return x, torch.arange(40) % 2


class Common(flame.Task):
    def model(self):
        return nn.Linear(4, 2)

    def train(self):
        return rows(0)

    def test(self):
        return rows(100)


class Validated(Common):
    def validation(self):
        return rows(200)


class PerClient(flame.Task):
    model, test = Common.model, Common.test

    def client_train(self, client):
        return rows(200 * client)


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(whole_digests, "SMALL_BYTES", 100)


@pytest.fixture(params=[Common, Validated, PerClient])
def run(request):
    def make(seed=1, rounds=2, **options):
        sizes = {"clients": 2, "seed": seed, "stop": {"rounds": rounds}}
        condition = flame.Condition(task=request.param(), baseline="fedavg", **sizes)
        return RunDir(flame.run(condition, flame.World(), **options).path)

    return make


@pytest.fixture
def old(run, monkeypatch):
    """A run with the digests of 0.14."""
    with monkeypatch.context() as then:
        then.setattr(whole_digests, "SMALL_BYTES", 1 << 60)
        write = Origin.write
        then.setattr(Origin, "write", lambda it, at: write(replace(it, former=None), at))
        return run()


def test_small_data_keep_their_digest_and_large_ones_differ_in_any_value():
    x = torch.arange(5, dtype=torch.uint8)
    right = blake2b(b"uint8(5,)" + bytes(range(5)), digest_size=16).hexdigest()
    assert whole_digests.digest_of_data([x]) == right
    large = [torch.zeros(200), torch.eye(200)[0], torch.eye(200)[-1], torch.zeros(2, 100)]
    digests = {whole_digests.digest_of_data([x, each]) for each in large}
    assert len(digests) == 4
    assert all(map(is_of_large_data, digests))


def test_an_old_run_is_kept_and_extended_unless_its_data_have_changed(old, run):
    assert run(resume=True).path == old.path
    replay(old.path, purity := Purity())
    assert (purity.computed > 0, purity.difference, purity.skipped) == (True, None, None)
    longer = origin_of(run(rounds=3, resume=True))
    assert longer.extends == old.label
    assert longer.former[longer.contents] == origin_of(old).contents
    Path("edited").touch()
    with pytest.warns(match="other data"):
        assert run(resume=True).path != old.path


def test_new_runs_beside_an_old_one_compare_with_it(old, run):
    for seed in (1, 2):
        found = compare_runs(old, run(seed))
        assert (found.inputs, found.remarks) == ([], [])
    Path("edited").touch()
    assert compare_runs(old, run(3)).inputs == ["other data"]


def test_a_run_elsewhere_hashes_nothing_slowly_and_says_what_is_not_checked(old, run):
    new = run(runs="elsewhere")
    assert origin_of(new).former == {}
    found = compare_runs(old, new)
    assert (found.inputs, found.remarks) == ([], [UNCHECKED])
    for other in (new, run()):
        assert len({*in_one_form([old, other], old.data_digests + other.data_digests)}) == 1
