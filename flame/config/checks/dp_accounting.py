"""Privacy accounting for `aggregate: dp`, and checks for policies that would void the guarantee.

Epsilon limits what all models of a run together reveal about one client: whether its updates or
zeros were used. It doesn't cover the telemetry, which contains the losses of each client.

Nothing is safe unless it is declared so (`flame.policies.traits`). What isn't declared is refused.
"""

import os
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from pathlib import Path
from typing import Any, cast, get_args

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from flame.errors import ConfigError, Misfit
from flame.methods import Algorithm
from flame.methods.baselines.personal import Personal
from flame.methods.method import Method
from flame.methods.uploads import ANY_MODEL
from flame.policies.aggregate import DpMean
from flame.policies.class_ancestry import acting_class
from flame.policies.plugins import UnloadedPolicy, is_external, outside
from flame.policies.policy import Policy, name_of
from flame.policies.select import Poisson
from flame.policies.traits import Trait, UnderDp, has_trait

SECRET_BYTES = 16
VOIDS = "voids the guarantee of `aggregate: dp`: it may depend on what clients compute"
KNOWN_NOISE = "anyone who knows that seed can subtract the noise of `aggregate: dp`"
SECRET_FILE = "`aggregate.secret_file`, such as a file from `head -c 32 /dev/urandom`"
DECLARE = "if your class is safe, give it `@declares(Trait.DP_SAFE)` of `flame.policies.traits`"


def leak(condition: Any) -> Misfit | None:
    """Return what would void the guarantee of a condition; None if nothing does."""
    if not isinstance(condition.aggregate, DpMean):
        return None
    method = condition.method
    more = sorted(method.upload(ANY_MODEL).keys() - {"delta"})
    if more or type(method).merge is not Method.merge:
        what = f"sends `{more[0]}` too" if more else "takes more from the uploads than their mean"
        return Misfit(
            f"`aggregate: dp` only protects `delta`, but `method: {method.type}` {what}",
            "use `local_sgd` or `fedprox`",
        )
    if isinstance(method, Personal):
        return Misfit(
            f"`aggregate: dp` adds noise to the whole model, but with `method: {method.type}`"
            " clients keep a part of it",
            "use `local_sgd` or `fedprox`",
        )
    if (undeclared := next(_undeclared(condition), None)) is not None:
        return undeclared
    for change in condition.changes:
        if change.fields & {"select", "sizes"}:
            return Misfit(
                f"`aggregate: dp` needs a constant sampling rate, but the change at {change.cycle}"
                " gives another",
                "start a separate run instead",
            )
    return None


def _undeclared(settings: BaseModel, prefix: str = "") -> Iterator[Misfit]:
    """Yield a refusal for each setting in use, and each policy, that isn't declared safe."""
    values = vars(settings)
    for name, field in type(settings).model_fields.items():
        if name == "type" or UnderDp.SAFE in field.metadata:
            continue
        path, value = prefix + name, values[name]
        parts = value if isinstance(value, tuple) else (value,)
        is_group = parts and all(isinstance(part, BaseModel) for part in parts)
        if UnderDp.SAFE_IF_BUILT_IN in field.metadata:
            yield from _undeclared_classes(value, path)
        elif is_group and UnderDp.UNSAFE not in field.metadata:
            for part in parts:
                yield from _undeclared_in(part, path, field)
        elif value != field.get_default(call_default_factory=True, validated_data=values):
            yield Misfit(f"`{path}` {VOIDS}", "leave it out")


def _undeclared_in(part: BaseModel, path: str, field: FieldInfo) -> Iterator[Misfit]:
    if is_external(part):
        yield from _undeclared_classes(part, path)
    elif isinstance(part, Policy) and not has_trait(part, Trait.DP_SAFE):
        remedy = " or ".join(f"`{name}`" for name in _safe_choices(field.annotation))
        yield Misfit(f"`{path}: {name_of(part)}` {VOIDS}", f"use {remedy or 'another'}")
    else:
        yield from _undeclared(part, f"{path}.")


def _undeclared_classes(policy: BaseModel, path: str) -> Iterator[Misfit]:
    """Yield a refusal for each class of a user in a policy. A declaration covers its settings."""
    if isinstance(policy, Algorithm):  # its server is stopped if it reads a single reply
        return
    for part in filter(is_external, (policy, *outside(policy))):
        if not has_trait(part, Trait.DP_SAFE):
            yield Misfit(f"`{path}: {name_of(part)}` {VOIDS}", DECLARE)


def _safe_choices(annotation: Any) -> Iterator[str]:
    if isinstance(annotation, type) and has_trait(annotation, Trait.DP_SAFE):
        yield cast(type[Policy], annotation).model_fields["type"].default
    for inner in get_args(annotation):
        yield from _safe_choices(inner)


def poisson_rate(condition: Any) -> float:
    """Return q; 1 unless clients are sampled independently and none is planned to be replaced."""
    replaced = condition.population.leaves or condition.availability.abandon_s is not None
    replaced = replaced or condition.deadline_s is not None or condition.dropouts != "wait"
    is_poisson = acting_class(type(condition.select)) is Poisson
    return condition.select.rate if is_poisson and not replaced else 1.0


def summary(condition: Any, spent: float | None, rate: float, only_noise: int = 0) -> str:
    """Return the privacy spent, for the last line of a run.

    rate: the highest sampling rate of its commits. only_noise: how many had an empty draw.
    """
    rule, notes = condition.aggregate, [f"sampling rate at most {rate:.3g}"]
    if poisson_rate(condition) == 1:
        notes = ["sampling rate 1, as cohorts aren't Poisson"]
    if only_noise:
        notes.append(f"{only_noise} of the rounds drew nobody, and added only noise")
    if condition.start_from is not None:
        notes.append("with what `start_from` says that it has spent")
    if rule.delta * condition.clients >= 1:
        notes.append("a delta of 1 / N or more protects nobody")
    bound = "no bound on epsilon" if spent is None else f"epsilon {spent:.3g}"
    return f"; {bound} at delta {rule.delta:g} ({'; '.join(notes)})"


def has_known_noise(condition: Any) -> bool:
    """Whether the noise of a private run follows from its seed alone."""
    rule = condition.aggregate
    # Of a user's subclass of `DpMean`, a stored condition has only the settings.
    is_stored_dp = isinstance(rule, UnloadedPolicy) and hasattr(rule, "noise_multiplier")
    return (isinstance(rule, DpMean) or is_stored_dp) and not getattr(rule, "secret_file", None)


def read_secret(condition: Any) -> bytes | None:
    """Return the key in `aggregate.secret_file`; None if there is none. Raises ConfigError."""
    rule = condition.aggregate
    if not isinstance(rule, DpMean) or rule.secret_file is None:
        return None
    path = Path(rule.secret_file).expanduser()
    secret = path.read_bytes() if path.is_file() and os.access(path, os.R_OK) else b""
    if len(secret) < SECRET_BYTES:
        raise ConfigError(
            f"`aggregate.secret_file`: `{path}` isn't a readable file of {SECRET_BYTES} bytes or"
            " more",
            "make one with `head -c 32 /dev/urandom`; an earlier run needs the one that it had",
        )
    return blake2b(secret).digest()


def hidden_seed(condition: Any, seed: int, parts: Iterable[bytes]) -> int:
    """Return a seed that depends on the secret and on `parts`; without a secret, `seed`."""
    secret = read_secret(condition)  # never kept, so that no checkpoint has it
    if secret is None:
        return seed
    hasher = blake2b(f"{seed};".encode(), key=secret, digest_size=32)
    for part in parts:
        hasher.update(part)
    return int.from_bytes(hasher.digest())


def noise_seed(condition: Any, seed: int, uploads: Iterable[tuple[float, bytes]]) -> int:
    """Return the seed of a commit's noise, given the rate and the content of each upload.

    A secret seed depends on the uploads. Otherwise a fork, or a second try with another learning
    rate, would add the same noise to another sum, and their difference would have none.
    """
    rule = condition.aggregate
    if not isinstance(rule, DpMean):
        return seed
    scale = rule.norm, rule.noise_multiplier
    parts = (repr((scale, rate)).encode() + content for rate, content in uploads)
    return hidden_seed(condition, seed, parts)
