"""FedAvg on images as a plain loop.

It takes from flame the first weights, the rows of each client, and the order and seed of each job.
It rounds as flame does, since a ResNet turns a difference in the last bit into one of 1e-2: a step
rounds `lr * gradient` first, which `torch.optim.SGD` doesn't, and changes are averaged in float64.
"""

from functools import partial
from itertools import islice

import numpy as np
import torch
from PIL import Image
from torch import nn

from flame import networks
from flame.data import crop_and_flip
from flame.methods.method import Key
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import vector

LORA = {"type": "lora", "r": 16, "target_modules": ["q_proj", "v_proj"]}


def of_each_class(x, y, count):
    """Return so many images, taken from the classes in turn."""
    place_in_class = np.argsort(np.argsort(y, kind="stable")) - np.searchsorted(np.sort(y), y)
    rows = np.argsort(place_in_class, kind="stable")[:count]
    return x[rows], y[rows]


def model_and_inputs(task, train):
    """Return the model of a task with ten classes, and what prepares a batch of bytes for it."""
    shape = train[0].shape[1:]
    if task.model in ("cnn", "femnist_cnn"):
        return getattr(networks, task.model)(*shape, 10), standardizer(train[0])
    if task.model in ("resnet18", "resnet20"):
        norm = nn.BatchNorm2d if task.norm == "batch" else partial(nn.GroupNorm, 2)
        return getattr(networks, task.model)(shape[0], 10, norm), standardizer(train[0])

    from peft import LoraConfig, get_peft_model
    from transformers import AutoImageProcessor, AutoModelForImageClassification

    model = AutoModelForImageClassification.from_pretrained(
        task.model, num_labels=10, ignore_mismatched_sizes=True
    )
    processor = AutoImageProcessor.from_pretrained(task.model, backend="pil")
    if task.trainable == "head":
        model.base_model.requires_grad_(False)
    elif task.trainable != "all":
        lora = {"r": 16, "lora_alpha": 16, "target_modules": LORA["target_modules"]}
        model = get_peft_model(model, LoraConfig(**lora, modules_to_save=["classifier"]))

    def inputs(x):
        pictures = [Image.fromarray(each.numpy()) for each in x.expand(-1, 3, -1, -1).movedim(1, 3)]
        return processor(pictures, return_tensors="pt")["pixel_values"]

    return model, inputs


def standardizer(train):
    """Return what makes the inputs of a network of bytes."""
    values = train.double() / 255
    mean, std = (
        each.round(decimals=4).float()
        for each in (values.mean((0, 2, 3), True), values.std((0, 2, 3), False, True))
    )

    def standardize(x):
        x = torch.empty_like(x, memory_format=torch.channels_last).copy_(x)
        return (x.float() / 255 - mean) / std

    return standardize


def jobs_of(run, condition):
    """Return the first weights, and for each round the seed, size and batches of each job."""
    learner, method = open_learner(condition), condition.method
    draws = dict(run.frame("dispatch").select("id", "draw").rows())
    rounds = {}
    accepted = run.frame("accepted").select("id", "trainer", "version", "own_bin")
    for number, client, version, own_bin in accepted.rows():
        seed = method.seed(Key(condition.seed, client, version, own_bin, draws[number], number))
        rows = learner.task.rows(client)
        batches = [*islice(method.batch_rows(rows, seed), method.count_steps(len(rows), 1))]
        rounds.setdefault(version, []).append((seed, len(rows), batches))
    return torch.tensor(vector(learner.facts.init["theta"])), [*rounds.values()]


def averaged(model):
    """Return the trainable parameters, and the statistics of batch norm."""
    statistics = [each for name, each in model.named_buffers() if "running_" in name]
    return [each for each in model.parameters() if each.requires_grad] + statistics


def fedavg(model, jobs, lr, train, test, inputs, padding=0):
    """Train the model. Returns its accuracy after each round.

    train, test: images and labels. inputs: prepares a batch of images. padding: of random crops.
    """
    first, rounds = jobs
    parameters = [each for each in model.parameters() if each.requires_grad]
    nn.utils.vector_to_parameters(first.clone(), parameters)
    tensors, accuracies = [each.data for each in averaged(model)], []
    for cohort in rounds:
        sent = [each.clone() for each in tensors]
        change = [torch.zeros_like(each, dtype=torch.float64) for each in tensors]
        for seed, size, batches in cohort:
            torch._foreach_copy_(tensors, sent)
            torch.manual_seed(seed % 2**63)
            model.train()
            for rows in batches:
                x = crop_and_flip(train[0][rows], padding) if padding else train[0][rows]
                loss = nn.functional.cross_entropy(_logits(model, inputs(x)), train[1][rows])
                gradients = torch.autograd.grad(loss, parameters)
                for weight, gradient in zip(tensors, gradients, strict=False):
                    weight.sub_(gradient.mul_(lr))
            for total, now, before in zip(change, tensors, sent, strict=True):
                total.add_(now - before, alpha=size)
        for now, before, total in zip(tensors, sent, change, strict=True):
            now.copy_(before + (total / sum(size for _, size, _ in cohort)).float())
        model.eval()
        with torch.no_grad():
            logits = torch.cat([_logits(model, inputs(x)) for x in test[0].split(100)])
        accuracies.append(np.mean((logits.argmax(1) == test[1]).numpy()))
    return accuracies


def gap(one, other):
    """Return the largest difference between the weights and statistics of two models."""
    pairs = zip(averaged(one), averaged(other), strict=True)
    return max((mine - theirs).abs().max().item() for mine, theirs in pairs)


def _logits(model, x):
    outputs = model(x)
    return getattr(outputs, "logits", outputs)
