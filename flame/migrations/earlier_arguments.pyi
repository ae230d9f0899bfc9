"""The switches for old runs that `Condition(...)` accepts, for editors and type checkers."""

from dataclasses import dataclass
from typing import Literal, TypedDict

@dataclass  # as for `ConditionArguments`
class EarlierArguments(TypedDict, total=False):
    selectors: Literal["published", "simplified", "legacy"]
    buffers: Literal["by_method", "mean", "legacy"]
    local_step: Literal["same", "by_hook", "legacy"]
    merging: Literal["checked", "unchecked", "legacy"]
    inference: Literal["verified", "by_shape", "legacy"]
    last_layer: Literal["applied", "listed", "legacy"]
    frozen_weights: Literal["loaded", "ignored", "legacy"]
    timing: Literal["corrected", "legacy"]
    departures: Literal["corrected", "legacy"]
    participation: Literal["corrected", "legacy"]
    accounting: Literal["corrected", "legacy"]
    forward_mode: Literal["corrected", "legacy"]
