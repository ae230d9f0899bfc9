"""What becomes of an attribute that a user's class has without an annotation."""

from collections.abc import Mapping
from inspect import isfunction
from typing import Annotated, Any, ClassVar

from pydantic import BaseModel, Field
from pydantic.fields import FieldInfo

from flame.errors import ALIKE, ConfigError, nearest
from flame.policies.setting_index import candidates
from flame.system.annotations import annotations_of
from flame.system.warning import warn_user

PLAIN = (bool, int, float, str, tuple, list, dict)


def settle_unannotated(kind: type[BaseModel]) -> None:
    """Make each the default of the inherited setting with its name, or raise ConfigError.

    This runs before pydantic collects the fields of a new class, which needs pydantic 2.14.
    """
    inherited: dict[str, FieldInfo] = {}
    for base in reversed(kind.__bases__):
        inherited |= getattr(base, "model_fields", {})
    annotations: dict[str, Any] = annotations_of(kind)
    known = {*annotations, *kind.__class_vars__, "model_config"}
    for name, value in vars(kind).items():
        if name in known or name.startswith("_"):
            continue
        field = inherited.get(name) if name != "type" else None
        if field is None and name == "lower_is_better" and isinstance(value, Mapping):
            annotations[name] = ClassVar  # the directions of what a plug-in logs
            continue
        if field is None and name == "wants_labels":
            annotations[name] = ClassVar  # no setting, since `online` just needs them
            continue
        if field and isfunction(value) and "Callable" not in str(field.annotation):
            warn_user(
                f"`{kind.__name__}.{name}` is a function, but that name is reserved for a setting;"
                f" rename it, or give the setting a value{candidates(name, by_meaning=False)}"
            )
        elif not _is_value(kind, value):
            continue
        if field is None:
            raise _refusal(kind, name, value, [*inherited, *kind.__class_vars__])
        checked = Field(validate_default=True, discriminator=field.discriminator)
        annotations[name] = Annotated[field.rebuild_annotation(), checked]
    kind.__annotations__ = annotations


def _is_value(kind: type[BaseModel], value: Any) -> bool:
    """Functions, what decorators make of them, aliases and inner classes need no annotation."""
    return not (
        hasattr(value, "__get__")
        or type(value).__module__.startswith(("functools", "typing", "pydantic._internal"))
        or isinstance(value, kind.model_config.get("ignored_types", ()))
        or (isinstance(value, type) and value.__qualname__.startswith(f"{kind.__qualname__}."))
    )


def _refusal(kind: type, name: str, value: Any, settings: list[str]) -> ConfigError:
    what = f"`{kind.__name__}.{name}` has no annotation, and overrides no setting"
    if isfunction(getattr(kind.__base__, name, None)):
        return ConfigError(what, f"flame calls a function of this name; write `def {name}(...)`")
    if type(value) in PLAIN:
        text = repr(value) if len(repr(value)) < 40 else "..."
        remedy = f"For a setting of your own, write `{name}: {type(value).__name__} = {text}`"
        if name == "lower_is_better":
            remedy = f'For a logged number, write a dict, as in `{{"server_cos": True}}`. {remedy}'
    else:
        remedy = f"For a constant of your own, write `{name}: typing.ClassVar = ...`"
        remedy += called_functions(kind)
    meant = candidates(name, by_meaning=False)
    return ConfigError(what, nearest(name, settings, ALIKE) + remedy + meant)


def called_functions(kind: Any) -> str:
    """Return a new line with the functions that a class may define, if its base names them."""
    listed = ", ".join(f"{name}()" for name in kind._functions_to_write())
    return listed and f"\n  flame calls {listed}"
