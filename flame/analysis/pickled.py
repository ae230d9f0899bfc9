"""Lets the parts of a table be unpickled that an earlier release has pickled."""

from typing import Any


class GainsFields:
    """The base of a dataclass whose new fields come last, and have defaults."""

    def __setstate__(self, state: dict[str, Any] | list[Any]) -> None:
        # Up to release 0.12 these classes had slots, whose state is a list.
        names = vars(type(self))["__dataclass_fields__"]
        vars(self).update(state if isinstance(state, dict) else zip(names, state, strict=False))
