"""The check whether a machine can compute a run in time, compared with a simulation.

The simulation is a brute-force scheduler that always takes the job with the earliest deadline.
"""

from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import permutations
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.config import Condition
from flame.launch.preflight.estimates.measurements import LearnerFacts
from flame.launch.preflight.estimates.real_time_feasibility import (
    LOAD,
    Fit,
    JobDuration,
    first_late,
    fit,
    fitting_factor,
)

DELAYS = st.lists(st.integers(1, 60), min_size=1, max_size=12)
JOBS = st.lists(
    st.builds(JobDuration, st.integers(1, 60), st.integers(1, 20)), min_size=1, max_size=12
)


def simulate(jobs: list[JobDuration], cores: int) -> list[int]:
    """Return when each job ends. All are ready at time 0, and each free core takes the next one."""
    free, ends = [0] * cores, []
    for job in jobs:
        end = heappop(free) + job.compute
        heappush(free, end)
        ends.append(end)
    return ends


def late(delays: list[int], compute: int, cores: int, cohort: int) -> tuple[int, int] | None:
    """Return the result of `simulate` for jobs of equal length."""
    return first_late([JobDuration(delay, compute) for delay in delays], cores, cohort)


@pytest.mark.slow
@given(JOBS, st.integers(1, 4))
def test_the_check_agrees_with_the_simulation(jobs: list[JobDuration], cores: int) -> None:
    jobs = sorted(jobs)
    missed = [
        (job.delay, end)
        for job, end in zip(jobs, simulate(jobs, cores), strict=True)
        if end > job.delay
    ]
    assert first_late(jobs, cores, len(jobs)) == (missed[0] if missed else None)


@pytest.mark.slow
@given(st.lists(st.integers(1, 12), min_size=1, max_size=6), st.integers(1, 4), st.integers(1, 3))
def test_if_the_earliest_deadline_first_fails_every_order_fails(
    delays: list[int], compute: int, cores: int
) -> None:
    some_order_fits = any(
        all((place // cores + 1) * compute <= delay for place, delay in enumerate(order))
        for order in permutations(delays)
    )
    assert (late(delays, compute, cores, len(delays)) is None) == some_order_fits


@pytest.mark.slow
@given(DELAYS, st.integers(1, 20), st.integers(1, 4), st.integers(1, 12))
def test_the_fastest_cohort_is_the_hardest(
    delays: list[int], compute: int, cores: int, cohort: int
) -> None:
    if late(delays, compute, cores, cohort) is None:
        for start in range(len(delays)):
            other = sorted(delays)[start : start + cohort]
            assert late(other, compute, cores, len(other)) is None


def condition(**changes: object) -> Condition:
    """Return a condition with four clients, all of which take part in each cycle."""
    plain = {
        "clients": 4,
        "buffer_size": 4,
        "concurrency": 4,
        "delays": {"values": [1, 2, 4, 8]},
        "stop": {"cycles": 5},
    }
    return Condition.model_validate(plain | changes)


def fitted(
    condition: Condition,
    workers: int,
    cores: int,
    unit_s: float,
    evaluate_s: float,
    samples: Sequence[int] = (8, 8, 8, 8),
) -> Fit:
    """Return whether a condition fits.

    unit_s, evaluate_s: seconds of one unit of work, and of an evaluation.
    """
    return fit(
        condition,
        LearnerFacts(
            unit_s=unit_s,
            evaluate_s=evaluate_s,
            samples=dict(zip(condition.nodes, samples, strict=True)),
        ),
        workers,
        cores,
    )


def test_the_load_is_compute_over_delay_and_the_evaluations() -> None:
    found = fitted(condition(eval={"every": 2}), workers=2, cores=2, unit_s=0.1, evaluate_s=0.8)
    assert found.load == pytest.approx(0.1 * (1 + 1 / 2 + 1 / 4 + 1 / 8) + 0.8 / (8 * 2))
    assert found.room == pytest.approx(2 * LOAD)
    assert found.ok


def test_an_asynchronous_cycle_lasts_as_long_as_its_accepts() -> None:
    found = fitted(condition(loop="async", buffer_size=2), 2, 2, 0.0, 0.3)
    assert found.load == pytest.approx(0.3 * (1 + 1 / 2 + 1 / 4 + 1 / 8) / 2)


def test_no_evaluation_takes_no_load() -> None:
    assert fitted(condition(eval={"every": 0}), 2, 2, 0.0, 100.0).load == 0


def test_too_much_load_is_refused_even_if_every_deadline_is_met() -> None:
    found = fitted(condition(delays={"values": [1, 1, 1, 1]}), 1, 1, 0.2, 0.0)
    assert (found.late, found.ok) == (None, False)
    assert "0.80 of at most 0.70 cores" in str(found)


def test_a_missed_deadline_is_named() -> None:
    found = fitted(condition(delays={"values": [1, 1, 1, 1]}), 2, 2, 0.6, 0.0)
    assert found.late == (1.0, 1.2)
    assert "should take 1 s would take 1.2 s" in str(found)


def test_more_workers_than_cores_do_not_help() -> None:
    tight = condition(delays={"values": [1, 1, 1, 1]})
    assert fitted(tight, 4, 2, 0.6, 0.0).late == (1.0, 1.2)
    assert fitted(tight, 4, 4, 0.6, 0.0).late is None


def test_clients_are_assigned_to_workers_in_turn() -> None:
    """Both fast clients share a worker.

    One queue for both cores would be fast enough, but the queue of that worker isn't.
    """
    unlucky = condition(delays={"values": [1, 9, 1, 9]})
    assert late([10, 90, 10, 90], 6, 2, 4) is None
    assert fitted(unlucky, 2, 2, 0.6, 0.0).late == (1.0, 1.2)


def test_changing_sizes_are_checked_with_the_largest_c_and_the_shortest_cycle() -> None:
    """K in 1..4, C = K: four slots at most; a synchronous cycle of the fastest alone lasts 1 s."""
    dynamic = condition(
        buffer_size=2, concurrency=2, sizes={"type": "var_tracking", "goal_min": 1, "goal_max": 4}
    )
    found = fitted(dynamic, workers=2, cores=2, unit_s=0.1, evaluate_s=0.8)
    assert found.load == pytest.approx(0.1 * (1 + 1 / 2 + 1 / 4 + 1 / 8) + 0.8 / 1)


def test_the_load_is_that_of_the_sizes_whose_cycles_are_shortest() -> None:
    """Asynchronous, C = 2 K: of K = 1, C = 2 a cycle lasts 1 / (1 + 1/2), of K = 2, C = 4 it lasts
    2 / (1 + 1/2 + 1/4 + 1/8).
    """
    dynamic = condition(
        loop="async",
        buffer_size=1,
        concurrency=2,
        sizes={"type": "var_tracking", "goal_min": 1, "goal_max": 2},
    )
    assert fitted(dynamic, 2, 2, 0.0, 0.3).load == pytest.approx(0.3 * (1 + 1 / 2))


def test_clients_with_more_samples_need_and_have_more_time() -> None:
    local = condition(method={"type": "local_sgd", "batch_size": 4}, eval={"every": 0})
    assert fitted(local, 2, 2, 0.1, 0.0, (4, 8, 12, 40)).load == pytest.approx(
        0.1 * (1 + 1 / 2 + 1 / 4 + 1 / 8)
    )


@pytest.mark.parametrize("unit_s", [0.3, 1.0, 7.0, 40.0, 1e6])
def test_the_proposed_factor_is_small_enough(unit_s: float) -> None:
    of = condition()
    measured = LearnerFacts(unit_s=unit_s, samples=dict.fromkeys(of.nodes, 8))
    factor = fitting_factor(of, measured, 2, 2)
    if factor is None:
        assert unit_s == 1e6
        return
    slower, barely = (
        condition(delays={"values": [1, 2, 4, 8], "factor": each}) for each in (factor, 2 * factor)
    )
    assert fit(slower, measured, 2, 2).ok
    assert factor >= 0.5 or not fit(barely, measured, 2, 2).ok


@pytest.mark.parametrize(("here", "remote", "load"), [(0, 2, 0.0), (1, 1, 0.2), (2, 0, 4.2)])
def test_clients_on_other_hosts_need_nothing_of_this_one(here: int, remote: int, load: float):
    sizes = {"clients": 4, "buffer_size": 4, "concurrency": 4}
    chosen = Condition(task="toy", delays={"values": [10, 0.5]}, stop={"cycles": 1}, **sizes)
    samples = dict.fromkeys(chosen.nodes, 8)
    measured = SimpleNamespace(samples=samples, unit_s=1.0, evaluate_s=0.0, work=None)
    found = fit(chosen, measured, here, 2, remote)
    assert (found.load, found.ok) == (pytest.approx(load), remote > 0)
