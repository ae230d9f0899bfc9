"""A row of the curve has what was spent until then, also on what the server hasn't seen end."""

from dataclasses import fields

import polars as pl
import pytest

import flame
from bench.faults.swarm.conservation import broken_balances
from flame.analysis.run_metrics import LearningRun
from flame.examples.tiers.encryption import Ckks
from flame.migrations.added_settings import without_added_fields
from flame.roles.timing.job_times import JobTimes
from flame.store.rundir import RunDir
from flame.telemetry.records import AggRound

WATTS = {"computing": 2.0, "sending": 0.0, "receiving": 0.0, "waiting": 0.0}


def buffered(tmp_path, rounds, **settings):
    usual = {"baseline": "fedbuff", "task": "toy", "method": {"steps": 1}, "buffer_size": 1}
    made = flame.Condition(**usual | settings, stop={"rounds": rounds})
    return flame.run(made, runs=tmp_path)


class SlowAnswers(flame.SystemModel):
    def apply(self, jobs):
        for job in jobs:
            if job.is_question and job.time_s:
                job.work_s = 100


def test_an_open_question_has_cost_what_was_spent_on_it(tmp_path):
    """After the first update two clients are asked, and the third one's update comes first."""
    settings = {"clients": 3, "concurrency": 2, "delays": {"values": [1, 3, 5]}}
    select = {"type": "power_of_choice", "candidates": 3}
    run = buffered(tmp_path, 2, select=select, system_model=SlowAnswers(watts=WATTS), **settings)
    (first_s, first_j), (second_s, second_j) = run.curve()["time", "energy"].rows()
    asked = run.frame("job").filter(pl.col("ended_s").is_null(), ending="asked")
    assert asked["computing_s"].to_list() == pytest.approx([second_s - first_s] * 2)
    assert second_j - first_j == pytest.approx(3 * 2.0 * (second_s - first_s))
    assert [*broken_balances(run)] == []


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [1, 3])
def test_an_upload_counts_when_it_arrives_at_a_busy_server(rounds, tmp_path):
    model = Ckks(ciphertext_bytes=1000, crypt_s=0, add_s=5)
    settings = {"clients": 4, "concurrency": 4, "delays": {"values": [1, 2, 3, 50]}}
    run = buffered(tmp_path, rounds, system_model=model, **settings)
    rows = [(6, 3000), (11, 4000), (16, 5000)]
    assert run.curve()["time", "uplink"].rows() == rows[:rounds]
    assert [*broken_balances(run)] == []


@pytest.mark.slow
def test_each_clients_joules_add_up_without_a_look_at_each_open_job(tmp_path, monkeypatch):
    looks, activity = [], JobTimes.activity
    monkeypatch.setattr(JobTimes, "activity", lambda *given: looks.append(1) or activity(*given))
    settings = {"clients": 40, "concurrency": 40, "delays": {"lognormal": {}}}
    run = buffered(tmp_path, 30, system_model={"watts": WATTS}, **settings)
    assert len(looks) < 30 * 40 / 2
    seconds, joules = run.curve()["time", "energy"].row(-1)
    assert joules == pytest.approx(40 * 2.0 * seconds)
    spread = LearningRun(RunDir(run.path)).activity.joules
    assert spread.percentiles == pytest.approx([2.0 * seconds] * 100, rel=1e-5)


def test_the_last_release_replays_with_its_rounding_of_joules():
    close = dict.fromkeys(field.name for field in fields(AggRound)) | {"kind": "agg_round"}
    close |= {"joules": 0.3, "client_joules": {}}
    old = {name: value for name, value in close.items() if name != "unreported_up_bytes"}

    def is_repeated(recorded, joules):
        recorded = recorded | {"joules": joules, "client_joules": {"t0": joules}}
        return without_added_fields(AggRound(**close), close, recorded) == recorded

    assert is_repeated(old, 0.1 + 0.2)
    assert not is_repeated(old, 0.31)
    assert not is_repeated(close, 0.1 + 0.2)
