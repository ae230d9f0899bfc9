"""Work that pauses or is lost offline, speeds that vary, and the time spent in each part."""

from random import Random
from statistics import fmean, stdev

import numpy as np
import pytest

import flame
from flame.config.fleet.offline_work import work_ends
from flame.config.fleet.speed import SpeedVariation
from flame.core.availability_trace import Trace
from flame.core.client_names import Names
from flame.core.device_profile import Profile
from flame.core.job_phases import ns_by_phase, while_online
from flame.core.progress import Progress
from flame.core.time import SECOND
from flame.roles.cycle import Cycle
from flame.roles.roster import Roster
from flame.roles.timing.job_phases import JobPhases, Trip
from flame.roles.timing.timetable import Timetable

AWAY = Trace.of([(20, "UN_AVL"), (50, "AVL_TRAIN")])


def tick_by_tick(rule, trace, start, work):
    done = 0
    for now in range(start, start + 1000):
        if trace.available(now):
            done += 1
        elif rule == "lose":
            done = 0
        if done == work:
            return now + 1
    return None


@pytest.mark.parametrize("rule", ["pause", "lose"])
def test_work_ends_as_it_does_tick_by_tick(rule):
    random = Random(rule)
    for _ in range(300):
        states = random.choices(["AVL_TRAIN", "AVL_TRAIN", "AVL_EVAL", "UN_AVL"], k=5)
        events = zip(random.sample(range(20), 5), states, strict=True)
        trace = Trace.of(events, random.choice([None, 20, 25]))
        start, work = random.randrange(60), random.choice([1, 3, 7, 12, 35])
        assert work_ends(rule, trace, start, work) == tick_by_tick(rule, trace, start, work)
        online = sum(map(trace.available, range(start, start + 2 * work)))
        spans = while_online(trace, "computing", range(start, start + 2 * work))
        assert ns_by_phase(spans)["computing"] == online


def roster_of(rule="continue", traces=None, work=30):
    roster = Roster({"t0": Profile("t0", work)}, traces, offline=rule)
    roster.begin(Names(1))
    return roster


@pytest.mark.parametrize(
    ("rule", "due", "whole", "until_55"),
    [
        ("continue", 57, (5, 30, 7), (5, 30, 5)),
        ("pause", 72, (5, 30, 7), (5, 20, 0)),
        ("lose", 87, (5, 45, 7), (5, 20, 0)),
    ],
)
def test_activity_counts_what_was_done(rule, due, whole, until_55):
    roster = roster_of(rule, {"t0": AWAY})
    row = roster.dispatch("t0", 0, Progress(), "full", JobPhases(5, 7))
    assert (row.due, roster.times.activity(row), roster.times.activity(row, 55)) == (
        due,
        (*whole, 0),
        (*until_55, 0),
    )
    assert roster.times.activity(row, 3) == (3, 0, 0, 0)


def test_activity_has_crashed_work_but_not_the_wait_for_a_link():
    faults = {
        "partitions": [{"who": "t0", "at_s": 0, "for_s": 2}],
        "crashes": [{"who": "t0", "at_s": 7, "for_s": 3}],
    }
    condition = flame.Condition(
        clients=1, buffer_size=1, network={"seconds": 1}, faults=faults, stop={"cycles": 1}
    )
    roster = roster_of(work=10 * SECOND)
    legs = Timetable(condition, roster, Cycle(1)).legs([Trip("t0", 0, 10 * SECOND, 0)], 0)[0]
    row = roster.dispatch("t0", 0, Progress(), "full", legs)
    assert (row.due, roster.times.activity(row)) == (21 * SECOND, (SECOND, 14 * SECOND, SECOND, 0))


def test_a_rule_for_offline_work_needs_absences(tmp_path):
    condition = flame.Condition(
        availability={"offline_work": "pause"}, commit=["agg_goal"], stop={"cycles": 1}
    )
    with pytest.warns(UserWarning, match="offline_work: pause` has no effect"):
        flame.run(condition, runs=tmp_path)


def test_speeds_have_a_mean_of_one_and_the_given_spread():
    law = SpeedVariation(sd=0.5)
    factors = [law.vary(SECOND, 1, "t0", version, 0) / SECOND for version in range(4000)]
    assert fmean(factors) == pytest.approx(1, abs=0.03)
    assert stdev(np.log(factors).tolist()) == pytest.approx(0.5, abs=0.02)
    assert law.vary(SECOND, 1, "t0", 0, 0) != law.vary(SECOND, 2, "t0", 0, 0)


@pytest.mark.slow
def test_client_and_server_record_the_same_varied_work(tmp_path):
    condition = flame.Condition(
        speed_variation={"sd": 0.3}, commit=["agg_goal"], stop={"cycles": 3}
    )
    run = flame.run(condition, runs=tmp_path)
    sent = dict(run.frame("dispatch").select("id", "work_ns").rows())
    assert dict(run.frame("trainer_round").select("id", "delay_ns").rows()) == sent
    assert len(set(sent.values())) == len(sent) == 30
