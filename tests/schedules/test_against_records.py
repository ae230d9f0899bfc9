"""The schedules of FluxTune and its rivals agree with runs that their authors have recorded."""

from dataclasses import replace

import pytest

import flame
from bench.original.records import RECORDS

pytestmark = pytest.mark.slow

BY_NAME = {record.name: record for record in RECORDS}
FORTY_COMMITS = replace(BY_NAME["p1_fluxtune"], uploads=2040, seconds=869.2)
# The original's cohorts were slower than average in this run, and its time includes joining.
TOLERANCES = {"fwdllm_it_unaware": 0.15}


def test_fluxtune_takes_the_recorded_time():
    assert FORTY_COMMITS.simulated_s(1) == pytest.approx(FORTY_COMMITS.seconds, rel=0.1)


def test_a_pacer_that_counts_cycles_misses_the_record():
    wrong = FORTY_COMMITS.simulated_s(1, select={"pacer_counts": "cycles"})
    assert wrong > 1.1 * FORTY_COMMITS.seconds


@pytest.mark.parametrize("name", BY_NAME)
def test_each_system_takes_the_recorded_time(name):
    record = BY_NAME[name]
    assert record.simulated_s(1) == pytest.approx(record.seconds, rel=TOLERANCES.get(name, 0.1))


@pytest.mark.parametrize("baseline", ["fluxtune", "felix", "fedbuff_forward"])
def test_all_slots_work_and_no_client_is_twice_in_a_cycle(baseline, tmp_path):
    sizes = {"clients": 12, "buffer_size": 4, "concurrency": 6, "delays": {"values": [1, 3, 10]}}
    run = flame.run(flame.Condition(baseline=baseline, **sizes, stop={"cycles": 12}), runs=tmp_path)
    end, jobs = run.frame("agg_round")["stamp_ns"].max(), run.frame("dispatch")
    assert (jobs["due_ns"].clip(upper_bound=end) - jobs["stamp_ns"]).sum() == 6 * end
    assert not run.frame("accepted")["cycle", "trainer"].is_duplicated().any()
