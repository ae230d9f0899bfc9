"""Random directions that depend only on (seed, index).

NumPy's Philox is counter-based: each probe has its own counter block. So probes have the same bits
if they are drawn one by one, in chunks or in another process. Generators of torch can't do that.
`gaussian16` gets the same from PCG64DXSM, which is faster, and can jump to any place of its stream.
"""

from functools import cache
from statistics import NormalDist
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from flame.vectors import Vector, blocks

Distribution = Literal["gaussian", "gaussian16", "rademacher", "sphere"]

QUANTILES = 1 << 16
PER_DRAW = 4
"""A draw of 64 bits chooses this many quantiles."""


def direction(seed: int, index: int, size: int, distribution: Distribution) -> NDArray[Any]:
    """Return probe `index` of `seed`: (size,) with E[v v^T] = I.

    gaussian: standard normal.
    gaussian16: one of 65 536 equally likely quantiles of it, in float32; much faster to draw.
    rademacher: random signs.
    sphere: uniform with norm sqrt(size).
    """
    if distribution == "gaussian16":
        return _draw_quantiles(seed, index, 1, size).reshape(size)
    probe = np.empty(size)
    _draw_into(probe, seed, index, distribution)
    return probe


def _draw_into(probe: NDArray[Any], seed: int, index: int, distribution: Distribution) -> None:
    generator = np.random.Generator(np.random.Philox(key=seed, counter=[0, 0, 0, index]))
    if distribution == "rademacher":
        probe[:] = generator.integers(0, 2, len(probe)) * 2 - 1
        return
    generator.standard_normal(out=probe)
    if distribution == "sphere":
        probe *= np.sqrt(len(probe) / np.add.reduce(probe * probe))


def directions(seed: int, count: int, size: int, distribution: Distribution) -> NDArray[Any]:
    """Return probes 0 to count - 1 of `seed`, (count, size)."""
    if distribution == "gaussian16":
        return _draw_quantiles(seed, 0, count, size)
    probes = np.empty((count, size))
    for index, probe in enumerate(probes):
        _draw_into(probe, seed, index, distribution)
    return probes


def inner_products(probes: NDArray[Any], vector: Vector) -> NDArray[np.float64]:
    """Return the product (k,) of each probe (k, p) with a vector (p,).

    Blocks are summed in float64, so the error doesn't grow with p. einsum uses no BLAS, whose bits
    depend on its threads.
    """
    total = np.zeros(len(probes))
    for part in blocks(len(vector)):
        total += np.einsum("kp,p->k", probes[:, part], vector[part])
    return total


def _draw_quantiles(seed: int, first: int, count: int, size: int) -> NDArray[np.float32]:
    """Return `count` probes from number `first` on, (count, size)."""
    draws_per_probe = -(-size // PER_DRAW)
    values, quantiles = np.empty(count * draws_per_probe * PER_DRAW, np.float32), _quantiles()
    generator = np.random.PCG64DXSM(seed)
    generator.advance(first * draws_per_probe)
    for block in map(values.__getitem__, blocks(len(values))):
        chosen = generator.random_raw(len(block) // PER_DRAW).view("<u2")
        quantiles.take(chosen, out=block, mode="wrap")  # the default mode copies `out`
    return values.reshape(count, -1)[:, :size]


@cache
def _quantiles() -> NDArray[np.float32]:
    inverse = NormalDist().inv_cdf
    return np.array([inverse((rank + 0.5) / QUANTILES) for rank in range(QUANTILES)], np.float32)
