"""FwdLLM's guided perturbation: of several candidates, the one closest to the last committed
direction.

For each tensor, the candidate with the largest cosine to u is kept. FwdLLM draws 10 m candidates
for a cohort of m clients and gives client j the j-th best. Here each client draws 10 and keeps
one, as the original FluxTune does. The estimate is biased, mainly by the last term below,
because all tensors share one slope. e_t is the direction of u in tensor t, and z the largest of ten
standard normals (E z = 1.539, E z^2 = 2.71):

    E ghat_t = g_t + (E z^2 - 1) <g_t, e_t> e_t + (E z)^2 (sum over s != t of <g_s, e_s>) e_t

Used for odd bins from version 1 on, including their later iterations.
"""

from typing import Literal

import numpy as np
from pydantic import PositiveInt

from flame.methods.forward_gradient.perturb.random_directions import (
    Distribution,
    direction,
    directions,
    inner_products,
)
from flame.methods.forward_gradient.perturb.rule import (
    Choice,
    Combined,
    PerturbRule,
    Wide,
    one_of,
)
from flame.vectors import Layout, Vector


class Guided(PerturbRule):
    """One probe, composed of the best of `candidates` for each tensor, by cosine to u.

    candidates: the perturbations that are drawn to choose from.
    distribution: the distribution of a perturbation's entries.
    """

    type: Literal["guided"] = "guided"
    candidates: PositiveInt = 10
    distribution: Distribution = "gaussian"

    def wants_direction(self, version: int, bin: int) -> bool:
        """True for odd bins from version 1 on."""
        return version >= 1 and bin % 2 == 1

    @property
    def measured_probes(self) -> int | None:
        return 1

    def draw(self, seed: int, layout: Layout, towards: Vector | None) -> Wide:
        """Return the probe, (1, p).

        towards: u (p,); None if there is none, and then the first candidate is used.
        """
        if towards is None:
            return direction(seed, 0, layout.size, self.distribution)[None]
        drawn = directions(seed, self.candidates, layout.size, self.distribution)
        return _compose(drawn, layout, self._pick(drawn, layout, towards))

    def combine(self, seed: int, slopes: Wide, probes: Wide) -> Combined:
        return one_of(slopes, probes, 0)

    def choice(
        self, seed: int, layout: Layout, towards: Vector | None, index: int | None
    ) -> Choice:
        """Return the candidate that was kept for each tensor; the server may no longer have
        u.
        """
        if towards is None:
            return (0,) * len(layout.names)
        return self._pick(
            directions(seed, self.candidates, layout.size, self.distribution), layout, towards
        )

    def rebuild_probes(self, seed: int, layout: Layout, choice: Choice) -> Wide:
        return _compose(
            directions(seed, max(choice) + 1, layout.size, self.distribution), layout, choice
        )

    def upload_shape(self, layout: Layout) -> tuple[int, int]:
        return 1, len(layout.names)

    def random_count(self, layout: Layout) -> int:
        return self.candidates * layout.size

    def is_valid(self, seed: int, layout: Layout, scalars: int, choice: Choice) -> bool:
        return super().is_valid(seed, layout, scalars, choice) and max(choice) < self.candidates

    def _pick(self, drawn: Wide, layout: Layout, towards: Vector) -> Choice:
        return tuple(self._nearest(drawn[:, part], towards[part]) for _, part, _ in layout.slices())

    @staticmethod
    def _nearest(candidates: Wide, towards: Vector) -> int:
        if candidates.dtype == np.float32:  # a float64 copy would take longer than the draw
            squares = np.einsum("kp,kp->k", candidates, candidates)
            return int(np.argmax(inner_products(candidates, towards) / np.sqrt(squares)))
        dots = np.add.reduce(candidates * towards.astype(np.float64), axis=1)
        lengths = np.sqrt(np.add.reduce(candidates * candidates, axis=1))
        return int(np.argmax(dots / lengths))


def _compose(drawn: Wide, layout: Layout, choice: Choice) -> Wide:
    """Compose a probe (1, p) from the chosen candidate of each tensor. drawn: (candidates, p)."""
    probe = np.empty((1, layout.size))
    for (_, part, _), kept in zip(layout.slices(), choice, strict=True):
        probe[0, part] = drawn[kept, part]
    return probe
