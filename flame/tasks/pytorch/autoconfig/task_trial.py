"""Tries a `flame.Task` on a few samples, and sets up its `Model`.

The trial finds mistakes before a run starts. It settles what the task doesn't declare
(`inference`), whether the module takes pictures with the channels last, and what training changes
beside the parameters (`module_changes`). It leaves the module as it was.

A run never gives so few samples. So a task that fails on them is tried on batches of the run's
size, and refused only if it fails there too.
"""

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from math import isclose, isnan, nan
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.modules.dropout import _DropoutNd

from flame.errors import ConfigError
from flame.system.annotations import signature
from flame.system.warning import Doubt, Refusal
from flame.tasks.device import Device
from flame.tasks.generators import seeded
from flame.tasks.pytorch.adapter_checks import dropped_parts
from flame.tasks.pytorch.algorithm_autocast import mark_layers
from flame.tasks.pytorch.autoconfig.byte_scale import (
    doubt_on_scored_bytes,
    doubt_on_trained_scale,
    doubts_on_division,
)
from flame.tasks.pytorch.autoconfig.call_signature import ModelCaller
from flame.tasks.pytorch.autoconfig.declarations import declarations_of
from flame.tasks.pytorch.autoconfig.inferred_defaults import PROBED, InferredDefaults
from flame.tasks.pytorch.autoconfig.loss_checks import broadcast, untrained_weights
from flame.tasks.pytorch.autoconfig.loss_probe import same_draws
from flame.tasks.pytorch.autoconfig.training_side_effects import (
    ModuleChanges,
    ModuleWatch,
    Unrestorable,
    listed,
)
from flame.tasks.pytorch.data.data_frames import Conversion
from flame.tasks.pytorch.data.datasets import SURVEYED, TEST, TRAIN, UserData
from flame.tasks.pytorch.data.graph_masks import unused_mask
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.batch_loop import evaluate, fast_batch_size
from flame.tasks.pytorch.model import Model, are_bytes
from flame.tasks.pytorch.nested_tensors import digest, inner_tensors, tensors
from flame.tasks.pytorch.task import SPAN
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.task import TRIED, Rows, Setting, cut_rows

HALVES = {"bfloat16": torch.bfloat16, "float16": torch.float16}


def frozen_digest(module: nn.Module, text: str) -> str:
    """Return a digest of a module's frozen weights and counters, and of a text about it."""
    frozen = (each for each in module.parameters() if not each.requires_grad)
    held = [part for each in frozen for part in inner_tensors(each)]
    counters = [each for each in module.buffers() if not each.is_floating_point()]
    return digest([*held, *counters, torch.tensor([*text.encode()], dtype=torch.uint8)])


class Trial:
    """Sets up the `Model` of a task. size: the fewest samples that it is known to take."""

    def __init__(
        self, task: UserTask, setting: Setting, device: Device, conversion: Conversion | None = None
    ) -> None:
        module = task.call("model")
        if not isinstance(module, nn.Module):
            raise task.wrong(
                f"returns `{type(module).__name__}` from `model`", "return a `torch.nn.Module`"
            )
        if not any(each.requires_grad for each in module.parameters()):
            raise task.wrong(
                "has a `model` without trainable parameters",
                "return a module with parameters that have `requires_grad`",
            )
        if any(each.requires_grad and each.is_complex() for each in module.parameters()):
            raise task.wrong(
                "has complex parameters, which can't be sent",
                "keep them as real ones, and call `torch.view_as_complex` in `forward`",
            )
        module.eval()
        self._task, self._setting = task, setting
        own = {name: task.own(name) for name in ("loss", "metrics", "meters", "augment")}
        if own["metrics"] and own["meters"]:
            raise task.wrong("has both `metrics` and `meters`", "keep one of them")
        autocast = HALVES.get(str(task.task.autocast))
        if autocast:
            mark_layers(module)
        self._scale_bytes = declarations_of(task).scale_bytes
        divisor = 1 if self._scale_bytes is False else 255
        self.model = Model(module, Device(), autocast=autocast, byte_divisor=divisor, **own)
        self._caller = ModelCaller(task, self.model, getattr(setting.partition, "by", None))
        self.data = UserData(task, setting, self._caller.inputs, conversion, divisor)
        with seeded(task.seed):
            self._rows = {
                self.data.source(each).name: self._telling_rows(each)
                for each in self.data.at_hand()
            }
            self._tried = {name: self._read(name, rows) for name, rows in self._rows.items()}
        with seeded(task.seed):
            labels = {
                name: [y for _, y in self.data.survey(each)]
                for name, each in zip(self._rows, self.data.at_hand(), strict=True)
            }
        self._has_labels = next(iter(labels.values()))[0] is not None
        self._inference = InferredDefaults(task, self._caller, self.data, labels)
        if self._scale_bytes is False:
            self.model.byte_divisor = None
            try:
                self._caller.find_call(*next(iter(self._tried.items())), self._has_labels)
            except ConfigError:  # a layer with weights takes no bytes
                self.model.byte_divisor = 1
        if any(map(nn.parameter.is_lazy, [*module.parameters(), *module.buffers()])):
            # Here they get the same values for every device.
            self._caller.find_call(*next(iter(self._tried.items())), self._has_labels)
        self.model = replace(self.model, module=device.hold(module), device=device, labels_as=None)
        self._caller.model = self.model
        self.changes, self.size = ModuleChanges(), TRIED
        self._found: list[str | Doubt | None] = []
        self._doubt_on_step: str | Doubt | None = None
        self.has_bytes = False
        """Whether pictures of bytes get as far as the model."""

    def run(self) -> str:
        """Return the name of the score. Raises ConfigError."""
        declared = self._shared_names(), self._task.task.reset_attributes
        watch = ModuleWatch(self.model.module, self._setting, *declared)
        try:
            score = self._run_on_fitting_batches(watch)
        except ConfigError as error:
            if cause := self._likely_cause():
                raise ConfigError(error.what, error.hint + cause) from error.__cause__
            raise
        self._find_mistakes_of_loss()
        self._find_bytes()
        self._find_changes(watch)
        self.restart = watch.restart(self.changes)
        return score

    def first_samples(self) -> Samples:
        return next(iter(self._tried.values()))

    def _likely_cause(self) -> str:
        """Return a sentence to add to a remedy."""
        if self._ignores_step():
            return ". flame calls the model's `forward`, and never its `training_step`"
        return "" if self._is_settled else self.data.source(self.data.at_hand()[0]).hint_on_labels()

    def _run_on_fitting_batches(self, watch: ModuleWatch) -> str:
        unsettled = replace(self.model)
        try:
            return self._run(are_whole=False)
        except ConfigError as error:
            on_few = error
        try:
            watch.restore()
            vars(self.model).update(vars(unsettled))
            with seeded(self._task.seed):
                self._rows = {name: self._whole_batch(name) for name in self._rows}
                self._tried = {name: self._read(name, rows) for name, rows in self._rows.items()}
            self.size = self.first_samples().size
            score = self._run(are_whole=True)
        except ConfigError as error:
            if error.hint != on_few.hint and "device-side" not in on_few.what:
                raise
        except RuntimeError:  # a GPU does nothing more after a failed assertion
            pass
        else:
            self._try_test_batch()
            return score
        raise on_few  # the same cause is easier to see on a few samples

    def _try_test_batch(self) -> None:
        """Without `eval.batch_size`, the run evaluates more samples at a time than it trains on."""
        name, samples = [*self._tried.items()][-1]
        number = int(self._rows[name][0]) // SPAN
        if number % 2 != TEST or self._setting.eval_batch or self.data.source(number).is_ragged:
            return
        rows = self.data.test()[0][: fast_batch_size(self.model, samples)]
        try:
            with torch.no_grad():
                self._caller.finite_losses(name, self._read(name, rows))
        except ConfigError as error:
            remedy = f"set `eval.batch_size: {samples.size}`, with which it works"
            raise ConfigError(error.what, remedy) from error.__cause__

    def _run(self, *, are_whole: bool) -> str:
        first, self._is_settled = self.first_samples(), False
        self.model.tested = next(
            (each.x for at, each in self._tried.items() if "train" not in at), None
        )
        self._inference.run(self._rows, self._tried, are_whole=are_whole)
        self._is_settled = True
        score = self._try_all()
        has_pictures = any(each.dim() == 4 for each in tensors(first.x))
        if has_pictures and not any(map(_needs_channels_first, self.model.module.modules())):
            self.model.channels_last = True
            try:
                self._try_all()
            except ConfigError:  # such as `.view()` on the output of a convolution
                self.model.channels_last = False
        return score

    def notes(self) -> Iterator[str | Doubt]:
        """Yield what may make the results misleading."""
        yield from filter(None, self._found)
        returns_loss = bool(self.model.labels_as)  # a task's `loss` may then read it
        yield from dropped_parts(self.model.module, self._setting, returns_loss=returns_loss)
        if unused := self._caller.unused_columns:
            yield f"the model has no argument for the columns {', '.join(sorted(unused))}"
        if self._doubt_on_step:
            yield self._doubt_on_step
        elif hasattr(self.model.module, "configure_optimizers") and not self._task.own("loss"):
            yield "flame ignores the model's `configure_optimizers`; set `method.optimizer`"
        yield from filter(None, map(self._unused_mask, self._tried))
        yield from (*self._inference.warnings(), *self.changes.warnings)

    def _unused_mask(self, name: str) -> str | Doubt | None:
        samples, (number, rows) = self._tried[name], np.divmod(self._rows[name], SPAN)

        def measure(y: Tensor) -> Any:
            relabelled = samples._replace(y=y)
            with seeded(0), torch.no_grad():
                if "train" not in name:
                    return evaluate(self.model, lambda: [relabelled])[1].score
                outputs = self._caller.outputs(name, relabelled)
                return self._caller.losses(name, relabelled, outputs).tolist()

        self.model.set_mode(False)
        with self._task.blame(f"`{name}`"):
            given = self.data.source(int(number[0]))[rows]  # the model may not take the masks
            return unused_mask(given._replace(y=samples.y), name, measure)

    def stacks(self) -> bool:
        """Whether a gradient depends on nothing but theta and the rows."""
        model, (name, rows) = self.model, next(iter(self._rows.items()))
        source = self.data.source(int(rows[0]) // SPAN)
        has_state = model.shared_buffers or self.changes.restarts or not self.changes.is_repeatable
        if has_state or model.augment or model.autocast:
            return False
        if self.data.per_client or source.collate or source.workers:
            return False
        if any(isinstance(each, _DropoutNd) and each.p for each in model.module.modules()):
            return False
        return len({digest(tensors(self._read(name, rows).x)) for _ in range(4)}) == 1

    def frozen(self) -> str:
        """Return a digest of the module, without what trains."""
        model, text = self.model, repr(self.model.module)
        if self.data.per_client:  # each host has tried other samples
            text += repr((model.criterion, model.labels_as, model.channels_last))
            text += repr(model.prediction) if self._inference.trains_another_output else ""
        return frozen_digest(model.module, text)

    # ---- samples

    def _telling_rows(self, number: int) -> Rows:
        """Return the rows with the smallest and the largest label, and one with NaN."""
        source = self.data.source(number)
        rows = np.resize(source.spread(TRIED), TRIED).tolist()
        if source.arrays is not None and isinstance(y := source.arrays[1], Tensor):
            y = y.byte() if y.dtype == torch.bool else y
            rows = [int(place) // y[0].numel() for place in (y.argmin(), y.argmax())]
        return np.array([*rows, *source.gaps[:1]], np.int64) + number * SPAN

    def _whole_batch(self, name: str) -> Rows:
        """Return as many rows as the run reads at a time, with the telling ones among them."""
        telling, setting = self._rows[name], self._setting
        source = self.data.source(number := int(telling[0]) // SPAN)
        size = setting.train_batch or PROBED
        if number % 2 == TEST:
            size = setting.eval_batch or size
        elif number == TRAIN:  # a full batch has the samples of one client
            size = min(size, max(self.data.samples.values()))
        if source.is_ragged:
            return telling[-1:]
        drawn = number * SPAN + np.random.default_rng(0).permutation(source.distinct(size))
        return np.array([*dict.fromkeys([*telling[::-1], *drawn])][:size])

    def _batches(self, name: str) -> Iterator[Samples]:
        """Yield the tried samples of a dataset, and then others."""
        yield self._tried[name]
        source = self.data.source(number := int(self._rows[name][0]) // SPAN)
        rows, size = number * SPAN + source.distinct(SURVEYED), 1 if source.is_ragged else self.size
        for batch in cut_rows(rows, size):
            yield self._read(name, np.resize(batch, size))

    def _read(self, name: str, rows: Rows) -> Samples:
        with self._task.blame(f"`{name}`"):
            return self.data.read(rows)

    # ---- evaluation and training

    def _try_all(self) -> str:
        self._inference.try_losses()
        score = self._try_metrics(*[*self._tried.items()][-1])
        name, samples = next(iter(self._tried.items()))
        with self._training():
            losses = self._caller.finite_losses(name, self._augmented(samples))
            # A loss without a gradient is left to the method, which may need none.
            if losses.requires_grad and not self._setting.is_forward_only:
                with self._task.blame("the backward pass", "try the model in a plain torch loop"):
                    self.model.backward(losses)
        return score

    def _try_metrics(self, name: str, samples: Samples) -> str:
        where = f"`{'meters' if self.model.meters else 'metrics'}` on `{name}`"
        with self._task.blame(where), warnings.catch_warnings():
            warnings.simplefilter("ignore")  # about classes that these few samples lack
            with suppress(Exception):  # a run gives them all samples
                return evaluate(self.model, lambda: [samples])[0]
            number = int(self._rows[name][0]) // SPAN
            if number % 2 != TEST:  # only a process that evaluates can tell
                return "score"
            size = self._setting.eval_batch or (32 if self.size == TRIED else samples.size)
            size = 1 if self.data.source(number).is_read_singly else size
            batches = [batch for rows in self.data.test() for batch in cut_rows(rows, size)]
            return evaluate(self.model, lambda: map(self.data.read, batches))[0]

    def _find_mistakes_of_loss(self) -> None:
        name, samples = next(iter(self._tried.items()))
        own = {key: function for key in ("loss", "metrics") if (function := self._task.own(key))}
        if not own:
            return
        with same_draws(self.model.device), self._task.blame("`loss`"):
            outputs = self._caller.outputs(name, samples)
            if isinstance(y := samples.y, Tensor) and y.dim() and y.numel() == samples.size:
                self._found += (broadcast(key, each, outputs, y) for key, each in own.items())
            if "loss" in own:
                placed = self.model.place(y)
                self._found.append(untrained_weights(self.model, self._task.task, outputs, placed))

    def _find_bytes(self) -> None:
        for name, samples in self._tried.items():
            if "train" in name and self.model.augment and not self._setting.scores_training_rows:
                continue  # the model gets these rows only from `augment`
            self.has_bytes |= any(map(are_bytes, tensors(samples.x)))
            if self._scale_bytes is None:
                with seeded(0):
                    self._found += doubts_on_division(
                        self.model, name, partial(self._batches, name)
                    )

    def doubts_on_scored_rows(self, validation: Sequence[Rows]) -> Iterator[Refusal]:
        """Compare the test set with the rows that are scored beside it, and those of training."""
        setting, tested = self._setting, tensors(self.model.tested)
        if self._scale_bytes is not None or all(each.dim() != 4 for each in tested):
            return
        own = [*validation]
        if setting.hosted is None:
            own.append(self.data.held_out(setting.clients[0]))
        scored = [self.data.read(np.resize(rows[:1], self.size)) for rows in filter(len, own)]
        tests, first = partial(self._batches, [*self._tried][-1]), self.first_samples()
        for samples in scored + [first] * setting.scores_training_rows:
            yield from doubt_on_scored_bytes(samples.x, tests())
        yield from doubt_on_trained_scale(self.model, first, self._trained, tests())

    def _augmented(self, samples: Samples) -> Samples:
        with self._task.blame("`augment`"):
            x, y = self.model.augmented(samples.x, samples.y)
        self.model.check_scale(x)
        self._trained = x
        self.has_bytes |= any(map(are_bytes, tensors(x)))
        is_new = isinstance(y, Tensor) and y is not samples.y and y.dim()
        return samples._replace(x=x, y=y, size=len(y) if is_new else samples.size)

    @contextmanager
    def _training(self) -> Iterator[None]:
        self.model.set_mode(True)
        try:
            yield
        finally:
            self.model.module.zero_grad()
            self.model.set_mode(False)

    # ---- state

    @property
    def frozen_names(self) -> list[str]:
        """The parameters that the optimizer leaves alone."""
        named = self.model.module.named_parameters()
        return [name for name, value in named if not value.requires_grad]

    def _shared_names(self) -> list[str]:
        """Return the tensors that `shared_buffers` names, itself or by their module."""
        module = self.model.module
        known, found = [*dict(module.named_buffers()), *self.frozen_names], list[str]()
        for wanted in self._task.task.shared_buffers:
            names = [name for name in known if f"{name}.".startswith(f"{wanted}.")]
            if not names:
                raise self._task.wrong(
                    f"has `{wanted}` in `shared_buffers`",
                    f"choose from: {listed(known, 20) or 'none'}",
                )
            found += names
        return found

    def _find_changes(self, watch: ModuleWatch) -> None:
        name, samples = next(iter(self._tried.items()))

        def step() -> float:
            with same_draws(self.model.device):
                batch = self._augmented(samples)
                outputs = self._caller.outputs(name, batch)
                return float(self._caller.losses(name, batch, outputs).detach().mean())

        def test() -> float:
            self.model.set_mode(False)
            try:
                return step()
            finally:
                self.model.set_mode(True)

        try:
            with self._training():
                self.changes = watch.find(step, test)
                if self._ignores_step():
                    self._doubt_on_step = self._compare_training_step(watch)
        except Unrestorable as error:
            raise self._task.wrong(
                f"has a `model` that changes the frozen parameter `{error}` as it trains",
                f'add `shared_buffers = ("{str(error).partition(".")[0]}",)` to send it',
            ) from None
        self.model.shared_buffers = self.changes.sent

    def _ignores_step(self) -> bool:
        return hasattr(self.model.module, "training_step") and not self._task.own("loss")

    def _compare_training_step(self, watch: ModuleWatch) -> str | Doubt | None:
        """Say so unless the model's `training_step`, as Lightning calls it, gives flame's loss."""
        name, rows = next(iter(self._rows.items()))
        device, step = self.model.device, cast(Any, self.model.module).training_step

        def measured(loss: Callable[[], Any]) -> float:
            try:
                with same_draws(device):  # `self.log` would warn without Lightning's `Trainer`
                    found = loss()
                return float((found["loss"] if isinstance(found, Mapping) else found).mean().item())
            except Exception:  # the user's code may raise anything, as it expects a `Trainer`
                return nan
            finally:
                watch.restore()

        def of_flame() -> Tensor:
            samples = self._read(name, rows)
            return self._caller.losses(name, samples, self._caller.outputs(name, samples))

        def of_model() -> Any:
            batch = self.data.source(int(rows[0]) // SPAN).as_loaded(rows % SPAN)
            return step(*(self.model.place(batch), 0)[: len(signature(step).parameters)])

        own, expected = measured(of_model), measured(of_flame)
        said = "flame calls the model's `forward`"
        remedy = "define `loss` in the task, and set `method.optimizer`"
        # Samples that differ at each reading give two losses to any step.
        if isnan(own) or not isclose(measured(of_flame), expected, rel_tol=1e-4):
            doubt = "can't compare its loss with that of the model's `training_step`"
            return f"{said}, and {doubt}; if they differ, {remedy}"
        if isclose(own, expected, rel_tol=1e-4):
            return None
        differs = f"{said}, and its loss isn't that of the model's `training_step`"
        return (Doubt if self._setting.has_users_method else Refusal)(differs, remedy)


def _needs_channels_first(layer: nn.Module) -> bool:
    """With AVX2, oneDNN's gradient of such a layer writes past its memory in the other layout."""
    if not isinstance(layer, nn.Conv2d | nn.ConvTranspose2d):
        return False
    channels = layer.out_channels if layer.transposed else layer.in_channels
    return layer.kernel_size == (1, 1) and layer.stride != (1, 1) and 1 < channels < 8
