"""The same K and C in every cycle."""

from collections.abc import Sequence
from typing import Literal

from flame.policies.policy import Policy
from flame.policies.sizes.view import Sizes, SizesView
from flame.policies.traits import Trait, declares


@declares(Trait.DP_SAFE)
class Static(Policy):
    """K = `buffer_size`, C = `concurrency`."""

    type: Literal["static"] = "static"

    def sample(self, view: SizesView, state: None) -> tuple[Sizes, None]:
        return view.start, state

    def possible(self, start: Sizes, clients: int) -> Sequence[Sizes]:
        return (start,)

    def misfit(self, start: Sizes, clients: int) -> str | None: ...
