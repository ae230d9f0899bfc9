"""The trained model of a run, `model.safetensors`, with the tensor names of the module."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import orjson
from safetensors import SafetensorError, safe_open

from flame.config.checks.dp_accounting import summary
from flame.config.condition import Condition
from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.folders import weights_file
from flame.methods.algorithm.server_state import whole
from flame.methods.algorithm.wire_format import frozen_among
from flame.policies.aggregate.dp import ORDERS, DpMean, renyi_divergence
from flame.roles.accountant import Accountant
from flame.runtime.storage.client_models import CLIENTS
from flame.store.rundir import MOVED, RunDir, is_run
from flame.system.durable_files import replacing_durably
from flame.tasks.task import FROZEN, Facts, OpenTask
from flame.tensors import safetensors_codec
from flame.vectors import Layout, Vector, from_bfloat16, norm, vector

if TYPE_CHECKING:
    from flame.tasks.pytorch.frozen_weights import FrozenWeights

NAME = "model.safetensors"
SERVER_STATE = "server.safetensors"


def write_model(
    run: Path,
    facts: Facts,
    weights: Mapping[str, Tensor],
    accountant: Accountant | None = None,
    state: Mapping[str, Tensor] | None = None,
) -> None:
    """Write the model, and how far training has moved it: the scale of a gap to another one.

    state: what the server of an algorithm keeps besides the model.
    """
    state = whole(state or {})
    if state:
        with replacing_durably(run / SERVER_STATE) as aside:
            safetensors_codec.write(aside, state)
    moved = norm(vector(weights["theta"]) - vector(facts.init["theta"]))
    about: dict[str, Any] = {"moved": moved}
    replaced = frozen_among(state, facts.frozen)
    if (run / CLIENTS).is_dir():  # personal models are flat, and can then be read without the task
        aliases = {name: each for name, each in facts.rest.items() if isinstance(each, str)}
        layouts = {part: (each.names, each.shapes) for part, each in _layouts(facts).items()}
        about |= {"layouts": layouts, "aliases": aliases, "replaced": [*replaced]}
    (run / MOVED).write_bytes(orjson.dumps(about))
    named = tensors_by_name(facts, weights, replaced)
    with replacing_durably(run / NAME) as aside:
        safetensors_codec.write(aside, named, spent_metadata(facts, accountant))


def state_of_client(run: Path, own: Mapping[str, Tensor]) -> dict[str, Tensor] | None:
    """Return a personal model's tensors by name, from the run's files alone.

    own: as `read_client_model` returns them. Returns None where only the task can tell: for a run
    of release 0.14 or before, and if the server's file has other frozen weights.
    """
    about = orjson.loads((run / MOVED).read_bytes()) if (run / MOVED).is_file() else {}
    if "layouts" not in about or any(FROZEN + name not in own for name in about["replaced"]):
        return None
    state = safetensors_codec.unpack((run / NAME).read_bytes())
    for part, (names, shapes) in about["layouts"].items():
        for name, values in Layout(names, (*map(tuple, shapes),)).split(own[part]).items():
            is_whole = state[name].dtype != values.dtype  # the server's file has the right type
            state[name] = _as_integers(values, state[name].dtype) if is_whole else values
    state |= {name: state[same] for name, same in about["aliases"].items()}
    return state | {key.removeprefix(FROZEN): own[key] for key in own if key.startswith(FROZEN)}


def _as_integers(values: Tensor, dtype: str) -> Tensor:
    return Tensor(dtype, values.shape, vector(values).round().astype(dtype).tobytes())


def read_start(
    start_from: str, facts: Facts, task: OpenTask, warn: Callable[[str], None]
) -> dict[str, Tensor]:
    """Read the first weights, under the model's names or those of peft. Raises ConfigError."""
    file = weights_file(start_from)
    if file != Path(start_from) and (weights := _read_adapter(file, facts, task, warn)):
        return weights
    try:
        weights = read_weights(file, facts)
    except ConfigError:
        with suppress(OSError):
            if file.is_file() and (weights := _read_adapter(file, facts, task, warn)):
                return weights
        raise
    frozen = getattr(task, "frozen", None) if facts.frozen else None
    for text in unloaded_weights(file, facts, frozen):
        warn(text)
    return weights


def _read_adapter(
    file: Path, facts: Facts, task: OpenTask, warn: Callable[[str], None]
) -> dict[str, Tensor]:
    from flame.tasks.pytorch.weight_files import read_adapter

    layouts, first = _layouts(facts), dict[str, Tensor]()
    for part, layout in layouts.items():
        first |= layout.split(facts.init[part])
    if not (named := read_adapter(file, task, first, warn)):
        return {}
    if rest := [name for name in first if name not in named]:
        warn(
            f"`{file}` has only the adapter, so {len(rest)} tensors such as `{rest[0]}` begin anew"
        )
    return {part: layout.join(first | named) for part, layout in layouts.items()}


def _layouts(facts: Facts) -> dict[str, Layout]:
    return {"theta": facts.layout} | ({"buffers": facts.buffers} if facts.buffers else {})


def read_weights(path: Path, facts: Facts) -> dict[str, Tensor]:
    """Read the weights for a model from a file.

    Raises ConfigError if it can't be read, or belongs to another model.
    """
    layouts = _layouts(facts)
    try:
        named = _read_tensors(path, {name for layout in layouts.values() for name in layout.names})
        return {part: layout.join(named) for part, layout in layouts.items()}
    except OSError as error:
        raise ConfigError(
            f"`{path}` can't be read: {error.strerror}",
            "give a safetensors file, a `state_dict` from `torch.save`, or an adapter's folder",
        ) from None
    except ValueError as error:
        raise ConfigError(
            f"`{path}` doesn't match the model: {error}", "use weights of the same model"
        ) from None


def unloaded_weights(path: Path, facts: Facts, frozen: "FrozenWeights | None") -> Iterator[str]:
    """Yield a warning if a file that `read_weights` has taken has other frozen weights.

    frozen: has those that are too large for the facts.
    """
    small = {name: each for name, each in facts.rest.items() if isinstance(each, Tensor)}
    # Batch norm's counter is in every checkpoint, and no output depends on it.
    names = dict.fromkeys(
        name for name in (*facts.frozen, *small) if not name.endswith("num_batches_tracked")
    )
    if not names:
        return

    def own(name: str) -> Vector | None:
        if name in small:
            return _as_array(small[name])
        return frozen.values(name) if frozen else None

    saved = _read_tensors(path, {*facts.layout.names}, names)
    others = [name for name in names if name in saved and not _is_near(saved[name], own(name))]
    if others:
        more = f" and {len(others) - 1} more" if len(others) > 1 else ""
        yield (
            f"`{path}` has other values for the frozen `{others[0]}`{more}, but `start_from` loads"
            " only what is trained; load the file in the task's `model`"
        )


def _as_array(values: Tensor) -> Vector:
    return vector(from_bfloat16(values, "float32"))


def _is_near(saved: Tensor, own: Vector | None) -> bool:
    """A file may have the same weights in 16 bits."""
    if own is None:
        return True
    one, other = _as_array(saved).ravel(), own.ravel()
    return one.shape == other.shape and np.allclose(one, other, 2**-7, 1e-6, equal_nan=True)


def _read_tensors(path: Path, wanted: set[str], also: Collection[str] = ()) -> dict[str, Tensor]:
    """flame's own files need no torch."""
    with suppress(ValueError):
        named = safetensors_codec.unpack(path.read_bytes())
        if named.keys() >= wanted:
            return {name: from_bfloat16(each, "float32") for name, each in named.items()}
    from flame.tasks.pytorch.weight_files import read_state

    return read_state(path, wanted, also)


def read_frozen(run: Path, facts: Facts) -> dict[str, Tensor]:
    """Return the frozen weights that an algorithm has replaced, to add to those of its model."""
    file = run / SERVER_STATE
    state = safetensors_codec.unpack(file.read_bytes()) if facts.frozen and file.exists() else {}
    return {FROZEN + name: values for name, values in frozen_among(state, facts.frozen).items()}


def tensors_by_name(
    facts: Facts, weights: Mapping[str, Tensor], frozen: Mapping[str, Tensor]
) -> dict[str, Tensor]:
    sent = facts.layout.split(weights["theta"]) | (
        facts.buffers.split(weights["buffers"]) if facts.buffers else {}
    )
    for name, dtype in facts.integers.items():
        sent[name] = _as_integers(sent[name], dtype)
    rest = facts.rest.items()
    others = {name: sent[each] if isinstance(each, str) else each for name, each in rest}
    return sent | others | dict(frozen)


# ---- The privacy that a trained model has spent. Its file records it, so a copy keeps it.


KEY = "flame.renyi_divergence"


def spent_metadata(facts: Facts, accountant: Accountant | None) -> dict[str, str] | None:
    """Return the metadata of a model file. A run that isn't private passes on what it got."""
    spent = accountant.spent.tolist() if accountant else facts.spent
    return {KEY: json.dumps(spent)} if spent else None


def spent_before(condition: Condition) -> tuple[float, ...]:
    """Return what the model of `start_from` has spent, for `Facts.spent`.

    A model that says nothing counts as public. A private run then gets zeros rather than nothing,
    so that it still draws other noise than a run from the task's own weights.
    """
    if condition.start_from is None:
        return ()
    path = weights_file(condition.start_from)
    recorded = None
    with suppress(SafetensorError), safe_open(path, "numpy") as file:  # it may be of `torch.save`
        recorded = (file.metadata() or {}).get(KEY)
    if recorded is not None:
        return tuple(json.loads(recorded))
    if not isinstance(condition.aggregate, DpMean):
        return ()
    return _spent_by_run(path.parent) or (0.0,) * len(ORDERS)


def _spent_by_run(folder: Path) -> tuple[float, ...]:
    """Return a bound from the condition of a private run whose model file doesn't record one."""
    run = RunDir(folder) if is_run(folder) else None
    if run is None or run.verdict is None or not isinstance(run.condition.aggregate, DpMean):
        return ()
    each = renyi_divergence(1.0, run.condition.aggregate.noise_multiplier)
    return tuple((run.verdict.commits * each).tolist())


def spent_in_words(path: Path, condition: Condition, commits: int) -> str:
    """Return the privacy spent, for the last line of a run; empty if it made no private model."""
    if not isinstance(condition.aggregate, DpMean) or not commits:
        return ""
    rounds = RunDir(path).telemetry.frame("agg_round", "epsilon", "sampling_rate", "only_noise")
    spent, rate, _ = rounds.max().row(0)
    return summary(condition, spent, rate or 1.0, int(rounds["only_noise"].sum()))
