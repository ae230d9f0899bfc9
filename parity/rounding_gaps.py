"""Tells whether two runs of an exact pair differ only by rounding.

Processors, GPUs and versions of libraries sum in different orders, so their last bits differ. A
mistake can be small too. So a difference counts as rounding only if all of this holds:

- the runs record different hosts, a GPU, or stacks with `allow_rounding`. Otherwise any difference
  is a mistake;
- they have the same condition and data, and made the same decisions;
- no check has failed but those that compare computed numbers;
- the last models are closer than the tolerance, as a share of how far training has moved them.
  Against the size of the weights, a wrong learning rate would vanish in a pretrained model;
- so are all losses, norms and variances on the way. Two learning rates can end in one optimum;
- so is the norm of each single update. The mean of a large cohort would hide a wrong one.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from math import inf, sqrt

import numpy as np
import orjson
import polars as pl
from numpy.typing import NDArray

from flame.config.wording.terms import cycle_name
from flame.store.identity import in_one_form
from flame.store.provenance import host_differences, origin_of
from flame.store.rundir import MOVED
from flame.telemetry.checksums import intact
from flame.tensors import safetensors_codec
from flame.vectors import from_bfloat16, vector
from parity.run_pair import Pair, Run
from parity.rungs.cohort_sequence import CADENCE, STAMPS

TOLERANCE = 1e-3
"""A tenth of what a learning rate does that is 1 % off."""
COMPUTED = frozenset({"I0", "L1", "V2", "V2b", "F13", "G1", "G3", "C1", "C2"})
"""Rungs that demand equal bits of computed numbers. `_numbers` covers what they compare."""
FLIPPED = 2
"""Test samples that may lie so close to a boundary that rounding changes their class."""
SMALLEST_NORM = 0.1
"""Updates count as at least this share of the median one. A smaller one is mostly rounding."""


@dataclass(frozen=True, slots=True)
class RoundingGap:
    """How far apart the results of two different hosts are.

    hosts: how the hosts differ, in words.
    cycle: the first one whose results differ.
    largest: the largest difference of a weight in the last models; None if they can't be compared.
    share, of: the largest relative difference, and of what. It is held against `tolerance`.
    why_not: why it isn't just rounding; None if it is.
    """

    hosts: str
    cycle: int
    largest: float | None
    share: float | None
    of: str
    tolerance: float
    why_not: str | None
    word: str = "cycle"

    def __str__(self) -> str:
        place = cycle_name(self.word, self.cycle)
        if self.largest is None or self.share is None:
            return f"from {place} on"
        return (
            f"from {place} on: weights by at most {self.largest:.1e}, {self.of} by a"
            f" share of {self.share:.1e} (tolerance {self.tolerance:g})"
        )


def host_difference(pair: Pair, names: tuple[str, str] = ("real", "sim")) -> str | None:
    """Say why the hosts of a pair may round differently; None if nothing suggests that."""
    real, sim = map(_hosts, pair.runs)
    found = [
        f"{name} {real[name]} ({names[0]}) against {sim[name]} ({names[1]})"
        for name in real
        if real[name] != sim[name]
    ]
    if not found and pair.runs[1].dir.world.executor:  # only its origin has the hosts of Ray
        found += host_differences(*(origin_of(run.dir).hosts for run in pair.runs))
    if not found and real["device"] != "cpu":
        return f"both computed on {real['device']}"
    return "; ".join(found) or None


def _hosts(run: Run) -> dict[str, str]:
    meta = run.frame("run_meta")
    columns = {name: meta[name] for name in ("processor", "kernels", "device")} | {
        name: meta["libraries"].str.json_path_match(f"$.{name}")
        for name in ("torch", "numpy", "transformers")
    }
    return {
        name: " and ".join(column.fill_null("not recorded").unique().sort())
        for name, column in columns.items()
    } | {"gradients": "stacked" if _rounds_in_stacks(run) else "one by one"}


def _rounds_in_stacks(run: Run) -> bool:
    if not run.dir.world.allow_rounding:
        return False
    return run.frame("step_timing")["counts"].str.json_path_match("$.stacks").count() > 0


def gap_of(pair: Pair, failed: Collection[str], cycle: int, tolerance: float) -> RoundingGap | None:
    """Measure the gap; None if the hosts are alike.

    failed: codes of the rungs that found a difference.
    """
    hosts = host_difference(pair)
    if hosts is None:
        return None
    weights = _weights_gap(pair)
    if weights is None:
        why = "their last models can't be compared"
        return RoundingGap(hosts, cycle, None, None, "", tolerance, why, pair.word)
    largest, moved = weights
    shares, why_not = {"what training changed": moved}, _other_difference(pair, failed)
    if why_not is None:
        shares |= dict(_shares(pair)) | _update_shares(pair)
    of = max(shares, key=lambda name: shares[name])
    if why_not is None and shares[of] > tolerance:
        why_not = "that is over the tolerance, which `--rounding` sets"
    if why_not is None and not largest:
        why_not = "the models are equal, and only their records differ"
    return RoundingGap(hosts, cycle, largest, shares[of], of, tolerance, why_not, pair.word)


def _other_difference(pair: Pair, failed: Collection[str]) -> str | None:
    if not pair.real.dir.pairs_with(pair.sim.dir):
        return "their conditions differ"
    data = [digest for run in pair.runs for digest in run.frame("run_meta")["data"]]
    if len({*in_one_form([run.dir for run in pair.runs], data)}) > 1:
        return "their data or frozen weights differ"
    if _decisions(pair.real) != _decisions(pair.sim):
        return "their decisions differ"
    return None if COMPUTED.issuperset(failed) else "other checks have failed too"


def _decisions(run: Run) -> tuple[object, ...]:
    return (
        run.rounds.select("cycle", "stamp_ns", "state", *CADENCE).rows(),
        run.members.select("cycle", "trainer", "id", "staleness", *STAMPS).rows(),
        run.ending,
    )


def _weights_gap(pair: Pair) -> tuple[float, float] | None:
    """Return the largest difference of a weight, and the distance of the last models as a share of
    their distance from the first one; None if a file is missing, or the runs got differently far.
    """
    models, notes = (
        [file for run in pair.runs for file in intact(run.dir.path, name)]
        for name in ("model.safetensors", MOVED)
    )
    if len(models) < 2 or not notes or pair.real.rounds.height != pair.sim.rounds.height:
        return None
    real, sim = (safetensors_codec.unpack(file.read_bytes()) for file in models)
    largest = squares = 0.0
    for name in sorted(real.keys() & sim.keys()):  # releases wrote tied weights only once
        if real[name].shape != sim[name].shape:
            return None
        one, two = (vector(from_bfloat16(side[name], "float32")) for side in (real, sim))
        apart = _apart(one.astype(np.float64), two.astype(np.float64))
        largest, squares = max(largest, apart.max(initial=0.0)), squares + np.square(apart).sum()
    moved = min(orjson.loads(file.read_bytes())["moved"] or 0.0 for file in notes)
    return float(largest), _share(sqrt(squares), moved)


def _shares(pair: Pair) -> Iterator[tuple[str, float]]:
    """Yield the largest difference of each computed number, as a share of its largest value."""
    real, sim = map(_numbers, pair.runs)
    for name in sorted(real.keys() & sim.keys()):
        one, two = (side[name].cast(pl.Float64).to_numpy() for side in (real, sim))
        if one.shape != two.shape:
            yield name, inf
            continue
        apart = _apart(one, two)
        if name == "the score" and one.size:
            apart -= FLIPPED / pair.real.frame("agg_eval")["samples"].to_numpy()
        yield name, _share(apart.max(initial=0.0), np.nanmax(abs(one), initial=0.0))


def _update_shares(pair: Pair) -> dict[str, float]:
    """Return for each client the largest difference in the norm of an update.

    It is a share of that client's largest norm, since another one's may be far larger.
    """
    if any(run.level != "full" for run in pair.runs):
        return {}
    real, sim = (
        run.frame("trainer_round", "id", "delta_norm").select("id", "delta_norm").unique()
        for run in pair.runs
    )
    updates = pair.real.accepts("id", "trainer").join(real, on="id").join(sim, on="id")
    if updates.is_empty():
        return {}
    one, two = (updates[name].to_numpy() for name in ("delta_norm", "delta_norm_right"))
    sizes = pl.Series(np.nan_to_num(one, nan=0.0, posinf=0.0))
    by_client = (
        updates.with_columns(apart=_apart(one, two), size=sizes)
        .group_by("trainer")
        .agg(pl.max("apart", "size"))
        .sort("trainer")
    )
    smallest = SMALLEST_NORM * float(np.median(sizes))
    return {
        f"the norm of an update of `{client}`": _share(apart, max(size, smallest))
        for client, apart, size in by_client.rows()
    }


def _numbers(run: Run) -> dict[str, pl.Series]:
    evaluations = run.frame("agg_eval")
    found = {
        "the variance": run.rounds["variance"],
        "the norm of a step": run.rounds["grad_norm"],
        "a weight in a cohort": run.members["rate"],
        "the test loss": evaluations["loss"],
        "the score": evaluations["score"],
    }
    if run.level == "full":
        updates = run.accepts("loss", "utility", "rate").drop("cycle")
        found |= {f"the {column.name} of an update": column for column in updates}
    return found


def _apart(one: NDArray[np.float64], two: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the absolute differences. A missing value equals only another one."""
    with np.errstate(invalid="ignore"):
        apart = np.nan_to_num(abs(one - two), nan=inf, posinf=inf)
    return np.where((one == two) | (np.isnan(one) & np.isnan(two)), 0.0, apart)


def _share(part: float, whole: float) -> float:
    return float(part / whole) if whole else inf if part else 0.0
