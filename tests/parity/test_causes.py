"""A report begins with changed code, or else with the first quantity that differs."""

import subprocess
import sys

import pytest

import flame
from bench.faults.planted_bugs import PLANTED, ROOT, Bug, read_file
from flame.config.baselines import shipped_baselines
from flame.policies.rate.constant import Constant
from flame.roles.active_policies import ActivePolicies
from flame.roles.inbox import Inbox
from flame.store.flame_code import todays_code
from flame.store.provenance import Origin
from flame.store.rundir import RunDir
from flame.telemetry.columns import KINDS, columns
from parity.derived.code_changes import changed_code
from parity.explainer.deciding_settings import DECIDERS, settings_and_code
from parity.explainer.difference_search import explain
from tests.determinism.digests import writing_every_step
from tests.parity.conftest import set_replay_result
from tests.parity.edits import Edit, cycle_is, id_is
from tests.parity.made_up import SHAPE, sides
from tests.parity.printing import text
from tests.store.other_code import edited_flame
from tests.waiting import COMMAND_S


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "where", "change", "named"),
    [
        (
            "accepted",
            id_is(6),
            {"rate": 0.5},
            ("the weight", "0.5 in sim", "`rate: constant`"),
        ),
        ("dispatch", id_is(6), {"due_ns": 10**9}, ("due time", "1 s in sim", "`delays`")),
        ("trainer_round", id_is(6), {"loss": 9.0}, ("client's loss", "update 6", "`method: ")),
        ("agg_round", cycle_is(1), {"reason": "cap"}, ('"cap" in sim', "`commit: variance, cap`")),
    ],
)
def test_the_earliest_difference_comes_first(kind, where, change, named, good, judge):
    Edit(good.sim).set(kind, where, **change)
    Edit(good.sim).set("selection", cycle_is(7), chosen=["t0"])
    Edit(good.sim).set("agg_round", cycle_is(8), model="x")
    lines = text(judge(good)).splitlines()
    assert lines[0] == "Verdict: different, first at cycle 1 (DIFFERENT)"
    assert all(words in " ".join(lines[1:3]) for words in named), lines
    assert len(lines) <= 25
    assert not [line for line in lines if "{" in line or line.startswith("✗ select")]


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_a_timer_is_found_before_any_record_differs(tmp_path, monkeypatch):
    condition = flame.Condition(**SHAPE, availability={"abandon_s": 3.0})
    set_timer = Inbox.set_timer
    with writing_every_step():
        clean = flame.run(condition, runs=tmp_path).path
        with monkeypatch.context() as patch:
            patch.setattr(
                Inbox, "set_timer", lambda self, key: set_timer(self, (key[0] + 10**8, *key[1:]))
            )
            late = flame.run(condition, runs=tmp_path).path
    first = explain(sides(late, clean)).first
    assert (first.cycle, first.values) == (0, ("3.1 s", "3 s"))
    assert first.settings == ("availability.abandon_s: 3.0", "dropouts: wait")


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_the_cause_is_found_in_a_run_that_does_not_replay(tmp_path, monkeypatch):
    condition = flame.Condition(**SHAPE, rate="felix")
    clean = flame.run(condition, runs=tmp_path).path
    with monkeypatch.context() as patch:
        patch.setattr(ActivePolicies, "rate", Constant())
        lost = flame.run(condition, runs=tmp_path).path
    first = explain(sides(clean, lost)).first
    assert (first.cycle, first.quantity, first.values[1]) == (0, "accepted.rate", "1")
    assert first.code[0] == "flame/policies/rate/felix.py"


def test_all_deciders_name_fields_settings_and_files_that_exist():
    condition = flame.Condition(baseline="fluxtune", stop={"cycles": 1})
    for key, decider in DECIDERS.items():
        kind, _, field = key.partition(".")
        assert not field or kind not in KINDS or field in {each.name for each in columns(kind)}
        assert all((ROOT / file).exists() for file in settings_and_code(decider, condition)[1])


def made_before_an_edit_of(run, file):
    with edited_flame(file):
        Origin(flame=[todays_code(run.world.kind)]).write(run.path)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "again"),
    [
        ("flame/roles/cycle.py", "both"),
        ("flame/runtime/simulation.py", "sim"),
        ("flame/real/driver.py", "real"),
        ("flame/figures/script_plots.py", None),
    ],
)
def test_an_edit_of_flame_is_named_first_with_the_side_to_run_again(file, again, good, judge):
    for run in (good.real, good.sim):
        made_before_an_edit_of(run, file)
    lines = text(judge(good)).splitlines()
    assert len(lines) == 4
    assert lines[0].startswith("! flame's code has changed" if again else "Verdict")
    assert not again or (file in lines[0] and f"`--mode {again}`" in lines[0])


@pytest.mark.slow
def test_a_replay_by_other_code_is_no_nondeterminism(good, judge):
    set_replay_result(good.sim, difference="step 4: `rate` is now 0.5", step=4, now=1)
    assert judge(good).verdict == "DIFFERENT"
    made_before_an_edit_of(good.sim, "flame/policies/rate/felix.py")
    report = judge(good, lenient=True)
    assert (report.verdict, report.exit_code) == ("OUTDATED", 1)
    assert "function of its inputs" not in text(report) + text(report, verbose=True)
    set_replay_result(good.real, difference="step 4: `rate` is now 0.5", step=4, now=1)
    assert judge(good).verdict == "DIFFERENT"


@pytest.mark.slow
def test_an_edit_of_the_pairs_own_baseline_is_named(tmp_path, monkeypatch):
    run = flame.run(flame.Condition(baseline="fedavg", stop={"rounds": 1}), runs=tmp_path).path
    monkeypatch.setitem(shipped_baselines()["fluxtune"], "buffer_size", 7)
    assert changed_code(sides(run, run)) is None
    monkeypatch.setitem(shipped_baselines()["fedavg"], "buffer_size", 7)
    assert "baseline `fedavg` has changed" in changed_code(sides(run, run))


@pytest.mark.slow
def test_an_edit_of_the_users_code_is_named(tmp_path, monkeypatch):
    module = tmp_path / "edited_method.py"
    module.write_text("import flame\n\nclass Mine(flame.LocalSgd):\n    pass\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    run = flame.run(flame.Condition(**SHAPE | {"method": "edited_method:Mine"})).path
    sys.modules.pop("edited_method", None)
    module.write_text(module.read_text() + "# A comment changes nothing.\n")
    assert changed_code(sides(run, run)) is None
    module.write_text(module.read_text() + "RATE = 2\n")
    assert changed_code(sides(run, run)).startswith(
        "your code has changed since both runs (edited_method.py)"
    )


@pytest.mark.parametrize("file", sorted(PLANTED.rglob("*.yaml")), ids=lambda file: file.stem)
def test_the_planted_bugs_still_fit_the_source(file):
    for edit in Bug.model_validate(read_file(file)).edits:
        edited = edit.applied_to((ROOT / edit.file).read_text())
        undefined_names = [sys.executable, "-m", "ruff", "check", "--select", "F821", "-"]
        subprocess.run(undefined_names, input=edited.encode(), check=True, timeout=COMMAND_S)


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_a_run_that_only_waits_for_its_last_evaluation_has_ended(tmp_path, monkeypatch):
    condition = flame.Condition(**SHAPE)
    clean = flame.run(condition, runs=tmp_path).path
    with monkeypatch.context() as patch:
        patch.setattr(
            "flame.roles.server.limit_reached",
            lambda stop, at, accepts: ("COMPLETED", "too soon") if at.cycle == 4 else None,
        )
        short = flame.run(condition, runs=tmp_path).path
    first = explain(sides(clean, short)).first
    assert (first.values[1], first.settings) == ("ends as COMPLETED (too soon)", ("stop",))


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_a_message_that_changed_on_its_way_is_blamed_on_the_transport(tmp_path):
    def change(steps):
        arrived = [step["event"].get("msg", {}) for step in steps]
        next(each for each in arrived if each.get("kind") == "update")["samples"] += 1

    with writing_every_step():
        clean, other = (flame.run(flame.Condition(**SHAPE), runs=tmp_path).path for _ in range(2))
    Edit(RunDir(other)).steps(change)
    first = explain(sides(clean, other)).first
    assert (first.source, first.quantity) == ("transport", "update.samples")
    assert "in second: 8 became 9" in first.text
