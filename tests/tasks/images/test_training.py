"""The networks and pretrained classifiers of `task: images`, against a plain loop."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from safetensors.torch import load_file

import flame
from flame import networks
from flame.data.corpora.corpus import nine_to_one
from flame.launch.results.export_command import export_model
from flame.runtime.compute.learner_setup import open_learner
from tests.tasks.images import plain
from tests.tasks.images.files import png, write_folders

LR = 0.01


def condition(task, **changes):
    fields = {
        "task": {"type": "images", "data": "set", **task},
        "method": flame.FedAvg(lr=LR, batch_size=8),
        "partition": {"type": "sizes", "min_samples": 10},
        **dict.fromkeys(("clients", "buffer_size", "concurrency"), 2),
        "stop": {"rounds": 3},
    }
    return flame.Condition(**fields | changes)


def assert_like_a_plain_loop(of, splits, padding=0):
    run = flame.run(of)
    model, inputs = plain.model_and_inputs(of.task, splits[0])
    jobs = plain.jobs_of(run, of)
    accuracies = plain.fedavg(model, jobs, LR, *splits, inputs, padding)
    moved = torch.nn.utils.parameters_to_vector(plain.averaged(model))[: len(jobs[0])] - jobs[0]
    assert plain.gap(run.model(), model) < 1e-5 < moved.abs().max() / 100
    assert run.curve()["score"].to_list()[-3:] == pytest.approx(accuracies)
    return run


@pytest.mark.parametrize(
    ("network", "parameters"),
    [
        (lambda: networks.cnn(3, 32, 32, 10), 62_006),  # that of PyTorch's tutorial on CIFAR-10
        (lambda: networks.femnist_cnn(1, 28, 28, 62), 1_206_590),  # Reddi et al.
        (lambda: networks.resnet18(3, 1000, downsamples=True), 11_689_512),  # torchvision's
        (lambda: networks.resnet18(3, 10), 11_173_962),
        (lambda: networks.resnet20(3, 10), 272_474),
    ],
)
def test_the_networks_have_the_published_numbers_of_parameters(network, parameters):
    with torch.device("meta"):
        assert sum(each.numel() for each in network().parameters()) == parameters


@pytest.mark.slow
@pytest.mark.parametrize(
    "task",
    [
        {"model": "cnn"},
        pytest.param({"model": "femnist_cnn"}, marks=pytest.mark.slow),
        pytest.param({"model": "resnet20"}, marks=pytest.mark.slow),
        pytest.param({"model": "resnet20", "norm": "group"}, marks=pytest.mark.slow),
    ],
    ids=str,
)
def test_a_network_trains_as_in_a_plain_loop(task, digits):
    splits = write_folders(Path("set"), digits)
    assert_like_a_plain_loop(condition(task | {"augment": True}), splits, padding=2)


@pytest.mark.slow
def test_each_domain_is_a_client_as_in_a_plain_loop(digits):
    x, y = digits["train"]
    domains = write_folders(Path("set"), {"ink": (x[:25], y[:25]), "pen": (x[25:], y[25:])})
    x, y = map(torch.cat, zip(*domains, strict=True))
    train, test = nine_to_one(len(y))
    of = condition({"label": "folder_2"}, partition={"type": "column", "by": "folder_1"})
    task = open_learner(of).task
    owned = [sorted(train[task.rows(client)]) for client in of.nodes]
    assert owned == [[*train[train < 25]], [*train[train >= 25]]]
    assert "in 10 classes (0, 1, 2, 3, ...)" in task.facts.summary
    assert_like_a_plain_loop(of, [(x[train], y[train]), (x[test], y[test])])


def test_the_saved_weights_fit_the_network_of_that_name(digits):
    (_, (x, y)) = write_folders(Path("set"), digits)
    task = {"model": "resnet20", "normalize": False}
    run = flame.run(condition(task, stop={"rounds": 1}, method=flame.FedAvg(steps=1)))
    model = networks.resnet20(1, 10).eval()
    model.load_state_dict(load_file(run.path / "model.safetensors"))
    loss = torch.nn.functional.cross_entropy(model(x / 255), y).item()
    assert loss == pytest.approx(run.curve()["loss"][-1], rel=1e-4)


# ---- pretrained classifiers


def publish(kind):
    """Write a tiny classifier of ten other classes, and its image processor."""
    import transformers as hf

    torch.manual_seed(0)
    sizes = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "patch_size": 8}
    config = hf.ViTConfig(image_size=24, intermediate_size=16, **sizes)
    if kind == "resnet":
        config = hf.ResNetConfig(embedding_size=4, hidden_sizes=[8], depths=[1], layer_type="basic")
    if kind in ("clip", "siglip"):
        vision = sizes | {"image_size": 24, "intermediate_size": 16}
        config = hf.AutoConfig.for_model(kind, vision_config=vision)
    config.num_labels = 10
    hf.AutoModelForImageClassification.from_config(config).save_pretrained(kind)
    processor = {
        "image_processor_type": "BitImageProcessor",
        "size": {"shortest_edge": 28},
        "crop_size": {"height": 24, "width": 24},
    }
    Path(kind, "preprocessor_config.json").write_text(json.dumps(processor))
    return hf.AutoImageProcessor.from_pretrained(kind, backend="pil")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["clip", "siglip"])
def test_the_head_of_a_contrastive_model_trains(kind, digits):
    write_folders(Path("set"), digits)
    publish(kind)
    run = flame.run(condition({"model": kind, "trainable": "head"}))
    assert {*load_file(run.path / "model.safetensors")} == {"classifier.weight", "classifier.bias"}
    assert run.frame("agg_round")["model"].n_unique() == 3


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["all", "head", plain.LORA], ids=str)
def test_a_transformer_trains_as_in_a_plain_loop_and_loads_without_flame(trainable, digits):
    splits, _ = write_folders(Path("set"), digits), publish("vit")
    of = condition({"model": "vit", "trainable": trainable})
    run = assert_like_a_plain_loop(of, splits)
    assert exported_loss(run, of, *splits[1]) == pytest.approx(run.curve()["loss"][-1], rel=1e-5)


def exported_loss(run, of, x, y):
    names = {}
    exec(export_model(run.path, Path("out").absolute()).partition("\n\n")[2], names)
    logits = names["model"](plain.model_and_inputs(of.task, (x, y))[1](x)).logits
    return torch.nn.functional.cross_entropy(logits, y).item()


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["all", "head"])
def test_only_a_batch_norm_that_trains_changes_its_statistics(trainable, digits):
    splits, _ = write_folders(Path("set"), digits), publish("resnet")
    of = condition({"model": "resnet", "trainable": trainable})
    run = flame.run(of)
    means = [each for name, each in run.model().named_buffers() if name.endswith("running_mean")]
    assert {bool(each.any()) for each in means} == {trainable == "all"}
    assert exported_loss(run, of, *splits[1]) == pytest.approx(run.curve()["loss"][-1], rel=1e-5)


@pytest.mark.slow
def test_images_of_mixed_sizes_get_the_models_own_preprocessing(digits):
    write_folders(Path("set"), digits)
    wide = np.random.default_rng(0).integers(256, size=(3, 31, 57), dtype=np.uint8)
    Path("set/train/0/0.png").write_bytes(png(wide))
    files = sorted(Path("set/train/0").iterdir())[:2]
    wanted = publish("vit")([Image.open(file) for file in files], return_tensors="pt")
    for _ in range(2):
        data = open_learner(condition({"model": "vit"})).task.data
        assert torch.equal(data.read(np.arange(2)).x, wanted["pixel_values"])


@pytest.mark.slow
@pytest.mark.parametrize("baseline", ["fluxtune", "fwdllm"])
def test_forward_gradients_tune_a_transformer(baseline, digits):
    write_folders(Path("set"), digits)
    publish("vit")
    task = flame.Images(data="set", model="vit", trainable="lora")
    sizes = {"clients": 3, "buffer_size": 2, "concurrency": 3 if baseline == "fluxtune" else 2}
    run = flame.run(flame.Condition(task=task, baseline=baseline, **sizes, stop={"rounds": 2}))
    assert run.verdict == "COMPLETED"
    assert any(each.any() for name, each in run.model().named_parameters() if "lora_B" in name)
