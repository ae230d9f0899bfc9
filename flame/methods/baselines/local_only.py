"""Training without any sharing, the usual reference for personalised methods."""

from collections.abc import Collection
from typing import Literal

from flame.methods.baselines.fedbn import FedBn
from flame.vectors import Layout


class LocalOnly(FedBn):
    """Each client keeps its whole model, and trains it further whenever it is selected.

    All start from the same weights. The server's model never changes, so report `held_out`.
    """

    type: Literal["local_only"] = "local_only"  # type: ignore[assignment]
    shares: Literal["samples", "uniform"] = "samples"

    def personal(self, layout: Layout) -> Collection[str]:
        """Return all tensors."""
        return layout.names
