"""Each job probes only a share of the trainable tensors (SPRY: Panchal et al., NeurIPS
2024).

    v = 0 outside share s,   ghat = S d v,   E[ghat] = S P_s g

P_s projects on the coordinates of share s, of S shares. Shares are runs of neighbouring tensors in
theta's order: of T tensors, tensor i is in share floor(i S / T). Job number n gets share n
modulo S, so any S successive jobs cover every tensor.

The factor S: in the mean over n uploads, each coordinate appears in only n / S of them. With the
factor, the mean over a cohort that covers all shares is an unbiased gradient, and so is every mean
in expectation over the turns. Without it G would be g / S. SPRY's server averages each layer over
the clients that had it, which is the same if each share was assigned equally often.

The benefit is on the device, which computes tangents of its share alone. The variance of a cohort's
mean stays the same: p / S coordinates, each seen by 1 / S of the uploads. With one gaussian probe
for each share, it is the sum of (p_s + 1) ||g_s||^2 over the shares. A variance gate compares
the two halves of a pool, and shares look like disagreement to it. So thresholds tuned for other
perturbations don't apply.

The share is the seed modulo S (`assign_seed`), so it needn't be sent.
"""

from dataclasses import replace
from typing import Annotated, Literal

import numpy as np
from pydantic import Field

from flame.errors import ConfigError
from flame.methods.forward_gradient.perturb.best_of import BestOf
from flame.methods.forward_gradient.perturb.guided import Guided
from flame.methods.forward_gradient.perturb.mean_of import MeanOf, Single
from flame.methods.forward_gradient.perturb.rule import Choice, Combined, PerturbRule, Wide
from flame.policies.plugins import slot
from flame.vectors import Layout, Vector

Whole = Annotated[
    BestOf | Guided | MeanOf | Single,
    *slot("perturbation", PerturbRule, "flame.methods.PerturbRule"),
]


class Split(PerturbRule):
    """Probes a share of the tensors.

    shares: S, at most the number of trainable tensors.
    of: the perturbation to use within a share.
    """

    type: Literal["split"] = "split"
    shares: Annotated[int, Field(ge=1, le=256)]
    of: Whole = Single()

    @property
    def effective_probes(self) -> float:
        """Same as the inner one's: an upload has only p / S coordinates, but the factor S makes up
        for it.
        """
        return self.of.effective_probes

    def assign_seed(self, seed: int, turn: int) -> int:
        """Return a 64-bit seed whose remainder modulo S is the share. 56 bits come from `seed`."""
        return (seed >> 8) * self.shares + turn % self.shares

    def wants_direction(self, version: int, bin: int) -> bool:
        return self.of.wants_direction(version, bin)

    @property
    def measured_probes(self) -> int | None:
        return self.of.measured_probes

    def draw(self, seed: int, layout: Layout, towards: Vector | None) -> Wide:
        """Return the inner probes of the share, (P, p), zero outside."""
        alone, where = self._share_layout(seed, layout)
        return _embed(self.of.draw(seed, alone, _within(towards, where)), where, layout)

    def combine(self, seed: int, slopes: Wide, probes: Wide) -> Combined:
        """Return the inner upload times S."""
        return self.of.combine(seed, slopes, self.shares * probes)

    def choice(
        self, seed: int, layout: Layout, towards: Vector | None, index: int | None
    ) -> Choice:
        alone, where = self._share_layout(seed, layout)
        return self.of.choice(seed, alone, _within(towards, where), index)

    def rebuild_probes(self, seed: int, layout: Layout, choice: Choice) -> Wide:
        """Return the inner probes times S, zero outside the share."""
        alone, where = self._share_layout(seed, layout)
        return self.shares * _embed(self.of.rebuild_probes(seed, alone, choice), where, layout)

    def upload_shape(self, layout: Layout) -> tuple[int, int]:
        return max(
            self.of.upload_shape(self._share_layout(number, layout)[0])
            for number in range(self.shares)
        )

    def random_count(self, layout: Layout) -> int:
        """Return the inner one's count for the most expensive share."""
        return max(
            self.of.random_count(self._share_layout(number, layout)[0])
            for number in range(self.shares)
        )

    def is_valid(self, seed: int, layout: Layout, scalars: int, choice: Choice) -> bool:
        return self.of.is_valid(seed, self._share_layout(seed, layout)[0], scalars, choice)

    def share(self, seed: int, layout: Layout) -> slice:
        """Return the tensors of a share, by number: those i with floor(i S / T) = seed mod S.

        Raises ConfigError if there are more shares than tensors.
        """
        tensors, number = len(layout.names), seed % self.shares
        if self.shares > tensors:
            raise ConfigError(
                f"`perturb.shares` is {self.shares}, but the model has only {tensors} trainable"
                " tensors",
                f"use at most {tensors}, or make more of the model trainable",
            )
        return slice(-(-number * tensors // self.shares), -(-(number + 1) * tensors // self.shares))

    def _share_layout(self, seed: int, layout: Layout) -> tuple[Layout, slice]:
        """Return the layout of a share, and its place in theta."""
        share = self.share(seed, layout)
        places = [part for _, part, _ in layout.slices()][share]
        return replace(layout, names=layout.names[share], shapes=layout.shapes[share]), slice(
            places[0].start, places[-1].stop
        )


def _within(towards: Vector | None, where: slice) -> Vector | None:
    return None if towards is None else towards[where]


def _embed(inner: Wide, where: slice, layout: Layout) -> Wide:
    """Return the probes (k, p), zero outside `where`."""
    probes = np.zeros((len(inner), layout.size))
    probes[:, where] = inner
    return probes
