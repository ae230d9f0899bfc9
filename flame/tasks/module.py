"""Opens a user's task: any torch module, and any data that fit into memory.

Theta consists of the trainable parameters, concatenated; frozen ones stay as they are.
Floating-point buffers (the statistics of batch norm) are uploaded with theta and averaged; other
buffers don't change. The user's functions are tried on two samples, to find mistakes before a run
starts.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from functools import lru_cache
from hashlib import blake2b
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.func import functional_call, jvp, vmap
from torch.nn.modules.dropout import _DropoutNd

from flame.core import tensor as core
from flame.core.compute import Evaluated
from flame.core.rng import derive
from flame.errors import ConfigError
from flame.policies.partition import deal
from flame.tasks.generators import keep_generators
from flame.tasks.norms import norms_among
from flame.tasks.samples import Inputs, arguments, arrays, inputs_and_labels, take, take_rows
from flame.tasks.scores import accuracy_and_recall
from flame.tasks.task import Facts, OpenTask, Rows, Setting
from flame.vectors import Layout, Vector, mean, tensor, vector

EVAL_BATCH = 1024


class OpenModule(OpenTask):
    """A module and its data."""

    def __init__(self, task: Any, setting: Setting, *, augmented: bool = False) -> None:
        """task: a `flame.Task`; augmented: whether it changes the inputs of a step."""
        self._task, self._name = task, str(task.type)
        torch.set_num_threads(1)
        with _seeded_draws(derive(setting.seed, "init")):
            self._module = self._ask("model", nn.Module)
        with _seeded_draws(derive(0, self._name)):
            self._x, self._y, self._more = self._samples("train")
            self._test_x, self._test_y, _ = self._samples("test")
        self._test_x = take(self._test_x, slice(setting.eval_rows))
        self._test_y = self._test_y[: setting.eval_rows]
        self._trained = {
            name: each for name, each in self._module.named_parameters() if each.requires_grad
        }
        if not self._trained:
            raise self._wrong(
                "has a `model` without trainable parameters",
                "return a module with parameters that have `requires_grad`",
            )
        moving = {
            name: each for name, each in self._module.named_buffers() if each.is_floating_point()
        }
        self._moving = list(moving.values())
        self._fixed = [
            (each, each.clone()) for each in self._module.buffers() if not each.is_floating_point()
        ]
        self._module.eval()
        self.stacks = not (
            self._moving
            or augmented
            or any(isinstance(each, _DropoutNd) and each.p for each in self._module.modules())
        )
        shapes = tuple(tuple(each.shape) for each in self._trained.values())
        dtype = _widest(list(self._trained.values()))
        self._parts = self._deal(setting)
        layout = Layout(
            tuple(self._trained),
            shapes,
            str(dtype).removeprefix("torch."),
            norms_among(self._trained, self._module),
        )
        flat = torch.cat([each.detach().reshape(-1).to(dtype) for each in self._trained.values()])
        self._theta, self._copies = flat.numpy(), list[tuple[nn.Parameter, Tensor]]()
        for name, part, shape in layout.slices():
            self._share(self._trained[name], flat[part].view(shape))
        init = {"theta": tensor(self._theta)}
        buffers = None
        if self._moving:
            shapes = tuple(tuple(each.shape) for each in self._moving)
            kind = str(_widest(self._moving)).removeprefix("torch.")
            buffers = Layout(tuple(moving), shapes, kind)
            init["buffers"] = tensor(self.buffers())  # type: ignore[arg-type]
        samples = {client: len(part) for client, part in self._parts.items()}
        self.facts = Facts(
            layout, init, samples, self._digest(), self._frozen(), buffers, score=self._try()
        )

    # ---- for methods

    def rows(self, client: str) -> Rows:
        return self._parts[client]

    def objective(self, rows: Rows, *, training: bool = False) -> "Batch":
        return Batch(self, take(self._x, rows), take_rows(self._y, rows), training)

    def stack(self, rows: Rows, *, training: bool = False) -> "Batches":
        return Batches(self, take(self._x, rows), take_rows(self._y, rows), training)

    def evaluate(self, weights: Mapping[str, core.Tensor]) -> Evaluated:
        if "buffers" in weights:
            self.set_buffers(vector(weights["buffers"]))
        self.load(vector(weights["theta"]), training=False)
        with torch.no_grad():
            count = len(self._test_y)
            outputs = torch.cat(
                [
                    self._module_of(take(self._test_x, slice(at, at + EVAL_BATCH)))
                    for at in range(0, count, EVAL_BATCH)
                ]
            )
            losses = self._task.loss(outputs, self._test_y)
            metrics = dict(self._task.metrics(outputs, self._test_y))
        score = metrics.pop(next(iter(metrics)))
        return Evaluated(
            mean(losses.numpy()), float("nan") if score is None else float(score), count, metrics
        )

    def module(self, weights: Mapping[str, core.Tensor]) -> nn.Module:
        if "buffers" in weights:
            self.set_buffers(vector(weights["buffers"]))
        self.load(vector(weights["theta"]), training=False)
        module: nn.Module = deepcopy(self._module)
        return module

    def set_buffers(self, values: Vector) -> None:
        """Set the floating-point buffers, and reset the others to their initial values."""
        place = 0
        for each in self._moving:
            each.copy_(torch.tensor(values[place : place + each.numel()]).view(each.shape))
            place += each.numel()
        for each, start in self._fixed:
            each.copy_(start)

    def buffers(self) -> Vector | None:
        """Return all floating-point buffers, concatenated."""
        return (
            torch.cat([each.reshape(-1).to(_widest(self._moving)) for each in self._moving])
            .numpy()
            .copy()
            if self._moving
            else None
        )

    # ---- for batches

    def load(self, theta: Vector, *, training: bool) -> list[nn.Parameter]:
        """Load theta into the module, and set its mode. Returns the trained parameters."""
        self._theta[:] = theta
        for each, values in self._copies:
            each.data.copy_(values)
        if self._module.training != training:
            self._module.train(training)
        return list(self._trained.values())

    def _share(self, parameter: nn.Parameter, values: Tensor) -> None:
        """Make a parameter a view of its part of theta. One with another dtype needs a copy each
        time.
        """
        if parameter.dtype == values.dtype:
            parameter.data = values
        else:
            self._copies.append((parameter, values))

    def losses(self, x: Inputs, y: Tensor, theta: Tensor | None = None) -> Tensor:
        """Return the losses (b,), with the loaded parameters or as a function of theta."""
        if theta is None:
            seen = self._task.augment(x) if self._module.training else x
            return self._task.loss(self._module_of(seen), y)  # type: ignore[no-any-return]
        parts = theta.split_with_sizes([each.numel() for each in self._trained.values()])
        named = zip(self._trained.items(), parts, strict=True)
        values = {name: part.view(own.shape) for (name, own), part in named}
        return self._task.loss(functional_call(self._module, values, *arguments(x)), y)  # type: ignore[no-any-return]

    @torch.no_grad()
    def slopes(self, x: Inputs, y: Tensor, theta: Tensor, probes: Tensor) -> tuple[Tensor, Tensor]:
        """Return losses (b,) and slopes (P, b), in one pass with the tangents of all probes."""

        def along(v: Tensor) -> tuple[Any, ...]:
            return jvp(lambda values: self.losses(x, y, values), (theta,), (v,))

        losses, slopes = vmap(along)(probes.to(theta.dtype))
        return losses[0], slopes

    def predict(self, x: Inputs) -> Tensor:
        """Return the most likely classes (b,), with the loaded parameters."""
        return self._module_of(x).argmax(1)

    def _module_of(self, x: Inputs) -> Tensor:
        args, named = arguments(x)
        return self._module(*args, **named)  # type: ignore[no-any-return]

    # ---- checks of the user's code

    def _wrong(self, what: str, remedy: str) -> ConfigError:
        return ConfigError(f"`task: {self._name}` {what}", remedy)

    def _ask(self, part: str, kind: type | None = None) -> Any:
        try:
            found = getattr(self._task, part)()
        except ConfigError:
            raise
        except NotImplementedError:
            about = str(getattr(self._task, part).__doc__).partition("\n")[0]
            raise self._wrong(f"has no `{part}`", f"add `def {part}(self)`: {about}") from None
        except Exception as error:  # user code may raise anything
            raise self._wrong(
                f"fails in `{part}`: {type(error).__name__}: {error}", "fix it there"
            ) from error
        if kind is not None and not isinstance(found, kind):
            raise self._wrong(
                f"returns `{type(found).__name__}` from `{part}`",
                f"return a `torch.nn.{kind.__name__}`",
            )
        return found

    def _samples(self, part: str) -> tuple[Inputs, Tensor, dict[str, NDArray[Any]]]:
        """Return inputs, labels, and further columns."""
        data, more = self._ask(part), {}
        if isinstance(data, tuple) and len(data) == 3 and isinstance(data[2], Mapping):
            *data, columns = data
            more = {name: np.asarray(values) for name, values in columns.items()}
        try:
            x, y = inputs_and_labels(data)
        except (TypeError, ValueError, KeyError, RuntimeError) as error:
            raise self._wrong(
                f"returns data from `{part}` that can't be read: {error}",
                "return (x, y), or a dataset of such pairs",
            ) from None
        rows = len(next(iter(x.values()))) if isinstance(x, dict) else len(x)
        if rows != len(y) or not rows:
            raise self._wrong(
                f"returns {rows} inputs and {len(y)} labels from `{part}`",
                "return a label for each sample",
            )
        odd = next((name for name, values in more.items() if values.shape != (rows,)), None)
        if odd is not None:
            raise self._wrong(
                f"returns a column `{odd}` of shape {more[odd].shape} for {rows} samples from"
                f" `{part}`",
                "return one value per sample",
            )
        return x, y, more

    def _deal(self, setting: Setting) -> dict[str, Rows]:
        """Return the samples of each trainer."""
        count, own = len(setting.clients), self._task.clients(len(setting.clients))
        if own is None:
            labels = (
                self._y.numpy()
                if not self._y.is_floating_point()
                else np.zeros(len(self._y), np.int64)
            )
            try:
                seed = derive(setting.seed, "deal")
                parts = deal(setting.partition, labels, count, seed, self._more)
            except ValueError as error:
                raise self._wrong(
                    f"can't be split: {error}", "lower `trainers`, or use another `partition`"
                ) from None
        else:
            parts = [np.asarray(part, np.int64) for part in own]
            every = np.concatenate(parts) if parts else np.zeros(0, np.int64)
            if len(parts) != count or not all(len(part) for part in parts):
                raise self._wrong(
                    f"gives samples to only {sum(len(part) > 0 for part in parts)} of {count}"
                    " trainers",
                    "return at least one for each",
                )
            if every.min() < 0 or every.max() >= len(self._y):
                raise self._wrong(
                    f"gives its trainers rows up to {every.max()}, but there are only"
                    f" {len(self._y)}",
                    "count rows from 0",
                )
        return dict(zip(setting.clients, parts, strict=True))

    def _try(self) -> str:
        """Run model, loss and metrics on the samples with the smallest and the largest label.
        Returns the name of the score.
        """
        with torch.no_grad():
            for part, x, y in (("train", self._x, self._y), ("test", self._test_x, self._test_y)):
                tried = (
                    torch.stack([y.argmin(), y.argmax()])
                    if y.dim() == 1
                    else torch.arange(len(y))[:2]
                ).numpy()
                score = self._try_on(part, take(x, tried), y[tried])
        return score

    def _try_on(self, part: str, x: Inputs, y: Tensor) -> str:
        try:
            outputs = self._module_of(x)
        except Exception as error:
            raise self._wrong(
                f"has a `model` that fails on `{part}`: {type(error).__name__}: {error}",
                "match the shapes of model and data",
            ) from error
        losses, metrics = (self._call(name, part, outputs, y) for name in ("loss", "metrics"))
        if not isinstance(losses, Tensor) or losses.shape != y.shape[:1]:
            shape = list(losses.shape) if isinstance(losses, Tensor) else type(losses).__name__
            raise self._wrong(
                f"has a `loss` that returns {shape} for {len(y)} samples",
                'return one loss per sample, with `reduction="none"`',
            )
        if not losses.isfinite().all():
            raise self._wrong(
                f"has a `loss` of {losses.tolist()} on `{part}`",
                "make sure that inputs and initial weights are finite",
            )
        if not isinstance(metrics, Mapping) or not metrics:
            raise self._wrong(
                "has `metrics` that don't return a mapping from names to numbers",
                "return a mapping with the score first",
            )
        return str(next(iter(metrics)))

    def _call(self, name: str, part: str, outputs: Tensor, y: Tensor) -> Any:
        try:
            return getattr(self._task, name)(outputs, y)
        except Exception as error:
            what = (
                f"fails in `{name}` for {list(outputs.shape)} outputs and labels {y.tolist()} of"
                f" `{part}`"
            )
            raise self._wrong(
                f"{what}: {type(error).__name__}: {error}",
                "match labels and outputs; classes start at 0",
            ) from error

    # ---- digests

    def _digest(self) -> str:
        blocks = [*arrays(self._x), self._y, *arrays(self._test_x), self._test_y]
        return _digest([*(block.numpy() for block in blocks), *self._parts.values()])

    def _frozen(self) -> str:
        held = [
            each.detach().numpy()
            for name, each in self._module.named_parameters()
            if name not in self._trained
        ]
        return _digest(
            [
                *held,
                *(start.numpy() for _, start in self._fixed),
                np.frombuffer(repr(self._module).encode(), np.uint8),
            ]
        )


class Batch:
    """The objective of some samples."""

    def __init__(self, task: OpenModule, x: Inputs, y: Tensor, training: bool) -> None:
        self._task, self._x, self._y, self._training = task, x, y, training

    def losses(self, theta: Vector) -> Vector:
        self._task.load(theta, training=self._training)
        with torch.no_grad():
            return self._task.losses(self._x, self._y).numpy()

    def hits(self, theta: Vector) -> NDArray[np.bool_]:
        if self._y.is_floating_point():
            raise NotImplementedError("a regression has no classes")
        self._task.load(theta, training=False)
        with torch.no_grad():
            return self._task.predict(self._x).eq(self._y).numpy()

    def gradient(self, theta: Vector, *, recompute: bool = False) -> tuple[Vector, Vector]:
        parameters = self._task.load(theta, training=self._training)
        losses = self._task.losses(self._x, self._y)
        shares = _shares(losses.shape, losses.dtype)
        gradients = torch.autograd.grad(losses, parameters, shares, materialize_grads=True)
        return losses.detach().numpy(), torch.cat([each.flatten() for each in gradients]).numpy()

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        self._task.load(theta, training=False)
        at, along = torch.tensor(theta), torch.from_numpy(probes)
        losses, slopes = self._task.slopes(self._x, self._y, at, along)
        return losses.numpy(), slopes.numpy()


class Batches:
    """The objectives of several trainers, computed in one call."""

    def __init__(self, task: OpenModule, x: Inputs, y: Tensor, training: bool) -> None:
        self._task, self._x, self._y, self._training = task, x, y, training

    def gradient(self, theta: Vector) -> tuple[Vector, Vector]:
        self._task.load(theta[0], training=self._training)
        at = torch.from_numpy(theta).requires_grad_()
        losses = vmap(self._task.losses)(self._x, self._y, at)
        (gradients,) = torch.autograd.grad(losses, at, _shares(losses.shape, losses.dtype))
        return losses.detach().numpy(), gradients.numpy()

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        self._task.load(theta[0], training=False)
        at, along = torch.from_numpy(theta), torch.from_numpy(probes)
        losses, slopes = vmap(self._task.slopes)(self._x, self._y, at, along)
        return losses.numpy(), slopes.numpy()


@lru_cache(64)
def _shares(shape: torch.Size, dtype: torch.dtype) -> Tensor:
    """Return the weight of each loss in the mean, which avoids a node for the mean in the graph."""
    return torch.full(shape, 1 / shape[-1], dtype=dtype)


# ---- defaults of a task


def default_loss(outputs: Tensor, y: Tensor) -> Tensor:
    """Return the loss (b,): cross-entropy for integer labels, else the squared error."""
    if not y.is_floating_point():
        return nn.functional.cross_entropy(outputs, y, reduction="none")
    gaps = (outputs.reshape(len(y), -1) - y.reshape(len(y), -1)) ** 2
    return gaps.mean(1)


def default_metrics(outputs: Tensor, y: Tensor) -> dict[str, float | None]:
    """Return the metrics of a classifier or a regression, the score first."""
    if not y.is_floating_point():
        return accuracy_and_recall(outputs.argmax(1).numpy(), y.numpy(), outputs.shape[1])
    truth = y.reshape(len(y), -1).double()
    gaps = outputs.reshape(len(y), -1).double() - truth
    spread = float(((truth - truth.mean(0)) ** 2).sum())
    r2 = 1 - float((gaps**2).sum()) / spread if spread else None
    return {"r2": r2, "rmse": float((gaps**2).mean().sqrt()), "mae": float(gaps.abs().mean())}


def _widest(values: Sequence[Tensor]) -> torch.dtype:
    found = values[0].dtype
    for each in values[1:]:
        found = torch.promote_types(found, each.dtype)
    return found


def _digest(blocks: Sequence[NDArray[Any]]) -> str:
    hasher = blake2b(digest_size=16)
    for block in blocks:
        hasher.update(f"{block.dtype}{block.shape}".encode())
        hasher.update(np.ascontiguousarray(block).data)
    return hasher.hexdigest()


@contextmanager
def _seeded_draws(seed: int) -> Iterator[None]:
    """Seed the global generators, so that random data and weights are the same in every process."""
    with keep_generators():
        torch.manual_seed(seed % 2**63)
        np.random.seed(seed % 2**32)
        yield
