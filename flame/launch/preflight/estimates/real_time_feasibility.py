"""Checks whether this machine computes fast enough for the modelled delays (real runs in the exact
tier).

All assignments of a cohort start at the same time. Each worker runs its jobs one by one, earliest
due first, so the j-th job ends after j times the compute time. This must not exceed its modelled
delay D. Since it isn't known which C clients are selected, the check assumes the fastest ones,
which is the worst case.

That covers a single cohort. For a continuous load, the sum of compute time / D over the cohort,
plus evaluations, must be at most LOAD of the cores. If K and C may change, the check uses the
largest C and the shortest cycles.

If there are more workers than cores, they share the cores, and are treated as a single queue.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import NamedTuple

from flame.config.checks.ranges import SMALLEST_FACTOR
from flame.config.condition import Condition
from flame.core.time import in_seconds, seconds
from flame.fleet.work_durations import profiles, unit_delays
from flame.launch.preflight.estimates.measurements import LearnerFacts
from flame.policies.sizes import Sizes

LOAD = 0.7
"""Fraction of the worker cores that computations may use."""

SLOWER = [share * 10.0**-power for power in range(8) for share in (0.7, 0.5, 0.3, 0.2, 0.1)]
"""Shares of `delays.factor` that are tried if this machine is too slow."""


@dataclass(frozen=True, slots=True)
class Fit:
    """The result of the check.

    load: number of cores needed.
    room: number of cores available.
    late: the first job that misses its D: (D, end) in seconds.
    """

    load: float
    room: float
    late: tuple[float, float] | None

    @property
    def ok(self) -> bool:
        return self.late is None and self.load <= self.room

    def __str__(self) -> str:
        if self.late is not None:
            return f"a client that should take {self.late[0]:.3g} s would take {self.late[1]:.3g} s"
        return f"computing needs {self.load:.2f} of at most {self.room:.2f} cores"


def fit(
    condition: Condition, measured: LearnerFacts, workers: int, cores: int, remote: int = 0
) -> Fit:
    """Compare the measured compute times with the modelled delays.

    remote: workers on other hosts. Their speed is unknown, so their clients are left out.
    """
    devices, units = profiles(condition, measured.samples, measured.work), condition.method.units
    jobs = [
        JobDuration(
            devices[node].delay_ns,
            seconds(measured.unit_s * units(measured.samples[node], delay)),
        )
        for node, delay in unit_delays(condition, measured.samples, measured.work).items()
    ]
    evaluations = _evaluations(condition, [job.delay for job in jobs], measured.evaluate_s or 0.0)
    jobs = [job for place, job in enumerate(jobs) if place % (workers + remote) < workers]
    usable = max(1, min(workers, cores // condition.threads, len(jobs)))
    most = max(sizes.concurrency for sizes in condition.possible_sizes)
    cohort = min(most, len(jobs))
    queues = [jobs[first::workers] for first in range(min(workers, len(jobs)))]
    missed = [first_late(queue, 1, cohort) for queue in queues] + [first_late(jobs, usable, cohort)]
    late = min((found for found in missed if found is not None), default=None)
    load = evaluations + sum(job.compute / job.delay for job in sorted(jobs)[:cohort])
    return Fit(load, LOAD * usable, (in_seconds(late[0]), in_seconds(late[1])) if late else None)


def fitting_factor(
    condition: Condition, measured: LearnerFacts, workers: int, cores: int, remote: int = 0
) -> float | None:
    """Return a smaller `delays.factor` that fits; None if none does."""
    delays = condition.delays
    for share in SLOWER:
        factor = float(f"{share * delays.factor:.2g}")
        if factor < SMALLEST_FACTOR:  # it would be refused
            continue
        slower = condition.model_copy(
            update={"delays": delays.model_copy(update={"factor": factor})}
        )
        if fit(slower, measured, workers, cores, remote).ok:
            return factor
    return None


class JobDuration(NamedTuple):
    """The work of one client, in ns. delay: modelled; compute: measured."""

    delay: int
    compute: int


def first_late(jobs: Sequence[JobDuration], cores: int, cohort: int) -> tuple[int, int] | None:
    """Return the first job that ends after its delay, as (delay, end); None if there is none.

    The `cohort` fastest jobs start at once, in one queue over `cores`.
    """
    free = [0] * cores
    for job in sorted(jobs)[:cohort]:
        end = heappop(free) + job.compute
        if end > job.delay:
            return job.delay, end
        heappush(free, end)
    return None


def _evaluations(condition: Condition, delays: Sequence[int], evaluate_s: float) -> float:
    """Return the number of cores needed for evaluations, if every cycle commits."""
    if condition.eval.every == 0:
        return 0.0
    shortest = min(
        _cycle_s(condition.loop, sorted(delays), sizes) for sizes in condition.possible_sizes
    )
    return evaluate_s / (shortest * condition.eval.every)


def _cycle_s(loop: str, delays: Sequence[int], sizes: Sizes) -> float:
    """Return the length of the shortest possible cycle, in seconds."""
    fastest = delays[: sizes.concurrency]
    if loop == "sync":
        return in_seconds(fastest[sizes.goal - 1])
    return sizes.goal / sum(1 / in_seconds(delay) for delay in fastest)
