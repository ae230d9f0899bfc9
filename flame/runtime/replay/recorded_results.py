"""The results of a run's computations, for whoever goes through it again.

A journal has every result, but of its tensors only the digests. They are read from the run's blobs,
or else computed again: work is a pure function, so the same request gives the same bits on the same
kind of processor. Each tensor is checked against its recorded digest before it is used.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import fields
from functools import cached_property
from math import nan
from typing import Any

from pydantic import ConfigDict, TypeAdapter

from flame.config.condition import Condition
from flame.core.computations import Evaluated, Request, Result, Work, Worked
from flame.core.events import Event
from flame.core.messages import Update
from flame.core.tensor import Tensor, digest_of
from flame.errors import ConfigError
from flame.hardware.counted_work import CountedWork
from flame.runtime.compute.executors import Executor, Inline, Ticket
from flame.runtime.compute.host import kernels
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import opener_for
from flame.runtime.compute.stacked_clients import Stacked, why_alone
from flame.runtime.replay_device import device_of
from flame.runtime.storage.run_files import describe_host
from flame.runtime.storage.tensor_store import Blobs, LeftOut
from flame.store.files.counted_work import read_work
from flame.store.identity import compare
from flame.store.provenance import Origin, flame_edits, host_differences, origin_of
from flame.store.replay_outcomes import CorruptFile
from flame.store.rundir import RunDir
from flame.tasks.generators import keep_generators
from flame.tensors.result_digests import hashed_like

Recorded = dict[str, Any]
"""A step, an event or a record, as plain data."""
Get = Callable[[str], Tensor]
"""Returns the tensor with a digest."""

EVENTS: TypeAdapter[Event] = TypeAdapter(
    Event, config=ConfigDict(arbitrary_types_allowed=True, defer_build=True)
)
FLOATS = {
    name.name for kind in (Update, Worked, Evaluated) for name in fields(kind) if name.type is float
}
"""Fields that may be NaN. JSON writes null for NaN, so null is read as NaN. No decision depends on
the difference.
"""
TENSOR_PARTS = ("sent", "kept", "weights", "state")
"""The fields of results that have tensors."""


class NotReproduced(CorruptFile):
    """A tensor isn't stored, and computing it here fails or gives other bits."""


class RecordedResults:
    """The results of one run.

    executor: what computes. By default the run's model and data are loaded when they are first
        needed, on `device` or else on the run's.
    repairs: whether damaged blobs are computed again too. If not, they raise CorruptFile.
    computed: how many recorded results had to be computed, by kind of request.
    """

    def __init__(
        self,
        run: RunDir,
        condition: Condition,
        executor: Executor | None = None,
        *,
        device: str | None = None,
        repairs: bool = False,
    ) -> None:
        self.run, self.condition = run, condition
        self.blobs = Blobs(run.path / "blobs")
        self.computed = Counter[str]()
        self._executor, self._device, self._repairs = executor, device, repairs
        self._has_nothing = repairs and not (run.path / "blobs").is_dir()

    def close(self) -> None:
        """Undo the training, since the task's model may be a global one."""
        if "_learner" in vars(self):
            self._learner.task.rewind()

    def first_weights(self, digests: Mapping[str, str]) -> dict[str, Tensor]:
        try:
            return {name: self.blobs.get(digest) for name, digest in digests.items()}
        except LeftOut:
            return dict(self._learner.facts.init)

    def stored(self, event: Recorded) -> Event | None:
        """Return a recorded event with its tensors from the blobs; None if they aren't there."""
        try:
            return read_event(event, self.blobs.get)
        except CorruptFile as error:
            if self._repairs or isinstance(error, LeftOut):
                return None
            raise

    def begin(self, request: Request) -> Ticket | None:
        """Submit a request whose result probably isn't stored, so that a pool can work ahead."""
        is_needed = self._has_nothing or self.computed[request.kind]
        return self._submit(request) if is_needed else None

    def answer(self, request: Request, event: Recorded, begun: Ticket | None = None) -> Event:
        """Return the recorded event that answered a request. Raises NotReproduced."""
        if begun is None and (stored := self.stored(event)) is not None:
            return stored
        result, tensors = self.instead_of_stored(request, begun), dict[str, Tensor]()
        what = f"the result of `{request.kind}`"
        if isinstance(request, Work):
            what = f"update {event['job']} of {request.node}"
        for part in TENSOR_PARTS:
            tensors |= checked(getattr(result, part, {}), event["result"].get(part, {}), what)
        return read_event(event, tensors.__getitem__)

    def instead_of_stored(self, request: Request, begun: Ticket | None = None) -> Result:
        """Compute a result that the run lacks, and count it."""
        self.computed[request.kind] += 1
        return self.compute(request, begun)

    @keep_generators()
    def compute(self, request: Request, begun: Ticket | None = None) -> Result:
        """Raises NotReproduced if the computation fails."""
        finished = (begun or self._submit(request)).wait()
        if finished.result is None:
            raise NotReproduced(f"a computation failed: {finished.error}")
        return finished.result

    @cached_property
    def other_rounding(self) -> str | None:
        """Say why the last bits here may not be the run's; None if they must be."""
        facts, hosts = self._learner.facts, origin_of(self.run).hosts
        if edits := flame_edits(self.run):
            return f"the run was made with other code ({edits})"
        if facts.device != "cpu":
            return "a GPU may round differently each time"
        for difference in host_differences(hosts, [describe_host(facts.device)]):
            return f"the run had {difference}"
        here, recorded = kernels(facts.kernels), self.run.telemetry.frame("run_meta")["kernels"]
        return next((f"the run had {its} against {here}" for its in recorded if its != here), None)

    def _submit(self, request: Request) -> Ticket:
        if self._executor is None:
            world, learner = self.run.world, self._learner
            # Stacks round differently, so their results are computed in a stack again.
            is_stacked = world.executor == "stacked" and not why_alone(
                self.condition, learner, world.allow_rounding
            )
            self._executor = Stacked(learner) if is_stacked else Inline(learner)
        return self._executor.submit(request)

    @cached_property
    def work(self) -> CountedWork | None:
        return read_work(self.run.path, is_counted=self.condition.counts_work)

    @cached_property
    @keep_generators()
    def _learner(self) -> Learner:
        """The run's model and data. Raises NotReproduced if they are missing or have changed."""
        device = self._device or device_of(self.run)
        # A recorded step that was wrong in the run would be wrong here in the same way.
        plain = self.condition.model_copy(update={"replay_steps": False})
        try:
            learner = opener_for(plain, self.run.world, self.work)(device=device)
        except (ConfigError, ArithmeticError) as error:
            raise NotReproduced(str(error).partition("\n")[0]) from None
        facts = learner.facts
        here = Origin(data=facts.data, frozen=facts.model, init=digest_of(facts.init), former={})
        before = origin_of(self.run)
        if inputs := compare(before, here.comparable_to(before, learner.task)).inputs:
            raise NotReproduced(f"it had {' and '.join(inputs)}")
        return learner


def checked(computed: Mapping[str, Tensor], recorded: Recorded, what: str) -> dict[str, Tensor]:
    """Return tensors by their recorded digests. Raises NotReproduced if they have others."""
    digests = {name: each["blob"] for name, each in recorded.items()}
    found = {name: hashed_like(digests.get(name, ""), each) for name, each in computed.items()}
    if {name: each.digest for name, each in found.items()} != digests:
        raise NotReproduced(f"{what} now has other bits")
    return {each.digest: each for each in found.values()}


def read_event(event: Recorded, get: Get) -> Event:
    """Return a recorded event with its tensors."""
    return EVENTS.validate_python(_with_tensors(event, get))


def _with_tensors(plain: Any, get: Get) -> Any:
    if isinstance(plain, dict):
        if plain.keys() == {"blob"} and isinstance(plain["blob"], str):
            return get(plain["blob"])
        return {
            key: nan if value is None and key in FLOATS else _with_tensors(value, get)
            for key, value in plain.items()
        }
    return [_with_tensors(value, get) for value in plain] if isinstance(plain, list) else plain
