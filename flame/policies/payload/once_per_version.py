"""Weights once per client and model version (FluxTune)."""

from typing import Literal

from flame.core.messages import Payload
from flame.policies.payload.rules import DownRule, Shelf
from flame.policies.traits import Trait, declares


@declares(Trait.DP_SAFE)
class OncePerVersion(DownRule):
    """Send `none` if the client was already sent this version."""

    type: Literal["once_per_version"] = "once_per_version"

    def payload(self, held: int | None, shelf: Shelf) -> Payload:
        return Payload("none") if held == shelf.version else shelf.full()
