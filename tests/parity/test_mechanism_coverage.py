"""A report says what a pair has exercised, and a gate can require it."""

from collections import Counter

import orjson
import pytest

import flame
from flame.config.experiments import shipped
from flame.errors import ConfigError
from flame.examples.fwdllm.test_gate import ASYNCHRONOUS, SHARED
from flame.launch.pins import why_simulation_fails
from flame.store.rundir import RunDir
from flame.telemetry.records import Comm
from parity.engine import Options
from parity.mechanism_coverage import exercised_by, unmet
from parity.run_pair import Pair, Run, window_of
from tests.parity.command import main
from tests.parity.edits import Edit
from tests.parity.fixtures import condition, write_pair
from tests.parity.printing import text

FLUXTUNE = {"baseline": "fluxtune", **SHARED, **ASYNCHRONOUS}


def counts_of(run, max_bin=None):
    pair = Pair(Run("real", RunDir(run.path)), Run("sim", RunDir(run.path)))
    return exercised_by(pair, window_of(pair, max_bin))


@pytest.mark.slow
def test_the_counts_agree_with_other_records(tmp_path):
    run = flame.run(flame.Condition(**FLUXTUNE), runs=tmp_path)
    reasons, updates = Counter(run.frame("agg_round")["reason"]), run.frame("accepted")
    jobs = run.frame("dispatch").select("trainer", "model_version")
    assert counts_of(run) == {
        "commits": run.commits,
        "variance": reasons["natural"],
        "plateau": reasons["plateau"],
        "cap": reasons["cap"],
        "evaluations": run.commits,
        "stale_updates": (updates["staleness"] > 0).sum(),
        "suppressed_resends": jobs.height - jobs.n_unique(),
        "grad_aware": updates["gated"].sum(),
    }
    assert unmet("all", counts_of(run)) == []
    assert unmet("all", counts_of(run, max_bin=0)) == ["stale_updates", "plateau", "cap"]


@pytest.mark.slow
def test_all_requires_no_suppressed_resend_of_rounds_that_each_have_a_new_model(tmp_path):
    def failure(require, **settings):
        usual = {"task": "toy", "baseline": "fedavg", "stop": {"rounds": 1}}
        run = flame.run(flame.Condition(**usual | settings), runs=tmp_path)
        return why_simulation_fails(run.path, Options(require=require))

    assert failure("all") is None
    assert "each round sends a new model" in failure("suppressed_resends")
    assert "(UNTESTED): suppressed_resends" in failure("all", commit=[{"type": "cap", "max": 1}])


@pytest.mark.slow
def test_weights_that_travel_ahead_of_a_job_are_not_suppressed(tmp_path):
    run = write_pair(tmp_path, condition(payload={"down": "once_per_version"})).real
    before = counts_of(run)["suppressed_resends"]
    job = RunDir(run.path).telemetry.frame("dispatch").filter(payload="none").row(0, named=True)
    weights = Comm("down", "resend", 0, job["trainer"], 500, 1)
    Edit(run).add(
        weights, lambda record: record["kind"] == "dispatch" and record["id"] == job["id"]
    )
    assert counts_of(run)["suppressed_resends"] == before - 1


@pytest.mark.slow
@pytest.mark.parametrize("awareness", ["none", "oracular"])
@pytest.mark.parametrize(("time_scale", "has_acted"), [(2000, True), (1, False)])
def test_absences_count_only_if_the_run_meets_one(awareness, time_scale, has_acted, tmp_path):
    """With this seed, nobody is away in the first seconds of the traces."""
    availability = {"trace": "syn_10", "time_scale": time_scale}
    chosen = flame.Condition(**FLUXTUNE, seed=1, availability=availability, awareness=awareness)
    assert bool(counts_of(flame.run(chosen, runs=tmp_path))["absences"]) == has_acted


@pytest.mark.slow
def test_a_client_is_left_out_until_the_notice_of_its_return(tmp_path):
    availability = {"trace": "syn_10", "time_scale": 2000, "notice_s": 3000}
    # If slots are held until the close, only absences narrow a selection.
    chosen = flame.Condition(
        **FLUXTUNE, availability=availability, refill="at_close", dropouts="wait"
    )
    run = flame.run(chosen, runs=tmp_path)
    made = run.frame("selection")
    narrowed = (made["eligible"] + made["in_flight"] < made["candidates"]).sum()
    assert counts_of(run)["absences"] == run.frame("withheld")["id"].n_unique() + narrowed


@pytest.mark.slow
def test_a_rule_that_a_change_switches_on_is_counted(tmp_path):
    chosen = flame.Condition(**FLUXTUNE, changes=[{"cycle": 1, "set": {"commit": ["agg_goal"]}}])
    counts = counts_of(flame.run(chosen, runs=tmp_path))
    assert (counts["agg_goal"], counts["plateau"]) == (chosen.stop.rounds, 0)


@pytest.mark.slow
def test_a_pair_without_a_commit_never_says_same_model(tmp_path, judge):
    report = judge(write_pair(tmp_path, condition(stop={"cycles": 1})))
    assert (report.verdict, report.exit_code) == ("EQUAL", 0)
    for told in (text(report), text(report, verbose=True)):
        assert "same model" not in told.lower()
        assert "no round has ended" in told
        assert "Untested: commits, evaluations" in told


def test_what_was_not_recorded_is_neither_claimed_nor_passed(tmp_path, judge):
    report = judge(write_pair(tmp_path, condition(), level="commits"), "L1", require="all")
    assert "suppressed_resends" in report.unmet
    assert "Only `--level full` records: suppressed_resends." in text(report)


@pytest.mark.slow
def test_a_command_fails_for_a_required_mechanism_that_is_off(good, tmp_path, capsys):
    xml = tmp_path / "junit.xml"
    assert main([str(tmp_path), "--require", "commits,plateau", "--json", "--junit", str(xml)]) == 1
    (pair,) = orjson.loads(capsys.readouterr().out)["pairs"]
    assert (pair["verdict"], pair["passed"], pair["unmet"]) == ("UNTESTED", False, ["plateau"])
    assert 'not switched on: plateau." type="UNTESTED"' in xml.read_text()


@pytest.mark.slow
def test_a_difference_comes_before_what_is_untested(good, judge):
    Edit(good.sim).set("agg_round", model="other")
    assert judge(good, "L1", require="plateau").verdict == "DIFFERENT"


def test_a_misspelt_mechanism_is_refused():
    with pytest.raises(ConfigError, match="did you mean `plateau`"):
        Options(require=["platau"])


@pytest.mark.slow
@pytest.mark.text
@pytest.mark.warns("texts are cut")
def test_the_default_pairs_leave_nothing_untested(tmp_path):
    for resolved in shipped().resolve("quick-pairs"):
        with pytest.warns(UserWarning, match="also in the training rows"):
            counts = counts_of(flame.run(resolved.condition, flame.World(pool=0), runs=tmp_path))
        assert counts["commits"] >= 3
        assert unmet("all", counts) == []
    assert unmet("suppressed_resends,plateau,grad_aware,stale_updates", counts) == []
