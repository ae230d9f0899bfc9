"""Reads a file of steps whose times were measured elsewhere, and counts each (docs/devices.md)."""

import json
from fnmatch import fnmatch
from pathlib import Path
from pkgutil import resolve_name
from typing import Annotated, Any

import torch
from pydantic import Field, JsonValue, PositiveFloat, PositiveInt, ValidationError

from flame.config.files.yaml_files import read_file
from flame.counting.benchmark import counts_of, plain_update
from flame.counting.meta_device import MetaDeviceMode
from flame.errors import ConfigError, check_mapping
from flame.hardware.counts import Counts
from flame.hardware.price_fit import TimedStep
from flame.policies.policy import Frozen
from flame.system.long_loops import track
from flame.tasks.generators import seeded
from flame.tasks.pytorch.nested_tensors import tensors

DOCS = "see docs/reference/settings.md#hardware-files"


class PublishedStep(Frozen):
    """model, arguments: `module:function` that returns the torch module, and its keywords.
    input: the shape of a batch. tokens: whether it has token ids, and not floats.
    trains: patterns for the names of the weights that train; none for a forward pass alone.
    """

    model: str
    arguments: dict[str, JsonValue] = {}
    input: Annotated[tuple[PositiveInt, ...], Field(min_length=1)]
    tokens: bool = False
    trains: tuple[str, ...] = ("*",)
    seconds: PositiveFloat
    family: str | None = None


class PublishedSteps(Frozen):
    source: str
    steps: Annotated[tuple[PublishedStep, ...], Field(min_length=1)]


def read_published(path: Path) -> tuple[str, list[TimedStep]]:
    """Return the source of a file, and its steps with their counts. Raises ConfigError."""
    plain = dict(check_mapping(read_file(path), path.name))
    common = check_mapping(plain.pop("defaults", {}), f"{path.name}.defaults")
    if isinstance(steps := plain.get("steps"), list):
        plain["steps"] = [{**common, **check_mapping(step, f"{path.name}.steps")} for step in steps]
    try:
        published = PublishedSteps.model_validate_json(json.dumps(plain), strict=True)
    except ValidationError as error:
        fault = min(error.errors(), key=lambda each: each["type"] != "extra_forbidden")
        place = ".".join(map(str, fault["loc"]))
        raise ConfigError(f"`{place}` in `{path}`: {fault['msg']}", DOCS) from None
    timed = []
    for number, step in enumerate(track(published.steps, "counting steps", len(published.steps))):
        name = f"`steps.{number}` in `{path}`"
        family = step.family or f"{step.model} {step.arguments}"
        timed.append(TimedStep(name, family, count_step(step, name), step.seconds))
    return published.source, timed


def count_step(step: PublishedStep, name: str) -> Counts:
    hollow = MetaDeviceMode(real_bytes=0)
    try:
        with seeded(0), hollow.entered():
            module = resolve_name(step.model)(**step.arguments)
            _choose_trained(module, step.trains, name)
            x = torch.ones(step.input, dtype=torch.int64 if step.tokens else torch.float32)
            hollow.begin_passes()
            return counts_of(lambda: _step(module.train(bool(step.trains)), x))
    except ConfigError:
        raise
    except Exception as error:  # user code may raise anything
        raise ConfigError(f"{name} fails: {type(error).__name__}: {error}", DOCS) from error


def _choose_trained(module: torch.nn.Module, patterns: tuple[str, ...], name: str) -> None:
    named = dict(module.named_parameters())
    for pattern in patterns:
        if not any(fnmatch(key, pattern) for key in named):
            hint = f"the names of its weights end with {', '.join([*named][-4:])}"
            raise ConfigError(f"`{pattern}` in `trains` of {name} matches no weight", hint)
    for key, parameter in named.items():
        parameter.requires_grad_(any(fnmatch(key, pattern) for pattern in patterns))


def _step(module: torch.nn.Module, x: torch.Tensor) -> None:
    outputs: Any = module(x)
    loss = next(tensors(outputs)).mean()
    if loss.requires_grad:
        torch.autograd.backward(loss)
        plain_update(module)
