"""Old spellings warn and take effect, and new settings leave old fingerprints alone."""

import json
from pathlib import Path

import numpy as np
import pytest
from pydantic import create_model

import flame
from flame.config import Condition
from flame.config.experiments import Experiments
from flame.config.fingerprint import run_fp
from flame.config.layers import Patch
from flame.core.messages import Payload
from flame.data.prepared import find, read_prepared
from flame.errors import ConfigError
from flame.migrations.added import without_added_fields, without_unused_settings
from flame.migrations.journals import without_unused_seeds
from flame.migrations.models import first_digest
from flame.policies.server_opt import Sgd
from flame.tasks.text.data.shards import read_shards
from flame.tasks.text.pretrained import locate
from tests.releases.commands import command

STOP = {"stop": {"cycles": 6}, "commit": ["agg_goal"]}
OLD = {"batch_size": 4, "perturb": {"type": "mean_of", "probes": 2}, "toy": {"features": 5}}
NEW = {
    "method": {"type": "forward_gradient", "batch_size": 4, "perturb": OLD["perturb"]},
    "task": {"type": "toy", "features": 5},
}


def resolve(fields, *sets, defaults=None):
    run_set = STOP | fields | {"baselines": ["mine"], "seeds": [1]}
    sections = {"defaults": defaults, "baselines": {"mine": {}}, "run_sets": {"some": run_set}}
    registry = Experiments(Path("experiments.yaml"), sections)
    return registry.resolve("some", patches=[*map(Patch.parse, sets)])[0].condition


@pytest.mark.warns("is deprecated; use")
@pytest.mark.parametrize(
    "make", [lambda plain: Condition(**plain), Condition.model_validate, Condition.strict, resolve]
)
def test_old_settings_warn_and_mean_the_same(make):
    with pytest.warns(FutureWarning, match="`batch_size` is deprecated; use `method.batch_size`"):
        assert make(STOP | OLD) == make(STOP | NEW)
    for name, value in OLD.items():
        with pytest.raises(ConfigError, match=f"`{name}.*the old and the new spelling"):
            make(STOP | NEW | {name: value})
    with pytest.raises(ConfigError, match=r"`tokens`.* has no effect with `task: toy`"):
        make(STOP | {"tokens": 9})


@pytest.mark.slow
@pytest.mark.warns("is deprecated; use")
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("batch_size=2", "method.batch_size=2"),
        ("perturb.probes=7", "method.perturb.probes=7"),
        ("estimator=central_difference", "method.estimator=central_difference"),
        ("toy.features=9", "task.features=9"),
        ("payload.up=seeds", "method.up=seeds"),
        ("stop.target.accuracy=0.5", "stop.target.at_least=0.5"),
    ],
)
def test_set_takes_effect_in_either_spelling_on_either(old, new):
    found = {run_fp(resolve(fields, flag)) for fields in (OLD, NEW) for flag in (old, new)}
    assert found == {run_fp(resolve(NEW, new))} != {run_fp(resolve(NEW))}
    with pytest.raises(ConfigError, match="the old and the new spelling"):
        resolve(NEW, old, new)


@pytest.mark.warns("is deprecated; use")
def test_an_old_default_waits_for_its_task():
    defaults = {"tokens": 9, "toy": {"features": 5}}
    assert resolve({}, defaults=defaults).task == flame.Toy(features=5)
    text = flame.Text(data="r8", tokens=9)
    assert resolve({"task": "text", "data": "r8"}, defaults=defaults).task == text
    assert resolve({}, "task=text", "data=r8", defaults=defaults).task == text


@pytest.mark.warns("is deprecated; use")
def test_the_old_backprop_keeps_its_old_defaults():
    found = Condition(estimator="backprop", stop={"cycles": 1})
    assert (found.method, found.server_opt) == (flame.Backprop(), Sgd(lr=0.01))
    assert found.commit[0].type == "variance"


@pytest.mark.slow
@pytest.mark.warns("is deprecated; use")
def test_what_old_scripts_do(tmp_path):
    condition = Condition(**STOP, server_opt=Sgd(lr=0.1, decay="round"))
    changed = condition.model_copy(update={"batch_size": 2})
    assert (changed.batch_size, changed.method.batch_size, changed.server_opt.rounds) == (
        2,
        2,
        3000,
    )
    scores = flame.run(changed, runs=tmp_path).frame("agg_eval")
    assert scores.select("accuracy", "data_id").rows() == scores.select("score", "bin").rows()


PERTURBATION = """
from flame.learn.params import Layout
from flame.policies.perturb import Single
from flame.policies.perturb.combined import one_of
from flame.policies.policy import Outside

class Mine(Outside):
    worth: float = 1.0
    def draw(self, seed, layout: Layout, towards): return Single().draw(seed, layout, towards)
    def combine(self, seed, slopes, probes): return one_of(slopes, probes, 0)
    def sent(self, seed, layout, choice): return Single().sent(seed, layout, choice)
    def told(self, layout): return 1, 0
"""


@pytest.mark.warns("is deprecated; use")
def test_an_old_perturbation_gives_the_bits_of_flames_own(tmp_path, monkeypatch):
    (tmp_path / "old_probes.py").write_text(PERTURBATION)
    monkeypatch.syspath_prepend(tmp_path)
    mine, own = (
        flame.run(Condition(**STOP, perturb=name, payload={"up": "seeds"}), runs=tmp_path)
        for name in ("old_probes:Mine", "single")
    )
    assert mine.commits == 6
    assert mine.frame("agg_round")["model"].equals(own.frame("agg_round")["model"])


@pytest.mark.slow_except("f32")
@pytest.mark.parametrize("wire", ["f32", "bf16"])
def test_patches_give_the_same_bits_with_fewer_bytes(wire, tmp_path):
    fields = STOP | {"task": flame.Toy(features=400), "goal": 3, "loop": "async"}
    patched, whole = (
        flame.run(Condition(**fields, payload={"down": down, "wire_dtype": wire}), runs=tmp_path)
        for down in ("delta", "once_per_version")
    )
    assert patched.frame("agg_round")["model"].equals(whole.frame("agg_round")["model"])
    assert patched.frame("comm")["message_bytes"].sum() < whole.frame("comm")["message_bytes"].sum()


def test_token_ids_come_back_as_they_were_given(tmp_path):
    (model := tmp_path / "model").mkdir()
    (model / "config.json").write_text('{"model_type": "bert"}')
    meta = {"tokenizer": str(model), "labels": ["a", "b"], "pad": 9}
    (tmp_path / "meta.json").write_text(json.dumps(meta))
    ids, mask = [[1, 2, 3], [4, 9, 9]] * 10, [[1, 1, 1], [1, 0, 0]] * 10
    np.savez(tmp_path / "train-0.npz", ids=ids, mask=mask, labels=[0, 1] * 10)
    command("data", "prepare", "ids", "--shards", tmp_path, "--into", tmp_path)
    texts, found = read_prepared(find("ids", tmp_path)).texts, locate(str(model))
    old = [text.replace(found.digest[:16], first_digest(model)[:16]) for text in texts]
    for written in (texts, old):
        assert found.tokenize(written, 3).arrays.tolist() == [ids, mask]
    with pytest.raises(ConfigError, match="at least 3"):
        found.tokenize(texts, 2)
    with pytest.raises(ConfigError, match="another model"):
        found.tokenize([f"[ids {'0' * 16} pad=0] 1"], 3)
    np.savez(tmp_path / "train-0.npz", ids=ids, mask=mask, labels=[0, -1] * 10)
    with pytest.raises(ConfigError, match="labels must be integers from 0 to 1"):
        read_shards(tmp_path)


def test_a_new_setting_counts_only_where_it_is_used():
    later = create_model("Condition", __base__=Condition, __module__="flame.later", new=(int, 3))
    assert run_fp(later(**STOP)) == run_fp(Condition(**STOP)) != run_fp(later(**STOP, new=4))
    step = create_model("Sgd", __base__=Sgd, __module__="flame.later", new=(int, 3))
    mine = create_model("Mine", __base__=step, own=(int, 1))(lr=0.1)
    assert without_unused_settings(mine, mine.model_dump()).keys() == {
        "type",
        "lr",
        "rounds",
        "own",
    }


@pytest.mark.parametrize(
    ("schema", "method", "kept"),
    [(2, "backprop", False), (2, "forward_gradient", True), (9, "backprop", True)],
)
def test_a_replay_compares_every_seed_that_was_used(schema, method, kept):
    steps = [{"effects": [{"request": {"seed": 1}}]}]
    [step] = without_unused_seeds({"schema": schema}, method, steps)
    assert ("seed" in step["effects"][0]["request"]) == kept


def test_a_replay_ignores_a_new_field_but_not_a_new_tensor():
    payload, recorded = Payload("full", {"theta": 1, "u": 2}), {"tensors": {"theta": 1}}
    assert without_added_fields(payload, vars(payload), recorded) == {"tensors": payload.tensors}
