"""Calls the functions that run in the server: `send`, whose result it packs, and `schedule`."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import torch

from flame.core import tensor as core
from flame.errors import ConfigError
from flame.hardware.message_forms import MessageForm
from flame.methods.algorithm import Algorithm, Message
from flame.methods.algorithm.deciding_server import Agenda, DecidingServer, SendContext, check_notes
from flame.methods.algorithm.jobs import Offer
from flame.methods.algorithm.lost_writes import Lost, current_trial, report, watched
from flame.methods.algorithm.message import HOLD
from flame.methods.algorithm.server_state import Stored
from flame.methods.algorithm.tensor_conversion import has_sparse, to_arrays
from flame.methods.algorithm.wire_format import Wire, frozen_among
from flame.tasks.pytorch.autoconfig.training_side_effects import listed

CHECKED_NOTES = 64
"""After the trial, the notes are checked in one of so many calls."""


@dataclass(frozen=True)
class PackedMessage:
    """A message as it travels. declared: what `send` said about its cost."""

    tensors: dict[str, core.Tensor]
    declared: Message

    @property
    def was_sparse(self) -> bool:
        """Whether `send` returned a sparse tensor, which is dense now."""
        return self.declared.coded_bytes is None and has_sparse(self.declared.tensors)


class Sender:
    """Decides for one version of the server, whose tensors are made once for all clients.

    whole: the model as it travels, which is hashed and stored once however many clients get it.
    notes: the algorithm's, which its calls change in place.
    joules: returns what a client has spent.
    """

    def __init__(
        self,
        algorithm: Algorithm,
        wire: Wire,
        server: DecidingServer,
        whole: Stored,
        notes: dict[Any, Any],
        joules: Callable[[int], float | None],
    ) -> None:
        self._algorithm, self._wire, self.server, self._whole = algorithm, wire, server, whole
        self._notes, self._joules = notes, joules

    def send(
        self, client: int, cohort: tuple[int, ...], goal: int, stamp: int, seed: int
    ) -> PackedMessage:
        """Raises ConfigError if `send` changes the server, or returns what can't be sent."""
        if type(self._algorithm).send is Algorithm.send:
            return PackedMessage(dict(self._whole), Message({}))
        desk = SendContext(self._algorithm, self._notes, goal, self._joules, cohort)
        again = desk.scratch_copy() if current_trial() else None
        packed = self._pack(self._call("send", desk, stamp, seed, client))
        if again is not None:
            self._try(packed, self._pack(self._call("send", again, stamp, seed, client)))
        return packed

    def offer(self, packed: PackedMessage) -> Offer:
        """Return what prices a message of `send`."""

        def form() -> MessageForm:
            return self._wire.form(to_arrays(packed.declared.tensors, "the result of `send`"))

        return replace(
            self.server.offer(packed.declared, form, lambda: packed.tensors), is_sent=True
        )

    def schedule(self, agenda: Agenda, goal: int, stamp: int, seed: int) -> None:
        """Raises ConfigError if `schedule` changes the server, or holds what is no client."""
        desk = SendContext(self._algorithm, self._notes, goal, self._joules, agenda=agenda)
        again = desk.scratch_copy() if current_trial() else None
        if self._call("schedule", desk, stamp, seed) is not None:
            raise ConfigError(
                "`schedule` returns a value, which would be ignored",
                "call `server.combine`, `server.cancel` or `server.wake`, or change `server.held`",
            )
        if again is not None:
            self._call("schedule", again, stamp, seed)
            if again.agenda != agenda and not any(map(torch.is_tensor, agenda.held)):
                report(self._algorithm, "schedule", _unrepeatable("decides otherwise"))
        self.server.sit_at(desk)
        self.server.held = agenda.held  # which checks them

    def finish(self) -> None:
        """Warn if one of the calls has changed a large tensor unseen."""
        function = "send" if type(self._algorithm).send is not Algorithm.send else "schedule"
        for lost in self.server.finish():
            report(self._algorithm, function, lost)

    def _call(self, function: str, desk: SendContext, stamp: int, seed: int, *more: int) -> Any:
        torch.set_num_threads(1)  # the bits of a sum depend on how it is split
        server = self.server
        server.sit_at(desk)
        server.set_time(stamp)
        server.generator = torch.Generator().manual_seed(seed % 2**63)
        look = server.look(function, is_thorough=current_trial() is not None)
        returned = watched(self._algorithm, function, look, server, *more)
        if self._notes and (current_trial() or seed % CHECKED_NOTES == 0):
            check_notes(self._notes)
        return returned

    def _try(self, packed: PackedMessage, again: PackedMessage) -> None:
        algorithm, shapes = self._algorithm, self._wire.frozen
        costs = [_comparable(each.declared) for each in (packed, again)]
        if packed.tensors != again.tensors or costs[0] != costs[1]:
            report(algorithm, "send", _unrepeatable("gives another message"))
        sent = frozen_among(packed.declared.tensors, shapes)
        if only_sent := [each for each in sent if each not in self.server.frozen_names()]:
            what = f"sends the frozen {listed(only_sent)}, which the server's own model doesn't get"
            report(algorithm, "send", Lost(what, "keep it under that name in `server.state`"))

    def _pack(self, returned: Any) -> PackedMessage:
        message = returned if isinstance(returned, Message) else Message(returned)
        if message.tensors is None:
            raise ConfigError(
                "`send` returns nothing", f"return a dict of tensors, which may be empty, or {HOLD}"
            )
        arrays = to_arrays(message.tensors, "the result of `send`")
        if not self.server.is_whole_model(message.tensors):
            return PackedMessage(self._wire.pack(self._wire.flatten(arrays)), message)
        others = {key: values for key, values in arrays.items() if key not in self._wire.shapes}
        return PackedMessage(
            {**self._whole, **self._wire.pack(self._wire.flatten(others))}, message
        )


def _comparable(message: Message) -> Message:
    """Leave out the tensors, and the controls that `==` can't judge."""
    controls = (message.controls or {}).items()
    numbers = {name: value for name, value in controls if isinstance(value, int | float | str)}
    return replace(message, tensors={}, controls=numbers)


def _unrepeatable(what: str) -> Lost:
    remedy = "draw only from `server.generator`, and use no clock, file or counter"
    return Lost(f"{what} when it is called again, so the run can't be repeated", remedy)
