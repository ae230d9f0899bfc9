"""Finds what training changes in a module beside its trainable parameters.

Work has to be a function of what a client receives, or results would depend on the process that
computes it. So whatever two trial steps change is either sent with the model, or starts each
assignment with its first value:

    buffers, frozen parameters   sent and merged
    plain attributes             restart; if the loss depends on one, the task must declare that

A cache restarts without a warning: the loss is the same with and without it. If the same step
gives two losses although all of this was put back, the state is outside the module.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from math import isclose, isnan

import torch
from torch import Tensor, nn

from flame.errors import ConfigError
from flame.system.warning import Doubt, Refusal, warn_user
from flame.tasks.pytorch.module_reset import COPIED_BYTES
from flame.tasks.pytorch.module_snapshot import Snapshot
from flame.tasks.pytorch.nested_tensors import are_equal, attribute, inner_tensors, size_of
from flame.tasks.task import Setting, TaskWarning

NUDGE = 1e-3
"""Stands for a step of the optimizer. An average of the parameters changes only after one."""
FAR = 1 << 20
"""Stands for the value of a counter late in a run."""
UNREPEATABLE = (
    "the same training step gives different losses, so the model or the loss keeps state outside"
    " the module, or has an unseeded generator. Clients share that state, and it isn't saved. A"
    " simulation uses no pool, and a real run may differ from it; keep such state in a buffer of"
    " the model"
)


class Unrestorable(Exception):
    """str() is the name of a large frozen parameter that a trial step has overwritten."""


@dataclass
class ModuleChanges:
    """sent: names of the buffers and frozen parameters that travel.

    attributes: names of all attributes that change.
    is_repeatable: a step gives the same loss whatever was computed before.
    restarts: whether it has state that isn't sent, beside caches.
    """

    sent: tuple[str, ...] = ()
    attributes: Collection[str] = ()
    is_repeatable: bool = True
    restarts: bool = False
    warnings: list[str | Doubt] = field(default_factory=list)


class ModuleWatch:
    """Remembers a module before the trial.

    declared: names that travel in any case. reset: attributes that are meant to restart.
    """

    def __init__(
        self, module: nn.Module, setting: Setting, declared: Collection[str], reset: Collection[str]
    ) -> None:
        self._setting, self._reset = setting, reset
        self._module, self._declared, self._attributes = module, declared, Snapshot(module)
        self._buffers = dict(module.named_buffers())
        named = dict(module.named_parameters())
        self._frozen = {name: value for name, value in named.items() if not value.requires_grad}
        self._trained = {name: value for name, value in named.items() if value.requires_grad}
        is_small = size_of(self._frozen) <= COPIED_BYTES
        copied = {
            name: value for name, value in self._frozen.items() if is_small or name in declared
        }
        self._held = self._buffers | copied
        self._first = {name: value.detach().clone() for name, value in self._held.items()}
        self._sums = {
            name: _sum(value) for name, value in self._frozen.items() if name not in copied
        }
        self._start = {name: value.detach().clone() for name, value in self._trained.items()}

    def restore(self) -> None:
        """Put back all that was remembered."""
        self._attributes.restore()
        for name, first in self._first.items():
            _overwrite(self._held[name], first)
        for name, first in self._start.items():
            _overwrite(self._trained[name], first)

    def restart(self, changes: ModuleChanges) -> "Restart":
        """Return what takes the place of this watch during the run."""
        self._attributes.narrow(changes.attributes)
        constant = {name: value for name, value in self._frozen.items() if name not in changes.sent}
        return Restart(self._attributes, [*changes.attributes, *self._reset], constant)

    def find(self, step: Callable[[], float], test: Callable[[], float]) -> ModuleChanges:
        """Raises Unrestorable.

        step, test: return the loss in training and in evaluation mode, with the same draws.
        """
        attributes, earlier = self._attributes.changed(), self._changed_tensors()
        self.restore()
        versions = {name: value._version for name, value in self._buffers.items()}
        step()
        written = [
            name for name, value in self._buffers.items() if value._version != versions[name]
        ]
        once, attributes_once = self._changed_tensors(), self._attributes.changed()
        self._nudge()
        going_on = step()
        twice, attributes_twice = self._changed_tensors(), self._attributes.changed()
        for name, first in self._sums.items():
            if not are_equal(_sum(self._frozen[name]), first):
                raise Unrestorable(name)
        changed = earlier | once | twice
        sent = self._to_send(changed, written, once, twice)

        def restarted() -> float:
            self.restore()
            self._nudge()
            for name, values in once.items():
                _overwrite(self._held[name], values)
            return step()

        losses = restarted(), restarted()
        self.restore()
        attributes |= attributes_once | attributes_twice
        found = ModuleChanges(sent, attributes.keys(), _are_close(*losses))
        counters = [
            name
            for name, value in attributes_twice.items()
            if isinstance(value, int | float) and value != attributes_once.get(name)
        ]
        matters = found.is_repeatable and not _are_close(losses[0], going_on)
        lost = [name for name in attributes if name not in changed] if matters else counters
        unsent = [name for name in changed if name not in sent and not _counts_batches(name)]
        integers = [name for name in unsent if not self._held[name].is_floating_point()]
        found.restarts = bool(lost or integers)
        if not found.is_repeatable:
            found.warnings.append(UNREPEATABLE)
        if self._setting.bin_size:  # such a method keeps the model in evaluation mode
            return found
        if drawn := self._attributes.moved_on(attributes_once, attributes_twice):
            is_mistake = matters and not {*drawn} <= {*self._reset}
            found.warnings.append(_draws_alike(drawn, Refusal if is_mistake else Doubt))
        if lost := sorted({*lost}.difference(self._reset, drawn)):
            found.warnings.append(_restarted(lost, Refusal if matters else Doubt))
        needed = [name for name in integers if self._is_read(name, changed[name], step, test)]
        found.warnings += (_unsendable(name, self._setting) for name in needed)
        return found

    def _is_read(self, name: str, reached: Tensor, *losses: Callable[[], float]) -> bool:
        """Whether a loss depends on an integer buffer, now or when it has counted far."""

        def with_values(loss: Callable[[], float], values: Tensor) -> float:
            self.restore()
            _overwrite(self._held[name], values)
            return loss()

        first, far = self._first[name], (reached.long() + FAR).to(reached.dtype)
        try:
            return not all(
                _are_close(with_values(loss, first), with_values(loss, values))
                for loss in losses
                for values in (reached, far)
            )
        except ConfigError:  # as if it is an index
            return True
        finally:
            self.restore()

    def _to_send(
        self,
        changed: dict[str, Tensor],
        written: list[str],
        once: dict[str, Tensor],
        twice: dict[str, Tensor],
    ) -> tuple[str, ...]:
        sent, setting = [], self._setting
        for name, value in (self._buffers | self._frozen).items():
            if value.is_floating_point():
                owner = attribute(self._module, name.rpartition(".")[0])
                tracks = owner.training and getattr(owner, "track_running_stats", False)
                travels = name in changed or name in written or (tracks and name in self._buffers)
            elif setting.is_private:
                travels = False
            elif setting.is_rounded or setting.bin_size:  # only a flag, which is set once
                travels = name in once and name in twice and are_equal(once[name], twice[name])
            else:
                travels = name in changed and not _counts_batches(name)
            if travels or name in self._declared:
                sent.append(name)
        return tuple(sent)

    def _changed_tensors(self) -> dict[str, Tensor]:
        """Return copies of those that have kept their shape, but not their values."""
        now = dict(self._module.named_buffers()) | dict(self._module.named_parameters())
        return {
            name: now[name].detach().clone()
            for name, first in self._first.items()
            if name in now and now[name].shape == first.shape and not are_equal(now[name], first)
        }

    def _nudge(self) -> None:
        for value in self._trained.values():
            step = NUDGE if value.element_size() > 2 else 16 * NUDGE
            value.data.mul_(1 + step).add_(step)


class Restart:
    """Gives each request the attributes that the module had at first, and finds late changes.

    known: the attributes that the trial saw change. frozen: the parameters that aren't sent.
    """

    def __init__(
        self, attributes: Snapshot, known: Collection[str], frozen: dict[str, nn.Parameter]
    ) -> None:
        self._attributes, self._known = attributes, set(known)
        self._frozen = {name: value for name, value in frozen.items() if _has_marks(value)}
        self._marks = self._read_marks()

    def __call__(self) -> None:
        late = [name for name in self._attributes.restore() if name not in self._known]
        self._known.update(late)
        if late:
            warn_user(_restarted(late, Doubt), TaskWarning)
        if self._frozen and not are_equal(marks := self._read_marks(), self._marks):
            differs = (marks != self._marks).any(1).tolist()
            names = [name for name, changed in zip(self._frozen, differs, strict=True) if changed]
            raise ConfigError(
                f"training has changed the frozen {listed(names)}, which isn't sent, as the first"
                " steps left it unchanged",
                f'add `shared_buffers = ("{names[0]}", ...)` to the class of the task',
            )

    def _read_marks(self) -> Tensor:
        """Return the ends of each frozen parameter. A moving average changes all its values."""
        flat = [value.detach().view(-1) for value in self._frozen.values()]
        ends = [values[:: max(1, len(values) - 1)].float().expand(2) for values in flat]
        return torch.stack(ends) if ends else torch.zeros(0)


def _has_marks(value: Tensor) -> bool:
    is_plain = type(value) is nn.Parameter and value.layout == torch.strided
    return is_plain and value.is_floating_point() and value.is_contiguous() and value.numel() > 0


def _are_close(one: float, other: float) -> bool:
    return isclose(one, other, rel_tol=1e-6) or (isnan(one) and isnan(other))


def _counts_batches(name: str) -> bool:
    return name.endswith("num_batches_tracked")


def _overwrite(held: Tensor, values: Tensor) -> None:
    if held.shape != values.shape:
        held.data = values.clone()
    elif not are_equal(held, values):  # a write would copy the pages of a mapped file
        held.detach().copy_(values)


def _sum(values: Tensor) -> Tensor:
    return inner_tensors(values)[0].detach().to_dense().sum(dtype=torch.float32)


def _restarted(attributes: list[str], kind: type[Doubt]) -> Doubt:
    names = "".join(f'"{name}", ' for name in attributes).removesuffix(" ")
    return kind(
        f"training changes {listed(attributes)} of the model, which can't be sent or saved, so each"
        " assignment and evaluation starts with the first value",
        "to keep such a value, make it a buffer with `register_buffer`, and else add"
        f" `reset_attributes = ({names})` to the task",
    )


def _draws_alike(generators: list[str], kind: type[Doubt]) -> Doubt:
    return kind(
        f"training draws from the model's own generator {listed(generators)}, which each assignment"
        " starts anew, so all clients would draw the same numbers in every round",
        "draw from the global one, as `torch.randn` and `numpy.random.normal` do, which flame seeds"
        " for each job",
    )


def _unsendable(name: str, setting: Setting) -> Refusal:
    what = f"the model's outputs depend on the integer buffer `{name}`, which training changes, but"
    if setting.is_private:
        return Refusal(f"{what} `aggregate: dp` doesn't protect buffers", "use a model without it")
    return Refusal(f"{what} `payload.wire_dtype: bf16` would round it", "remove that setting")


def listed(names: Collection[str], most: int = 3) -> str:
    """Return some names for a message."""
    shown = ", ".join(f"`{name}`" for name in [*names][:most])
    return shown if len(names) <= most else f"{shown} and {len(names) - most} more"
