"""What the digest of values (`value_digests`) leaves out for a variable of a module.

A script's classes name the values that they use. Nothing shows which values of a module a run
reads, so all are digested, also huge ones and those that differ with every start:

    paths                          count from the project's folder
    loggers, files and the like    don't count
    times from the clock, drawn UUIDs and unseeded generators
                                   have a digest of their own, which costs no run
"""

import random
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import date, time
from logging import Logger
from pathlib import Path, PurePath
from types import FunctionType
from typing import Any
from uuid import UUID

import numpy as np
import orjson

from flame.user_code.module_search import is_own
from flame.user_code.project_paths import relative_text, without_project
from flame.user_code.secrets import Secrets, is_named_as_secret
from flame.user_code.value_digests import ValueDigest, is_importable

MOST_SAMPLED = 1 << 22
"""Numbers of an array that its outline reads."""
FEWEST_ITEMS, MOST_SENT = 64, 2_000
"""Items of a collection that counts as data, and of a value that travels."""
_ONLY_PLAIN = (
    orjson.OPT_PASSTHROUGH_DATACLASS
    | orjson.OPT_PASSTHROUGH_DATETIME
    | orjson.OPT_PASSTHROUGH_SUBCLASS
)
_STARTED = date.today()
LARGEST_SEED = 10**9
"""A larger seed is mostly taken from the clock or from the system."""
TOOLS = (
    *("logging.", "loguru.", "structlog.", "tqdm.", "rich.", "argparse.ArgumentParser"),
    *("wandb.", "mlflow.", "tensorboardX.", "torch.utils.tensorboard.", "matplotlib."),
    *("_io.", "tempfile.", "_csv.", "csv.", "sqlite3.", "_socket.", "os._Environ", "psutil."),
    *("threading.", "_thread.", "queue.", "multiprocessing.", "concurrent.", "_contextvars."),
    *("typing.", "__future__."),
)
"""How the names of classes begin whose objects serve a process, and hold no input of a run."""


def is_tool(value: Any) -> bool:
    """Whether an object is a logger or the like, or a global generator, which each job seeds."""
    of_torch = getattr(sys.modules.get("torch"), "default_generator", random)
    functions: tuple[Any, Any] = random.random, np.random.random_sample
    if value is of_torch or any(value is function.__self__ for function in functions):
        return True
    names = {f"{kind.__module__}.{kind.__name__}" for kind in type(value).__mro__}
    names -= {"typing.Generic", "typing.Protocol"}  # such as every `Dataset` of torch
    return any(name.startswith(TOOLS) for name in names)


def _may_be_unseeded(value: Any) -> bool:
    if isinstance(value, np.random.Generator):
        value = value.bit_generator
    if isinstance(value, np.random.BitGenerator):
        value = value.seed_seq
    if isinstance(value, np.random.SeedSequence):
        return isinstance(value.entropy, int) and value.entropy > LARGEST_SEED
    if (torch := sys.modules.get("torch")) and isinstance(value, torch.Generator):
        return bool(value.initial_seed() > LARGEST_SEED)
    return isinstance(value, random.Random | np.random.RandomState)  # they forget their seed


def _is_of_this_start(value: Any) -> bool:
    """Whether it is a time from the clock or a drawn UUID, and not one that the user has chosen."""
    if isinstance(value, date):  # its time zone may be a day ahead or behind
        return _STARTED.toordinal() - 1 <= value.toordinal() <= date.today().toordinal() + 1
    if isinstance(value, time):
        return bool(value.microsecond)
    return isinstance(value, UUID) and value.version not in (None, 3, 5)


def is_array(value: Any) -> bool:
    torch = sys.modules.get("torch")
    return issubclass(type(value), (np.ndarray, torch.Tensor) if torch else np.ndarray)


def sampled_rows(array: Any) -> Any:
    rows = array[:: 1 + int(np.prod(array.shape)) // MOST_SAMPLED] if array.ndim else array
    return np.asarray(rows) if isinstance(rows, np.ndarray) else rows


class ModuleValueDigest(ValueDigest):
    """Raises what pickling an object of a library raises.

    fleeting: the digests of its times, UUIDs and unseeded generators.
    size: about how many numbers it has. can_travel: a copy would do in another process.
    """

    def __init__(self, value: Any, project: Path, secrets: Secrets) -> None:
        self._project, self._is_in_library = project, False
        self.fleeting, self.size, self.can_travel = list[str](), 0, True
        super().__init__(value, secrets=secrets)

    def _of(self, value: Any) -> bytes:
        if type(value) is str or isinstance(value, PurePath):
            value = relative_text(value, self._project)
        elif type(value) is tuple and len(value) == 2 and is_named_as_secret(*value):
            self.can_travel = False
        self.size += len(value) // 8 if type(value) is bytes else 0
        return super()._of(value)

    def _parts(self, value: Any) -> Iterator[Any]:
        if type(value) in (list, tuple, dict):
            yield from self._items(value)
        elif is_array(value):
            self.size += int(np.prod(value.shape))
            yield from super()._parts(np.asarray(value) if isinstance(value, np.ndarray) else value)
        elif isinstance(value, type | FunctionType) and not (is_importable(value) or is_own(value)):
            # The variables of a library's module are none of the user's values.
            yield value.__qualname__
            yield [cell.cell_contents for cell in getattr(value, "__closure__", None) or ()]
        else:
            yield from super()._parts(value)

    def _items(self, value: Any) -> Iterable[Any]:
        """A digest of each item would take seconds for a data set of numbers and texts."""
        self.size += len(value) * (len(value) > FEWEST_ITEMS)
        items = [*value.items()] if type(value) is dict else value
        if {*map(type, items)} <= {int, float}:
            return [ascii(items)]
        if len(items) > MOST_SENT and self._secrets is not None:
            with suppress(TypeError):  # it holds objects
                text = orjson.dumps(items, option=_ONLY_PLAIN).decode()
                text = ascii(items) if "null" in text else text  # that stands for infinity too
                return [without_project(self._secrets.masked(text) or "", self._project)]
        return iter(items)

    def _parts_of_object(self, value: Any) -> Iterator[Any]:
        if is_tool(value):
            # Beside its files and threads, an object of a library mostly has ids and times.
            if self._is_in_library and not (isinstance(value, Logger) or _may_be_unseeded(value)):
                raise TypeError("it belongs to its process")
            self.can_travel = False
        elif (is_generator := _may_be_unseeded(value)) or _is_of_this_start(value):
            self.can_travel &= not is_generator  # or all processes would draw the same numbers
            self.fleeting.append(ValueDigest(value).digest)
        else:
            outer, is_library = self._is_in_library, type(value).__module__ != "builtins"
            self._is_in_library |= is_library and not is_own(type(value))
            yield from super()._parts_of_object(value)
            self._is_in_library = outer
