"""Reports an invalid condition or file as a ConfigError."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from pydantic import BaseModel, ValidationError

from flame.errors import ConfigError
from flame.policies.setting_aliases import shown_path
from flame.policies.validation_errors import Place, explain

POLICIES = (
    "method",
    "loop",
    "streaming",
    "fine_tune",
    "refill",
    "over_select",
    "deadline_s",
    "stragglers",
    "dropouts",
    "select",
    "staleness",
    "rate",
    "commit",
    "payload",
    "aggregate",
    "server_opt",
    "awareness",
    "sizes",
)
"""The fields that make up a baseline."""


@contextmanager
def explaining(
    model: type[BaseModel], data: Any, where: Callable[[Place], str] = lambda place: ""
) -> Iterator[None]:
    """Raise a ValidationError of this block as the ConfigError that `explain` makes of it."""
    try:
        yield
    except ValidationError as error:
        found = explain(error, model, data, where)
        raise ConfigError(
            re.sub(r"^`([\w.]+)`", _with_both_names, found.what), found.hint
        ) from None


def _with_both_names(quoted: re.Match[str]) -> str:
    usual = shown_path(quoted[1])
    return quoted[0] if usual == quoted[1] else f"`{usual}` or {quoted[0]}"
