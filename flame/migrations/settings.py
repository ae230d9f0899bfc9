"""Translates the settings of version 0.1, in which task and method had no settings of their own.

Layers (defaults, baseline, run-set, flags) are translated one by one, so the highest one wins
whichever spelling it has. An old setting may come before the layer that chooses its task, as
`tokens` in `defaults` does. It is held until then.
"""

from collections.abc import Callable, Mapping
from typing import Any

from pydantic import BaseModel

from flame.errors import ConfigError, check_mapping
from flame.migrations.corrections import (
    before_corrections,
    with_stored_forward_mode,
    with_stored_participation,
    with_stored_selectors,
    with_stored_surrogate,
    with_stored_timing,
)
from flame.migrations.deprecation import deprecated
from flame.migrations.partitions import with_stored_split
from flame.migrations.reading import with_stored_reading

Plain = dict[str, Any]
Merge = Callable[[Mapping[str, Any], Mapping[str, Any]], Plain]

FORWARD, BACKPROP = "forward_gradient", "backprop"
MOVED: dict[str, tuple[str, str | None, Any]] = {
    "toy": ("task", "toy", {"features": 20, "classes": 3, "samples": 64, "noise": 1.0}),
    "surrogate": ("task", "surrogate", {"parameters": 4, "bins": 1000}),
    "data": ("task.data", "text", None),
    "model": ("task.model", "text", "minilm"),
    "trainable": ("task.trainable", "text", {"type": "head"}),
    "tokens": ("task.tokens", "text", 64),
    "batch_size": ("method.batch_size", None, 8),
    "max_bins": ("method.max_bins", None, None),
    "perturb": ("method.perturb", FORWARD, {"type": "single", "distribution": "gaussian"}),
    "estimator": ("method.estimator", FORWARD, {"type": BACKPROP}),
    "estimator.checkpointed": ("method.checkpointed", BACKPROP, False),
    "payload.up": ("method.up", FORWARD, "dense"),
}
"""Old setting: its new place, the task or method that has it (None for any), and the value that
may be written even where it has no effect.
"""
RENAMED = {"trainable.part": "trainable.type", "stop.target.accuracy": "stop.target.at_least"}
OF_TYPES: dict[str, tuple[tuple[str, ...], Any]] = {
    "trainable.last_layers": (("bitfit", "lora", "adapter", "all"), 0),
    "trainable.r": (("lora",), 8),
    "trainable.alpha": (("lora",), 16.0),
    "trainable.width": (("adapter",), 8),
    "estimator.h": (("central_difference",), 0.01),
    "estimator.chunk": (("forward_ad",), None),
}
"""Settings that all types had: the types that still do, and the default."""
DEFAULT_TYPES = {"task": "toy", "method": FORWARD}
INNER_TYPES = {"estimator": "forward_ad", "perturb": "single", "trainable": "head"}
SERVER: Plain = {
    "commit": [{"type": "variance", "threshold": 0.1}],
    "server_opt": {"type": "sgd", "lr": 0.01},
}
"""The defaults that all estimators had. `method: backprop` has others."""
UPLOADS = ("dense", "seeds")
"""The old values of `payload.up`, which now chooses a compression."""
DECAY_ROUNDS = 3000
ABSENT: Any = object()


class OldSettings:
    """Merges the layers of one condition, which may have old spellings.

    merge: puts one mapping over another.
    """

    def __init__(self, merge: Merge, warn: Callable[[str, str], None] = deprecated) -> None:
        self._merge, self._warn = merge, warn
        self._held: Plain = {}
        self._is_wall_shared = False
        self._without_effect: dict[str, str] = {}

    def merge(self, lower: Plain, upper: Mapping[str, Any], where: str, *, shared: bool) -> Plain:
        """Put a layer over the lower ones.

        where: such as ` in baselines.mine`.
        shared: whether the layer is for all conditions, so a setting needn't apply to this one.

        Raises ConfigError if the layer has both spellings of a setting.
        """
        if _get(upper, "stop.wall_s") is not ABSENT:
            self._is_wall_shared = shared
        new, old = self._split(self._rename(lower, dict(upper), where), where)
        merged = self._merge(self.before(lower, new), new)
        if (estimator := _get(old.get("estimator"), "type")) is not ABSENT:
            merged = _with_estimator(merged, estimator, new, where)
        merged = self.follow(lower, merged)
        for name, value in old.items():
            self._held = self._merge(self._held, {name: value})
            if _applies(name, merged):
                merged = self._place(merged, name, value)
            elif not shared and not _is_within(value, MOVED[name][2]):
                self._without_effect[name] = where
        return merged

    def before(self, lower: Plain, upper: Mapping[str, Any]) -> Plain:
        """Take back what was given to the default task or method, if `upper` chooses another."""
        for name, value in self._held.items():
            owner, place = _owner(name), MOVED[name][0]
            is_open = isinstance(lower.get(owner), Mapping) and "type" not in lower[owner]
            if is_open and _applies(name, lower) and not _applies(name, dict(upper)):
                for path in [f"task.{key}" for key in value] if place == "task" else [place]:
                    lower = _set(lower, path, ABSENT)
        return lower

    def follow(self, before: Plain, after: Plain) -> Plain:
        """Give a task or method that was just chosen the settings held for it."""
        for name, value in self._held.items():
            owner = _owner(name)
            if _type(before, owner) != _type(after, owner):
                self._without_effect.pop(name, None)
                if _applies(name, after) and _get(after, MOVED[name][0]) is ABSENT:
                    after = self._place(after, name, value)
                elif _applies(name, after) and MOVED[name][0] == owner:
                    after = after | {owner: self._merge(value, _mapping(after[owner]))}
        return after

    def finish(self, merged: Plain, flags: Mapping[str, Any]) -> Plain:
        """Return the merged layers, with the default task and method if none was chosen.

        flags: what the command line has set, by dotted path.

        Raises ConfigError for an old setting without effect, or one that flags set in both ways.
        """
        for old, value in flags.items():
            is_up = old == "payload.up" and value in UPLOADS
            new = MOVED[old][0] if is_up else new_path(old)
            if new not in (old, "task") and new in flags:
                raise _both(old, new, " on the command line")
        is_lifted = self._is_wall_shared and not flags.keys() & {"stop", "stop.wall_s"}
        if self._held and is_lifted and _get(merged, "stop.target") not in (ABSENT, None):
            merged = _set(merged, "stop.wall_s", ABSENT)  # a target lifted the limit of `defaults`
        for owner in set(map(_owner, self._held)):
            if isinstance(merged.get(owner), Mapping):
                merged[owner] = {"type": DEFAULT_TYPES[owner], **merged[owner]}
        for name, where in self._without_effect.items():
            owner = _owner(name)
            raise ConfigError(
                f"`{name}`{where} has no effect with `{owner}: {_type(merged, owner)}`",
                f"remove it, or use `{owner}: {MOVED[name][1]}`",
            )
        return merged

    def _rename(self, lower: Plain, layer: Plain, where: str) -> Plain:
        """Translate the settings that have stayed in their block."""
        layers = _get(lower, "task.trainable.last_layers")  # it outlasted a change of the part
        if layers is not ABSENT and _get(layer, "trainable.part") not in (ABSENT, "head"):
            layer["trainable"] = {"last_layers": layers} | layer["trainable"]
        for old, new in RENAMED.items():
            if (value := _get(layer, old)) is not ABSENT:
                _refuse_both(layer, old, new, where)
                self._warn(old, new_path(old))
                layer = _set(_set(layer, old, ABSENT), new, value)
        if _get(layer, "stop.stall.on") == "acc":
            self._warn("stop.stall.on: acc", "stop.stall.on: score")
            layer = _set(layer, "stop.stall.on", "score")
        for path in ("server_opt", "server_opt.before"):
            if _get(layer, f"{path}.decay") is not ABSENT:
                both = self._merge(_mapping(_get(lower, path)), _get(layer, path))
                if both.get("type", "sgd") == "sgd":
                    step = without_decay(_get(layer, path), both.get("rounds"), self._warn)
                    layer = _set(layer, path, step)
        return _without_idle_defaults(layer) if has_old_settings(layer) else layer

    def _split(self, layer: Plain, where: str) -> tuple[Plain, Plain]:
        """Return the layer without its moved settings, and those by their old names."""
        old = {}
        for name in sorted(MOVED, reverse=True):  # inner ones first
            value, place = _get(layer, name), MOVED[name][0]
            if value is ABSENT or (name == "payload.up" and value not in UPLOADS):
                continue
            if place == "task":
                for key in check_mapping(value, name):
                    _refuse_both(layer, f"{name}.{key}", f"task.{key}", where)
            else:
                _refuse_both(layer, name, place, where)
            if name in ("estimator", "perturb") and isinstance(value, str):
                value = {"type": value}
            if _get(value, "type") == BACKPROP:
                self._warn("estimator: backprop", "method: backprop")
            else:
                self._warn(name, f"task: {{type: {name}, ...}}" if place == "task" else place)
            old[name], layer = value, _set(layer, name, ABSENT)
        return layer, old

    def _place(self, merged: Plain, name: str, value: Any) -> Plain:
        owner, _, key = MOVED[name][0].partition(".")
        if name == "estimator" and _is_within(value, {"type": BACKPROP}):
            return merged
        below = merged.get(owner, {})
        if not isinstance(below, str | Mapping):
            raise ConfigError(
                f"the old `{name}` can't be combined with an object as `{owner}`",
                f"pass it to the {owner}",
            )
        placed = self._merge(_mapping(below), {key: value} if key else value)
        if name in INNER_TYPES and isinstance(placed[key], Mapping):
            placed[key] = {"type": INNER_TYPES[name], **placed[key]}
        return merged | {owner: placed}


def modern(plain: Mapping[str, Any], lower: Plain | None = None) -> Plain:
    """Return fields in today's spelling, over those of `lower`. Raises ConfigError."""
    if lower is None and not has_old_settings(plain):
        return dict(plain)
    settings = OldSettings(lambda lower, upper: {**lower, **upper})
    merged = settings.merge(lower or {}, plain, "", shared=False)
    return settings.finish(merged, {})


def stored_condition(plain: Mapping[str, Any]) -> Plain:
    """Return the condition of a stored run in today's spelling, without warnings."""
    plain = {"accounting": "legacy", **plain}
    plain = with_stored_timing(with_stored_selectors(with_stored_reading(plain)))
    plain = with_stored_forward_mode(with_stored_participation(plain))
    if "method" in plain:
        return before_corrections(with_stored_split(with_stored_surrogate(plain)))
    if plain["stop"].get("wall_s") is None:  # the default, which is now two days
        plain = _set(plain, "stop.wall_s", ABSENT)
    settings = OldSettings(lambda lower, upper: {**lower, **upper}, lambda old, new: None)
    plain = settings.finish(settings.merge({}, plain, "", shared=True), {})
    return with_stored_split(with_stored_surrogate(plain))


def has_old_settings(values: Mapping[str, Any]) -> bool:
    """Whether a layer has anything to translate."""
    paths = (*MOVED, *RENAMED, "server_opt.decay", "server_opt.before.decay")
    return (
        any(_get(values, path) is not ABSENT for path in paths if path != "payload.up")
        or _get(values, "payload.up") in UPLOADS
        or _get(values, "stop.stall.on") == "acc"
    )


def new_path(path: str) -> str:
    """Return today's dotted path of a setting, such as `method.perturb.probes`."""
    path = RENAMED.get(path, path)
    for name in sorted(MOVED.keys() - {"payload.up"}, reverse=True):
        if f"{path}.".startswith(f"{name}."):
            return MOVED[name][0] + path.removeprefix(name)
    return path


def without_decay(
    step: Any, rounds: int | None = None, warn: Callable[[str, str], None] = deprecated
) -> Any:
    """Translate `decay` of the server's `sgd`. rounds: those of the lower layers."""
    if not isinstance(step, Mapping) or (decay := step.get("decay")) not in ("none", "round"):
        return step
    warn("server_opt.decay", "server_opt.rounds")
    if decay == "none" and step.get("rounds") not in (None, DECAY_ROUNDS):
        raise ConfigError("`rounds` has no effect with `decay: none`", "remove `decay`")
    rounds = step.get("rounds", rounds or DECAY_ROUNDS) if decay == "round" else None
    return _set(step, "decay", ABSENT) | {"rounds": rounds}


def _with_estimator(merged: Plain, estimator: str, written: Plain, where: str) -> Plain:
    """Choose the method by its estimator. Unlike `method`, that keeps the server's policies."""
    wanted, current = BACKPROP if estimator == BACKPROP else FORWARD, _type(merged, "method")
    if wanted == current:
        return merged
    if current not in (FORWARD, BACKPROP) or "type" in _mapping(written.get("method")):
        raise ConfigError(
            f"`estimator: {estimator}`{where} contradicts `method: {current}`", "remove `estimator`"
        )
    method = _mapping(merged.get("method"))
    bins = {key: method[key] for key in ("batch_size", "max_bins") if key in method}
    return SERVER | merged | {"method": {"type": wanted} | bins | _mapping(written.get("method"))}


def _without_idle_defaults(layer: Plain) -> Plain:
    for path, (types, default) in OF_TYPES.items():
        kind = _get(layer, f"{path.partition('.')[0]}.type")
        if kind not in (ABSENT, *types) and _get(layer, path) == default:
            layer = _set(layer, path, ABSENT)
    if layer.get("partition") == {"type": "uniform", "alpha": 1.0}:
        return _set(layer, "partition.alpha", ABSENT)
    return layer


def _refuse_both(layer: Plain, old: str, new: str, where: str) -> None:
    if _get(layer, new) is not ABSENT:
        raise _both(old, new, where)


def _both(old: str, new: str, where: str) -> ConfigError:
    what = f"`{old}` and `{new}`{where} are the old and the new spelling of one setting"
    return ConfigError(what, f"remove `{old}`")


def _owner(name: str) -> str:
    return MOVED[name][0].partition(".")[0]


def _applies(name: str, merged: Plain) -> bool:
    return MOVED[name][1] in (None, _type(merged, _owner(name)))


def _type(values: Plain, owner: str) -> Any:
    chosen = values.get(owner)
    if isinstance(chosen, BaseModel | type):
        return getattr(chosen, "type", chosen)
    return _mapping(chosen).get("type", DEFAULT_TYPES[owner])


def _is_within(value: Any, default: Any) -> bool:
    if isinstance(value, Mapping | BaseModel) and isinstance(default, Mapping):
        return all(default.get(key, ABSENT) == each for key, each in dict(value).items())
    return bool(value == default)


def _mapping(value: Any) -> Plain:
    if isinstance(value, str):
        return {"type": value}
    return dict(value) if isinstance(value, Mapping) else {}


def _get(values: Any, path: str) -> Any:
    for key in path.split("."):
        values = values.get(key, ABSENT) if isinstance(values, Mapping) else ABSENT
    return values


def _set(values: Mapping[str, Any], path: str, value: Any) -> Plain:
    """Return a copy with a value at a dotted path, or without that key if it is ABSENT."""
    key, _, rest = path.partition(".")
    value = _set(values[key], rest, value) if rest else value
    return {name: each for name, each in {**values, key: value}.items() if each is not ABSENT}
