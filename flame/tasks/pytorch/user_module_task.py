"""A `flame.Task` with its model and data loaded."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.parameter import is_lazy

from flame.core.rng import derive
from flame.errors import ConfigError
from flame.system.warning import Doubt
from flame.tasks.device import Device
from flame.tasks.generators import seeded
from flame.tasks.kernels import choose_kernels
from flame.tasks.kernels.conv_pool_fusion import fusable_parts
from flame.tasks.kernels.frozen_layers import keep_kernel_from_copies, remove_kernels
from flame.tasks.pytorch.autoconfig.last_layer import last_layer
from flame.tasks.pytorch.autoconfig.summary_line import summary_of
from flame.tasks.pytorch.autoconfig.task_trial import Trial
from flame.tasks.pytorch.cuda_graphs.task import CapturingTask
from flame.tasks.pytorch.data.data_frames import Conversion, conversions_for, in_turn, with_int64
from flame.tasks.pytorch.data.datasets import TRAIN, VALIDATION, UserData
from flame.tasks.pytorch.flat_weights import rest_of_state
from flame.tasks.pytorch.kernel_replay.recorded_passes import Passes, ReplayableBatch, can_replay
from flame.tasks.pytorch.nested_tensors import attribute, digest, tensors
from flame.tasks.pytorch.objective import Batch
from flame.tasks.pytorch.stacked_sgd import StackedSgd, may_pad
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.task import TRIED, UNASKED, Rows, Setting
from flame.tasks.tensor_reuse_check import were_seen
from flame.tensors.result_digests import mark_of
from flame.user_code.write_guards import WouldWrite

WITH_VALIDATION = "-validation"
"""Ends a digest of contents that covers the task's `validation`, which releases didn't read."""


class OpenModule(CapturingTask):
    """Raises ConfigError if something is missing or doesn't match."""

    _passes: Passes | None = None

    def __init__(self, task: UserTask, setting: Setting) -> None:
        score, is_converted = self._try_types(task, setting)
        trial = self._trial
        self.tried_rows = trial.size
        super().__init__(trial.model, trial.data, trial.frozen(), setting.eval_batch)
        sent = {*self.facts.layout.names, *self.model.shared_buffers}
        if "theta" in self.facts.init:  # a model that is only priced has no values
            self.shares_weights = were_seen([attribute(self.model.module, at) for at in sent])
        rest = rest_of_state(self.model.module, sent)
        summary = summary_of(self.model, self.facts.layout.size, score)
        if is_converted:
            summary += "; reads the data as float32"
        if trial.has_bytes:
            is_divided = self.model.byte_divisor == 255
            summary += "; divides bytes by 255" if is_divided else "; doesn't divide bytes"
        self.facts = replace(self.facts, score=score, rest=rest, summary=summary)
        if setting.needs_last_layer:
            self._find_last_layer()
        self.is_repeatable = trial.changes.is_repeatable
        if setting.fuses:
            self.fuse(setting, trial.first_samples)
        elif not (kernels := choose_kernels(setting)).product or sent.isdisjoint(
            trial.frozen_names
        ):
            self.use_kernels(kernels)
        else:  # they would compute with the weights of an earlier step
            self.notes += ("`kernels` has no effect: training changes frozen parameters",)
        self.forks = trial.data.is_in_memory
        self.has_client_data = trial.data.per_client
        if self._may_replay(setting) and can_replay(self.model, self.parameters):
            self._passes = Passes(self.model, self.parameters, self.data)
        self.use_gpu(setting)
        self._validation: list[Rows] = []
        if task.own("validation") and not setting.hosted:
            self._open_validation(task)

    def _may_replay(self, setting: Setting) -> bool:
        """An algorithm may give frozen weights other memory, which a recording wouldn't read."""
        if not setting.has_users_method:
            return setting.replay_steps
        module = self.model.module
        all_train = len([*module.parameters(), *module.buffers()]) == len(self.parameters.tensors)
        return setting.replay_steps and setting.has_default_fit and self.is_fused and all_train

    def _try_types(self, task: UserTask, setting: Setting) -> tuple[str, bool]:
        """Return the score's name, and whether the data become float32. Only refused ones do."""
        used, refusals = list[Conversion](), list[Exception]()
        while True:
            try:
                score = self._try(task, setting, partial(in_turn, used) if used else None)
                refusals.clear()  # their tracebacks hold models and data
                return score, bool({*used} - {with_int64})
            except (ConfigError, NotImplementedError) as error:  # torch can do little with uint32
                refusals.append(error)
            possible = conversions_for(refusals[-1])
            if not (untried := [each for each in possible if each not in used]):
                raise refusals[0 if possible and isinstance(refusals[0], ConfigError) else -1]
            used.append(untried[0])

    def _try(self, task: UserTask, setting: Setting, conversion: Conversion | None) -> str:
        device, seed = Device(setting.device, is_timed=False), derive(setting.seed, "init")
        device.prepare()
        # Lazy parameters get their values in the trial, so it is under this seed too.
        with seeded(seed):
            device.seed(seed)
            self._trial = Trial(task, setting, device, conversion)
            remove_kernels(self._trial.model.module)
            for layer in _may_get_kernels(self._trial.model.module, setting):
                keep_kernel_from_copies(layer)  # now, since the trial holds on to its `vars`
            try:
                score = self._trial.run()
            except WouldWrite as stop:
                weights = (it for it in self._trial.model.module.parameters() if not is_lazy(it))
                stop.vector = sum(it.nbytes for it in weights if it.requires_grad)
                raise
            self.stacks = self._trial.stacks()
        return score

    @cached_property
    def descents(self) -> StackedSgd | None:
        train = self._trial.data.source(TRAIN) if self.stacks else None
        if train is None or train.arrays is None or not isinstance(train.arrays[1], Tensor):
            return None
        some = self.data.read(np.resize(train.spread(4), 4))
        is_paddable = may_pad(self.model, self.parameters, some, train.arrays[1])
        return StackedSgd(self.model, self.parameters, self.data.read) if is_paddable else None

    def _open_validation(self, task: UserTask) -> None:
        data = self._trial.data
        try:
            with seeded(0), self.model.device.keep_generator(), task.blame("`validation`"):
                rows = data.all_rows(VALIDATION)
                tried = rows[:1] if data.source(VALIDATION).is_ragged else rows
                self._try_validation(tried)
        except ConfigError as error:
            rename = "If it isn't meant to return samples for tuning, give it another name"
            raise ConfigError(error.what, f"{error.hint}. {rename}") from error
        self._validation.append(rows)
        self.forks = self.forks and data.form(VALIDATION) is not None

    def _try_validation(self, rows: Rows) -> None:
        theta = self.parameters.read()
        with suppress(Exception):  # a run gives more samples
            self.objective(np.resize(rows, TRIED)).losses(theta)
            return
        self.objective(rows[: self._batch_size(rows)]).losses(theta)

    def validation_sets(self) -> Sequence[Rows]:
        return self._validation

    def objective(self, rows: Rows, *, training: bool = False) -> Batch:
        if training and self._passes and (data := self.data.in_memory(rows)):
            return ReplayableBatch(self._passes, rows, data)
        return super().objective(rows, training=training)

    def _batch_size(self, rows: Rows) -> int:
        source = self._trial.data.source(self.data.dataset_of(rows))
        is_single = source.is_ragged and not self._eval_batch
        return 1 if is_single else super()._batch_size(rows)

    def _find_last_layer(self) -> None:
        data, layout = self._trial.data, self.facts.layout
        with seeded(0), self.model.device.keep_generator():
            rows = data.all_rows(number := data.at_hand()[0])
            batch = self.objective(rows[: 1 if data.source(number).is_ragged else self.tried_rows])
            self.model.set_mode(False)
            forward = partial(self.model.outputs, batch.inputs(), batch.y)
            last = last_layer(self.model.module, layout, forward)
        self.facts = replace(self.facts, layout=replace(layout, last=last))

    def start_request(self, seed: int) -> None:
        self._trial.restart()
        super().start_request(seed)

    def has_own_draws(self) -> bool:
        return self._trial.data.has_own_draws()

    def warnings(self) -> Sequence[str | Doubt]:
        with seeded(0):
            return [*self._trial.data.notes(), *self._trial.notes(), *self._validation_notes()]

    def _validation_notes(self) -> Iterator[str | Doubt]:
        data = self._trial.data
        for number in data.at_hand() if self._validation else ():
            yield from data.overlap(number, VALIDATION, "tuning on them isn't fair")
        yield from self._trial.doubts_on_scored_rows(self._validation)

    def contents(self) -> str | None:
        return self._with_validation(self._trial.data.contents())

    def former_digests(self) -> dict[str, str]:
        """Return what releases up to 0.14 had in place of `contents` and the digest of the data."""
        contents, split = self._trial.data.former_digests()
        pairs = (self.contents(), self._with_validation(contents)), (self.facts.data, split)
        return {now: former for now, former in pairs if now and former}

    def _with_validation(self, others: str | None) -> str | None:
        return with_validation(self._trial.data, others) if self._validation else others

    def site_digests(self) -> dict[str, str]:
        return self._trial.data.site_digests()

    def lazy_functions(self) -> list[str]:
        return self._trial.data.lazy_functions()

    def whole_digest(self, function: str, clients: Sequence[int] | None) -> str:
        return self._trial.data.whole_digest(function, clients)


def with_validation(data: UserData, others: str | None) -> str | None:
    """Add the validation set to a digest of the other data."""
    if others is None:
        return None
    with seeded(0):
        validation = tensors([*data.survey(VALIDATION)])
        whole = digest([torch.tensor([*others.encode()]), *validation])
    return mark_of(others) + whole + WITH_VALIDATION


def _may_get_kernels(module: nn.Module, setting: Setting) -> list[nn.Module]:
    if setting.fuses:
        return fusable_parts(module)
    layers = module.modules() if setting.kernels not in UNASKED else ()
    return [layer for layer in layers if "weight" in layer._parameters]
