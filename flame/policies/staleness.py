"""Which updates are too old to be accepted, and how staleness is measured.

Staleness s, which rates use and telemetry reports, counts commits by default. Within a bin the
model version doesn't change, so neither does s, however many cycles the bin takes. Two other units
include that time:

    version   commits since the update's model version
    cycle     cycles closed since its dispatch
    stamp     simulated seconds since its dispatch; a fresh update has its own duration, not 0

The rules below look at version and iteration, whatever the unit.
"""

from typing import Annotated, Literal, Protocol

from flame.core.progress import Progress
from flame.core.time import in_seconds
from flame.policies.plugins import slot
from flame.policies.policy import Policy

Unit = Literal["version", "cycle", "stamp"]


class StalenessRule(Protocol):
    """Base class of a staleness rule."""

    def refusal(self, version: int, iteration: int, at: Progress) -> str | None:
        """Return why an update made at (version, iteration) is rejected now; None if it is
        accepted.
        """
        ...


class Accept(Policy):
    """Accept every update."""

    type: Literal["accept"] = "accept"

    def refusal(self, version: int, iteration: int, at: Progress) -> str | None:
        return None


class SameBin(Policy):
    """Accept updates of the current model version."""

    type: Literal["same_bin"] = "same_bin"

    def refusal(self, version: int, iteration: int, at: Progress) -> str | None:
        return (
            None
            if version == at.model_version
            else f"version {version} is not the current {at.model_version}"
        )


class Exact(SameBin):
    """Accept updates of the current model version and iteration."""

    type: Literal["exact"] = "exact"  # type: ignore[assignment]

    def refusal(self, version: int, iteration: int, at: Progress) -> str | None:
        late = (
            None
            if iteration == at.iteration
            else f"iteration {iteration} is not the current {at.iteration}"
        )
        return super().refusal(version, iteration, at) or late


Staleness = Annotated[Accept | SameBin | Exact, *slot("staleness rule", StalenessRule)]


def age(unit: Unit, progress: Progress, now: int, *, version: int, cycle: int, stamp: int) -> float:
    """Return the staleness s of an update.

    progress, now: the present state, and stamp in ns.
    version, cycle, stamp: of its assignment.
    """
    if unit == "stamp":
        return in_seconds(now - stamp)
    return progress.cycle - cycle if unit == "cycle" else progress.model_version - version
