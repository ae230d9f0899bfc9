"""A gate for FwdLLM, FwdLLM++ and FluxTune. Copy it, and add a row for your own variant.

Each system runs simulated and for real. Its test fails if the runs differ, if something that is
switched on never acted, or if the result isn't that of its pin, such as fluxtune.pin. The other
tests pin simulations: the paper's study and its measures, language models, and devices. After a
change that you meant, `pytest --parity-pin` renews the pins. The fixtures `parity_ladder` and
`parity_measures` come with flame.
"""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import flame

SHARED = {
    "task": "toy",
    "clients": 8,
    "buffer_size": 3,
    "delays": {"values": [1, 2, 3, 5]},
    "stop": {"rounds": 5},
}
# The published rules take up to sixty cycles for a commit. With these, each rule soon makes one.
SYNCHRONOUS = {
    "concurrency": 3,
    "commit": [{"type": "variance", "threshold": 0.6}, {"type": "cap", "max": 2}],
}
ASYNCHRONOUS = {
    "concurrency": 6,
    "stop": {"rounds": 7},
    "commit": [
        {"type": "variance", "threshold": 1.05},
        {"type": "plateau", "patience": 1, "eps": 0.25},
        {"type": "cap", "max": 3},
    ],
}
# A mechanism that is named also fails the test if somebody switches it off.
SYSTEMS = {
    "fwdllm": (SYNCHRONOUS, ["all"]),
    "fwdllm_plus": (SYNCHRONOUS, ["all"]),
    "fluxtune": (ASYNCHRONOUS, ["all", "suppressed_resends", "plateau", "grad_aware"]),
}


@pytest.mark.parametrize("baseline", SYSTEMS)
def test_both_worlds_agree(parity_ladder, baseline):
    settings, required = SYSTEMS[baseline]
    condition = {"baseline": baseline, **SHARED, **settings}
    # Without waits for the modelled delays, no machine is too slow.
    real = {"wait": False, "workers": 1}
    pin = Path(__file__).with_name(f"{baseline}.pin")
    parity_ladder(condition, real=real, require=required, pinned=pin)


# The experiments of figs.yaml in small: time follows work, links are slow, and clients go offline.
# The baselines keep their own rules, and the third commit begins a second lap.
STUDY = {
    "task": "toy",
    "clients": 12,
    "buffer_size": 4,
    "concurrency": 8,
    "partition": {"type": "niid_label", "alpha": 1.0},
    "method": {
        "estimator": "from_gradient",
        "perturb": {"distribution": "gaussian16"},
        "max_bins": 2,
    },
    "delays": {"lognormal": {}, "factor": 20, "per_pass": {"batch_size": 8}},
    "network": {"seconds": 0.05, "down_mbit": 0.02, "up_mbit": 0.01},
    "availability": {"trace": "syn_50", "time_scale": 30},
    "eval": {"initial": True},
    "stop": {"rounds": 5},
}
TARGET = {"at_least": 0.6, "window": 2}
ARMS = {
    "fwdllm": {"concurrency": 4},
    "fwdllm_plus": {"concurrency": 4},
    "fluxtune": {},
    "fluxtune_r1": {"buffer_size": 2, "stop": {"runtime_s": 120}},
    "fluxtune_r2": {"stop": {"target": TARGET, "stall": None, "rounds": 5}},
    "fluxtune_r3": {
        "delays": {"lognormal": {}, "factor": 2, "computing_s": 0.28},
        "buffer_size": 2,
        "stop": {"rounds": 1},
    },
    "fluxtune_resend": {"stop": {"rounds": 1}},
    "fluxtune_simplified": {"stop": {"rounds": 2}},
}


@pytest.mark.parametrize("baseline", ARMS)
def test_a_study_keeps_its_results(parity_ladder, parity_measures, tmp_path, baseline):
    condition = {"baseline": baseline, **STUDY, **ARMS[baseline]}
    run = parity_ladder(condition, real=False, require="absences", pinned=f"study_{baseline}.pin")
    if baseline in SYSTEMS:
        seeds = [run, flame.run(flame.Condition(**condition, seed=2), runs=tmp_path)]
        parity_measures(seeds, target=0.42, window=2, pinned=f"measures_{baseline}.pin")


WORDS = ("oil", "wheat", "bank", "the", "price", "rose", "fell", "today", "Exports", "repriced")
TEXT = {"type": "text", "data": "news", "tokens": 14, "padding": "minimal"}
ON_TEXTS = STUDY | {
    "baseline": "fluxtune",
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 3,
    "network": {"seconds": 0.05, "down_mbit": 2, "up_mbit": 1},
    "commit": [{"type": "variance", "threshold": 0.3, "weighted": True}, {"type": "cap", "max": 2}],
    "eval": {"initial": True, "rows": 10, "batch_size": 4},
    "stop": {"rounds": 3},
    "kernels": "float32",  # the last digits of 16 bits depend on the processor
}
# Those of the experiment `original`.
ADAPTERS = {
    "trainable": {"type": "adapter", "width": 48, "activation": "relu", "reads": "layer_norm"},
    "pooling": "first_relu",
    "init": "normal",
}
ON_DEVICES = {
    "fwdllm": {
        "hardware": ["raspberry_pi_5", "jetson_nano", "jetson_xavier", "rtx_3090"],
        "concurrency": 4,
        "buffer_size": 4,
        "select": {"every": 2},
        "availability": {"trace": "syn_0"},
    },
    "fluxtune": {
        "hardware": ["raspberry_pi_5", "phones"],
        "method": STUDY["method"] | {"perturb": {"probes": 2}},  # counting ten takes long
    },
}


@pytest.mark.usefixtures("minilm", "news")
def test_a_head_on_minilm_keeps_its_results(parity_ladder):
    parity_ladder(ON_TEXTS | {"task": TEXT}, real=False, pinned="text_head.pin")


@pytest.mark.usefixtures("minilm", "news")
def test_adapters_in_minilm_keep_their_results(parity_ladder):
    task = TEXT | {"trainable": {"type": "adapter", "width": 4, "last_layers": 2}, "init": "normal"}
    condition = ON_TEXTS | {"task": task, "kernels": "plain"}
    parity_ladder(condition, real=False, pinned="text_adapters.pin")


@pytest.mark.usefixtures("news")
def test_the_originals_model_keeps_its_results(parity_ladder, small_distilbert):
    task = TEXT | ADAPTERS | {"model": small_distilbert, "padding": "attended"}
    parity_ladder(ON_TEXTS | {"task": task}, real=False, pinned="text_attended.pin")


@pytest.mark.usefixtures("news")
@pytest.mark.parametrize("baseline", ON_DEVICES)
def test_devices_keep_their_times_and_energy(parity_ladder, small_distilbert, baseline):
    task = TEXT | ADAPTERS | {"model": small_distilbert}
    condition = ON_TEXTS | {"baseline": baseline, "task": task, **ON_DEVICES[baseline]}
    del condition["delays"]  # counted operations decide the time
    with pytest.warns(match="are uncertain"):
        parity_ladder(condition, real=False, pinned=f"devices_{baseline}.pin")


@pytest.mark.usefixtures("news")
def test_integer_kernels_keep_their_results(parity_ladder, small_distilbert):
    """They round the fourth digit, so this row has no decision that a number could tip."""
    task = TEXT | ADAPTERS | {"model": small_distilbert}
    condition = {"baseline": "backprop", "task": task, "kernels": "int16", "stop": {"rounds": 2}}
    condition |= {"clients": 2, "buffer_size": 2, "concurrency": 2}
    parity_ladder(condition, real=False, pinned="text_int16.pin", rounding=0.01)


@pytest.fixture
def news(news_folder, monkeypatch):
    monkeypatch.setenv("FLAME_DATA", str(news_folder))
    with pytest.warns(match="texts are cut"):
        yield


@pytest.fixture(scope="module")
def news_folder(tmp_path_factory):
    """Made-up texts of unequal lengths, some of them too long, in a folder without caches."""
    pytest.importorskip("torch")
    pytest.importorskip("transformers")
    folder, random = tmp_path_factory.mktemp("data"), np.random.RandomState(1)
    rows = ["text,label"]
    for topic in WORDS[:3] * 40:
        rows.append(f"{topic} {' '.join(random.choice(WORDS, random.randint(1, 16)))},{topic}")
    (folder / "news.csv").write_text("\n".join(rows))
    prepare = "data prepare news --file news.csv --text-col text --label-col label --into ."
    subprocess.run([sys.executable, "-m", "flame.cli", *prepare.split()], cwd=folder, check=True)
    return folder


@pytest.fixture(scope="module")
def minilm():
    hub = pytest.importorskip("huggingface_hub")
    weights = "sentence-transformers/all-MiniLM-L6-v2", "model.safetensors"
    try:
        hub.try_to_load_from_cache(*weights) or hub.hf_hub_download(*weights)
    except Exception as error:  # each HTTP library has its own
        pytest.skip(f"MiniLM isn't on this machine, and can't be downloaded: {error}")


@pytest.fixture(scope="module")
def small_distilbert(tmp_path_factory):
    """The folder of a model with random weights, which NumPy draws alike on all machines."""
    torch, transformers = pytest.importorskip("torch"), pytest.importorskip("transformers")
    folder, random = tmp_path_factory.mktemp("model"), np.random.RandomState(1)
    tokens = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *map(str.lower, WORDS)]
    (folder / "vocab.txt").write_text("\n".join(tokens))
    transformers.DistilBertTokenizer.from_pretrained(folder).save_pretrained(folder)
    sizes = {"vocab_size": len(tokens), "dim": 128, "hidden_dim": 160, "n_layers": 3, "n_heads": 2}
    model = transformers.DistilBertModel(transformers.DistilBertConfig(**sizes))
    for name, weight in sorted(model.state_dict().items()):
        mean = 1.0 if name.lower().endswith("norm.weight") else 0.0
        weight.copy_(torch.tensor(random.normal(mean, 0.1, weight.shape)))
    model.save_pretrained(folder)
    return str(folder)
