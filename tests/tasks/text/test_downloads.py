"""Downloads with the real client library, from a stand-in for the hub on this machine."""

import json
import re
import shutil
from fnmatch import fnmatch
from pathlib import Path

import polars as pl
import pytest
import torch
import transformers
from huggingface_hub import constants, hf_hub_download
from safetensors.torch import load_file

from flame.data.corpora.storage import prepare, read_prepared
from flame.data.hub_downloads import SMALL_FILES
from flame.errors import ConfigError
from flame.tasks.text.pretrained import downloaded, locate
from tests.tasks.hub import serving, sha


@pytest.fixture
def hub(tmp_path, monkeypatch, tiny):
    """Return a function that publishes a tiny BERT under a name, and returns its folder."""
    model = tiny("bert")
    with serving(tmp_path, monkeypatch) as server:
        yield lambda name, revision="main": shutil.copytree(model, server.root / name / revision)


@pytest.mark.slow
def test_names_without_an_owner_and_revisions_also_work_offline(hub, monkeypatch):
    new, old = hub("bert"), hub("bert", "v1")
    (old / "added_tokens.json").write_text("{}")
    wanted = {"bert": new, "bert@v1": old, f"bert@{sha(old)}": old}
    for offline in (False, True):
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", offline)
        for name, folder in wanted.items():
            assert locate(name).digest == locate(str(folder)).digest
    assert locate("bert").digest != locate("bert@v1").digest


@pytest.mark.slow
@pytest.mark.parametrize("lacking", ["*.safetensors", "*00002-of-*", "[tv]o*"])
def test_a_half_filled_cache_is_completed(hub, lacking):
    folder = hub("some/bert")
    locate(str(folder)).encoder().save_pretrained(folder, max_shard_size="1MB")
    (folder / "model.safetensors").unlink()
    for file in {*folder.iterdir()} - {*folder.glob(lacking)}:
        hf_hub_download("some/bert", file.name)
    assert downloaded("some/bert") is None
    assert locate("some/bert").digest == locate(str(folder)).digest
    assert downloaded("some/bert") is not None


@pytest.mark.slow
@pytest.mark.parametrize("safetensors", [True, False])
def test_pickled_weights_are_used_only_if_there_are_no_others(hub, safetensors):
    folder = hub("some/bert")
    wanted = locate(str(folder)).encoder().state_dict()
    torch.save(load_file(folder / "model.safetensors"), folder / "pytorch_model.bin")
    if not safetensors:
        (folder / "model.safetensors").unlink()
    found = locate("some/bert")
    assert (found.path / "pytorch_model.bin").exists() != safetensors
    torch.testing.assert_close(found.encoder().state_dict(), wanted, rtol=0, atol=0)


@pytest.mark.slow
@pytest.mark.parametrize("is_sharded", [False, True])
def test_only_the_weights_that_transformers_loads_are_fetched(hub, is_sharded):
    folder = hub("some/bert")
    shutil.copy(folder / "model.safetensors", folder / "consolidated.safetensors")
    shutil.copy(folder / "model.safetensors", folder / "model.fp16.safetensors")
    loaded = "model.safetensors"
    if is_sharded:
        loaded = (folder / loaded).rename(folder / "layers-0.safetensors").name
        index = {"weight_map": dict.fromkeys(load_file(folder / loaded), loaded)}
        (folder / "model.safetensors.index.json").write_text(json.dumps(index))
    assert [each.name for each in locate("some/bert").path.glob("*.safetensors")] == [loaded]


def test_every_file_that_a_tokenizer_of_transformers_names_is_fetched():
    sources = Path(transformers.__file__).parent.glob("models/*/tokenization_*.py")
    listed = [re.search(r"VOCAB_FILES_NAMES = {(.*?)}", s.read_text(), re.S) for s in sources]
    names = {name for each in listed if each for name in re.findall(r': "(.+?)"', each[1])}
    assert {"bpe.codes", "source.spm"} < names
    assert [name for name in names if not any(fnmatch(name, each) for each in SMALL_FILES)] == []


def test_each_refusal_has_its_own_remedy(hub, monkeypatch):
    hub("some/gated")
    (hub("some/empty") / "model.safetensors").unlink()
    for name, said in {
        "some/gated": "it is gated\nhint: accept its terms.*hf auth login",
        "some/gated@v9": "no revision `v9`",
        "some/empty": "weights for torch",
        "nothing": "no such folder here",
        "a--b": "check the name",
        "status/403": "status 403\nhint: check your proxy",
        "status/429": "status 429\nhint: wait, or log in",
        "status/503": "status 503\nhint: try again later",
    }.items():
        with pytest.raises(ConfigError, match=said):
            locate(name)
    monkeypatch.setenv("HF_TOKEN", "made-up")
    assert locate("some/gated").kind == "bert"


def test_code_of_a_model_is_refused_without_a_question(tmp_path, monkeypatch):
    monkeypatch.setattr("builtins.input", pytest.fail)
    classes = {"AutoConfig": "mine.Sizes", "AutoModel": "mine.Net"}
    (tmp_path / "config.json").write_text(json.dumps({"model_type": "mine", "auto_map": classes}))
    with pytest.raises(ConfigError, match="needs code of its own"):
        locate(str(tmp_path)).encoder()


def test_ag_news_comes_from_the_hub_with_the_names_of_its_classes(hub, tmp_path):
    with pytest.raises(ConfigError, match=r"can't be downloaded.*\nhint: .*`--from DIR`"):
        prepare("agnews", tmp_path / "data")
    folder = hub("fancyzhx/ag_news") / "data"
    for part in ("train-00000-of-00002", "train-00001-of-00002", "test-00000-of-00001"):
        rows = pl.DataFrame({"text": [f"{part} {n}" for n in range(4)], "label": range(4)})
        rows.write_parquet(folder / f"{part}.parquet", mkdir=True)
    held = read_prepared(prepare("agnews", tmp_path / "data"))
    assert (len(held.train), len(held.test)) == (8, 4)
    assert [held.vocab[n] for n in held.labels] == 3 * ["World", "Sports", "Business", "SciTech"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "columns", "classes"),
    [
        ("sst2", ["sentence"], ["positive", "negative"]),
        ("rte", ["sentence1", "sentence2"], ["not_entailment", "entailment"]),
    ],
)
def test_glue_comes_from_the_hub_without_its_hidden_labels(hub, tmp_path, name, columns, classes):
    folder = hub("nyu-mll/glue") / name
    for split, labels in (("train", [1, 0]), ("validation", [1, 0]), ("test", [-1, -1])):
        texts = {column: [f"{split} {column} {n}" for n in range(2)] for column in columns}
        rows = pl.DataFrame({**texts, "label": labels, "idx": range(2)})
        rows.write_parquet(folder / f"{split}-00000-of-00001.parquet", mkdir=True)
    held = read_prepared(prepare(name, tmp_path / "data"))
    assert [held.vocab[n] for n in held.labels] == 2 * classes
    first = [texts[held.test[0]] for texts in held.fields.values()]
    assert first == [f"validation {column} 0" for column in columns]
