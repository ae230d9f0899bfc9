"""Finds out how a module is called: with which columns, and whether with the labels."""

from collections.abc import Mapping
from contextlib import suppress
from inspect import Parameter
from typing import Any
from warnings import catch_warnings, filterwarnings

import torch
from torch import Tensor

from flame.errors import ConfigError
from flame.system.annotations import signature
from flame.tasks.pytorch.data.samples import LABELS, Samples
from flame.tasks.pytorch.model import Arguments, Model, returned_loss
from flame.tasks.pytorch.nested_tensors import tensors
from flame.tasks.pytorch.user_calls import UserTask


class ModelCaller:
    """Calls a model and its loss, and blames the task for errors.

    owner: the column by which the data are partitioned.
    """

    def __init__(self, task: UserTask, model: Model, owner: str | None) -> None:
        self._task, self.model, self._owner = task, model, owner
        self._takes = _forward_arguments(model.module)
        self._takes_any = any(part.kind == part.VAR_KEYWORD for part in self._takes.values())
        self.unused_columns = set[str]()

    def inputs(self, columns: dict[str, Any]) -> Any:
        """Return the columns that the module takes. A single one needn't have its name."""
        named = {name: values for name, values in columns.items() if name in self._takes}
        numbers = {
            name: values
            for name, values in columns.items()
            if name != self._owner and any(True for _ in tensors(values))
        }
        kinds = {part.kind for part in self._takes.values()}
        if not named and len(numbers) == 1 and kinds != {Parameter.VAR_KEYWORD}:
            return next(iter(numbers.values()))
        if self._takes_any:
            named = numbers | named
        if not named:
            return Arguments([columns])
        self.unused_columns |= numbers.keys() - named.keys()
        return next(iter(named.values())) if [*named] == [*self._takes][:1] else named

    def find_call(self, name: str, samples: Samples, has_labels: bool) -> Any:
        """Give the module the labels if it makes a loss of them, or fails without them.

        Returns its outputs.
        """
        model, keyword = self.model, self._keyword(samples)
        takes_labels = any(label in self._takes for label in (*LABELS, "targets"))
        if not takes_labels and self._takes_any and has_labels and not model.loss:
            model.labels_as = "labels"  # a wrapper may pass them on
            with suppress(ConfigError):
                if returned_loss(outputs := self.outputs(name, samples)) is not None:
                    return outputs
            model.labels_as = None
        if keyword is None or not has_labels:
            return self.outputs(name, samples)
        if model.loss:
            with suppress(ConfigError):
                self.losses(name, samples, outputs := self.outputs(name, samples))
                return outputs
        model.labels_as = keyword
        outputs = self.outputs(name, samples)
        if returned_loss(outputs) is None and self._takes[keyword].default is not Parameter.empty:
            model.labels_as = None
            return self.outputs(name, samples)
        return outputs

    def find_training_call(self, name: str, samples: Samples, has_eval_loss: bool) -> Any:
        """Find out whether the module needs the labels, or has a loss, only in training mode.

        Returns its outputs in that mode; None if it fails there.
        """
        model, keyword = self.model, self._keyword(samples)
        outputs = self._in_training(name, samples, with_loss=model.loss is not None)
        has_loss = outputs is not None and (model.loss or returned_loss(outputs) is not None)
        is_enough = has_loss or (outputs is not None and has_eval_loss)
        if not is_enough and keyword and not model.labels_as:
            model.labels_as, model.labels_in_training = keyword, True
            outputs = self._in_training(name, samples, with_loss=model.loss is not None)
            if outputs is None:
                model.labels_as, model.labels_in_training = None, False
        return outputs

    def outputs(self, name: str, samples: Samples) -> Any:
        """Return the outputs for samples of the dataset `name`. Raises ConfigError."""
        shapes = ", ".join(f"{part.dtype}{list(part.shape)}" for part in tensors(samples.x))
        where = f"`model` on {shapes.replace('torch.', '') or 'a batch'} of `{name}`"
        with self._task.blame(where, "match the shapes and dtypes of model and data"):
            return self.model.outputs(self.model.place(samples.x), self.model.place(samples.y))

    def losses(self, name: str, samples: Samples, outputs: Any) -> Tensor:
        """Return the loss of these outputs. Raises ConfigError."""
        y = samples.y
        labels = f"labels {y.tolist()}" if torch.is_tensor(y) and y.numel() < 9 else "a batch"
        remedy = "match labels and outputs; classes start at 0"
        with self._task.blame(f"`loss` for {labels} of `{name}`", remedy), catch_warnings():
            filterwarnings("error", "Using a target size")  # torch would broadcast
            losses = self.model.losses(outputs, self.model.place(y))
        if losses.shape not in ((), (samples.size,)):
            raise self._task.wrong(
                f"has a `loss` that returns {list(losses.shape)} for {samples.size} samples",
                "return one loss per sample, or their mean",
            )
        return losses

    def finite_losses(self, name: str, samples: Samples) -> Tensor:
        """Return the loss of the model. Raises ConfigError, also if it isn't finite."""
        losses = self.losses(name, samples, self.outputs(name, samples))
        samples.check(losses)
        if not losses.isfinite().all():
            raise self._task.wrong(
                f"has a `loss` of {losses.tolist()} on `{name}`",
                "make sure that it is finite at the initial weights",
            )
        return losses

    def _keyword(self, samples: Samples) -> str | None:
        """Return the argument for the labels, unless an input fills it."""
        keyword = next((label for label in (*LABELS, "targets") if label in self._takes), None)
        given = len(samples.x) if isinstance(samples.x, Arguments) else 1
        return None if keyword in [*self._takes][:given] else keyword

    def _in_training(self, name: str, samples: Samples, with_loss: bool) -> Any:
        self.model.set_mode(True)
        try:
            outputs = self.outputs(name, samples)
            if with_loss:
                self.losses(name, samples, outputs)
        except ConfigError:
            return None
        finally:
            self.model.set_mode(False)
        return outputs


def _forward_arguments(module: Any) -> Mapping[str, Parameter]:
    """Return the arguments of `forward`, below the wrappers of `torch.compile` and peft."""
    module = getattr(module, "_orig_mod", module)
    if hasattr(module, "get_base_model"):
        module = module.get_base_model()
    try:
        return signature(module.forward).parameters
    except ValueError:  # a traced module
        return {}
