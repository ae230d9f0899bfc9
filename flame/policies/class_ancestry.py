"""What a user's class derives from, and what it changes.

How a class is treated should follow from what it defines, not from where it is written. One that
only has other defaults does just what its built-in parent does.
"""

from inspect import get_annotations, isabstract, isfunction
from operator import is_not
from typing import Any, cast

from pydantic import BaseModel

from flame.policies.plugins import is_built_in
from flame.policies.policy import Policy

OF_PYDANTIC = ("__", "_abc_", "model_config", "model_post_init")
"""How the names begin that Python and pydantic add to every class."""


def parent_of(kind: type) -> type[Policy] | None:
    """Return the nearest class of flame's; None if a condition can't name that, as for a base."""
    ours = next(filter(is_built_in, kind.__mro__))
    if not issubclass(ours, Policy) or isabstract(ours) or "type" not in get_annotations(ours):
        return None
    return ours if ours.model_fields["type"].default else None


def own_members(kind: type) -> frozenset[str]:
    """Return the names of all that the user's code defines in a class, other than settings."""
    return frozenset(
        name
        for base in kind.__mro__
        if not (is_built_in(base) or base in Policy.__mro__)
        for name, value in vars(base).items()
        if not name.startswith(OF_PYDANTIC) or _is_written_in(base, name, value)
    )


def _is_written_in(kind: type, name: str, value: Any) -> bool:
    is_function = isfunction(value) and value.__qualname__ == f"{kind.__qualname__}.{name}"
    return name == "__traits__" or (is_function and "annotate" not in name)


def acting_class(kind: type) -> type:
    """Return the built-in parent of a class that changes nothing of it, and else the class."""
    if is_built_in(kind) or own_members(kind):
        return kind
    parent = parent_of(kind)
    if parent is None or not {*filter(is_built_in, kind.__mro__)} <= {*parent.__mro__}:
        return kind
    # flame looks up some settings that no base declares, such as `lower_is_better`.
    return kind if cast(Any, kind).model_fields.keys() - parent.model_fields.keys() else parent


def acting_type(policy: Any) -> str:
    """Return the `type` of its `acting_class`."""
    if ":" not in policy.type or (kind := acting_class(type(policy))) is type(policy):
        return str(policy.type)
    return str(cast(Any, kind).model_fields["type"].default)


def as_parent[Settings: BaseModel](policy: Settings) -> Settings:
    """Return an object of its `parent_of`, with the settings that this has."""
    parent = parent_of(type(policy))
    assert parent is not None
    settings = {name: getattr(policy, name) for name in parent.model_fields if name != "type"}
    return cast(Settings, parent.model_construct(policy.model_fields_set & {*settings}, **settings))


def as_acting[Settings: BaseModel](settings: Settings) -> Settings:
    """Return a condition or a policy with each class inside as its `acting_class`, for checks."""
    if acting_class(type(settings)) is not type(settings):
        settings = as_parent(settings)
    changed = {}
    for name, value in vars(settings).items():
        parts = value if isinstance(value, tuple) else (value,)
        if parts and all(isinstance(part, BaseModel) for part in parts):
            acting = (*map(as_acting, parts),)
            if any(map(is_not, acting, parts, strict=True)):
                changed[name] = acting if isinstance(value, tuple) else acting[0]
    if not changed:
        return settings
    copy = settings.model_copy()
    vars(copy).update(changed)  # `update` would count them as given
    return copy
