"""`trainers`, `goal`, `wan` and `stop.commits` work wherever users may have written them."""

import json
import pickle
import re
from pathlib import Path

import pytest
from pydantic import create_model

import flame
from flame.analysis.tuning.sweep_results import swept
from flame.cli.screens.table_and_plot import parse_labels
from flame.config import Condition, ConfigError
from flame.config.experiments import Experiments, shipped
from flame.config.fingerprint import condition_fp, run_fp
from flame.config.layers import Patch
from flame.config.stop_rules import StopRules
from flame.launch.preflight.run_flags import patches
from flame.migrations.old_names import as_hashed
from flame.user_code.script_settings import parts_read

OLD = {"trainers": 6, "goal": 2, "wan": {"up_mbit": 5}, "stop": {"commits": 2}}
NEW = {"clients": 6, "buffer_size": 2, "network": {"up_mbit": 5}, "stop": {"rounds": 2}}
OLD_WORDS = re.compile(r"\b(trainers|goal|wan|commits)\b")


def fedavg(**settings):
    return Condition(baseline="fedavg", **settings)


def registry(shared=NEW, **sections):
    mine = {"baselines": ["fedavg"], "seeds": [1], **shared}
    return Experiments(Path("mine.yaml"), {"run_sets": {"mine": mine}, **sections}, shipped())


def test_they_are_input_and_attributes_but_no_output():
    condition = fedavg(**OLD)
    assert condition == fedavg(**NEW)
    assert (condition.trainers, condition.goal, condition.stop.commits) == (6, 2, 2)
    assert condition.wan is condition.network
    assert not OLD_WORDS.search(f"{condition} {condition.model_dump_json()}")
    assert not hasattr(condition, "commits")


def test_fingerprints_are_those_of_release_0_13():
    condition = fedavg(**NEW, method={"epochs": 1}, concurrency=2)
    assert (run_fp(condition), condition_fp(condition)) == ("1dc08ef1e0eb", "61e3ef9377af")


def test_a_copy_takes_them():
    copied = fedavg(**NEW).model_copy(update={"trainers": 7, "goal": 1})
    assert (copied.clients, copied.buffer_size) == (7, 1)
    assert copied.stop.model_copy(update={"commits": 9}) == StopRules(rounds=9)


def test_over_a_dump_they_are_refused_with_todays_name():
    dump = fedavg(**NEW).model_dump(mode="json")
    for old, new in zip(OLD, NEW, strict=True):
        changed = dump | {old: dump["stop"] | OLD[old] if old == "stop" else OLD[old]}
        today = f"only `{'rounds' if old == 'stop' else new}`"
        with pytest.raises(ConfigError, match=today):
            Condition(**changed)
        with pytest.raises((ConfigError, ValueError), match=today):
            Condition.model_validate_json(json.dumps(changed))


@pytest.mark.parametrize(
    ("base", "old", "new"), [(Condition, "trainers", "clients"), (StopRules, "commits", "rounds")]
)
def test_the_default_of_a_subclass_is_never_ignored(base, old, new):
    with pytest.raises(ConfigError, match=f"name it `{new}`"):
        create_model("Mine", __base__=base, **{old: (int, 20)})
    assert create_model("Mine", __base__=base, **{new: (int, 20)}).model_fields[new].default == 20
    assert getattr(create_model("Mine", __base__=flame.Policy, **{old: (int, 20)})(), old) == 20


def test_a_new_name_over_an_old_dump_is_never_ignored():
    old = as_hashed(fedavg(**NEW).model_dump(mode="json"))
    assert Condition(**old) == fedavg(**NEW)
    with pytest.raises(ConfigError, match="two names of one setting"):
        Condition(**old, clients=8)
    with pytest.raises(ConfigError, match="another name"):
        Condition(**old | {"stop": old["stop"] | {"rounds": 9}})


def test_an_old_pickle_gets_todays_fields():
    condition = fedavg(**NEW)
    state = condition.__getstate__()
    old = pickle.loads(pickle.dumps(condition))
    given = {*as_hashed(dict.fromkeys(condition.model_fields_set))}
    old.__setstate__(
        state | {"__dict__": as_hashed(vars(condition)), "__pydantic_fields_set__": given}
    )
    assert old.model_dump_json() == condition.model_dump_json()
    assert old.model_fields_set == condition.model_fields_set


def test_a_class_that_reads_one_of_them_depends_on_that_alone():
    read = {(".trainers",), (".stop", ".commits")}
    parts = dict(parts_read("BASE", fedavg(**NEW), read))
    assert parts == {"BASE.clients": 6, "BASE.stop.rounds": 2}


@pytest.mark.parametrize("name", ["goal", "buffer_size"])
def test_the_defaults_of_a_method_take_both(name):
    class Wide(flame.Scheduler):
        defaults = {**flame.Scheduler.defaults, name: 3}

        def schedule(self, server):
            pass

    assert Condition(method=Wide(), stop={"rounds": 1}).buffer_size == 3


def test_flags_sweeps_and_tunings_take_them():
    point = {"trainers": 8, "goal": 1, "wan.up_mbit": 2, "stop.commits": 9}
    grid = {"grid": {key: [value] for key, value in point.items()}}
    flags = [Patch.parse(f"{key}={value}") for key, value in point.items()]
    for made in (
        registry().resolve("mine", patches=flags)[0],
        registry(sweeps={"all": {"run_set": "mine", **grid}}).swept("all")[0][1],
        registry(NEW | {"tune": grid}).swept("mine-tuning")[0][1],
    ):
        condition = made.condition
        assert (condition.clients, condition.buffer_size) == (8, 1)
        assert (condition.network.up_mbit, condition.stop.rounds) == (2, 9)


def test_the_flag_for_a_round_sets_both_sizes():
    flags = patches({"clients": 8, "clients_per_round": 4}, [])
    condition = registry().resolve("mine", patches=flags)[0].condition
    assert (condition.clients, condition.buffer_size, condition.concurrency) == (8, 4, 4)


@pytest.mark.parametrize(("below", "above"), [("goal", "buffer_size"), ("buffer_size", "goal")])
def test_a_baseline_extends_one_with_the_other_name(below, above):
    baselines = {"few": {"extends": "fedbuff", below: 3}, "fewer": {"extends": "few", above: 1}}
    resolved = registry(NEW | {"baselines": ["few", "fewer"]}, baselines=baselines).resolve("mine")
    assert [each.condition.buffer_size for each in resolved] == [3, 1]


@pytest.mark.parametrize(
    "wrong",
    [{"clients": 0}, {"buffer_size": 7}, {"network": {"up_mbit": -1}}, {"stop": {"rounds": 0}}],
)
def test_an_error_has_none_that_the_user_did_not_write(wrong):
    with pytest.raises(ConfigError) as caught:
        fedavg(**NEW | wrong)
    assert not OLD_WORDS.search(str(caught.value))


@pytest.mark.slow
def test_results_and_figures_take_them(tmp_path):
    sweep = {"run_set": "mine", "grid": {"goal": [1, 2], "stop.commits": [2, 3]}}
    mine = {"baselines": ["fedbuff"], "seeds": [1], "concurrency": 4, **OLD}
    sections = {"run_sets": {"mine": mine}, "sweeps": {"all": sweep}}
    experiments = Experiments(Path("mine.yaml"), sections, shipped())
    runs = [flame.run(each.condition, runs=tmp_path) for _, each in experiments.swept("all")]
    assert [run.rounds for run in runs] == [run.commits for run in runs] == [2, 3, 2, 3]

    results = flame.open_runs(tmp_path)
    columns = {*results.finals().columns}
    assert columns >= {"clients", "buffer_size", "network.up_mbit", "stop.rounds", "commits"}
    assert columns.isdisjoint({"trainers", "goal", "wan.up_mbit", "stop.commits"})
    assert results.table().frame["buffer_size"].to_list() == [1, 1, 2, 2]
    assert len(results.where({"stop.commits": 3, "wan.up_mbit": 5}, goal=2, trainers=6)) == 1
    assert str(results.table(columns="goal")) == str(results.table(columns="buffer_size"))

    row = "fedbuff buffer_size=2 rounds=3"
    for show in (results.table, results.plot):
        with pytest.raises(ConfigError, match=f"did you mean `{row}`"):
            show(labels={"fedbuff goal=2 commits=3": "Mine"})
    usual = {"fedbuff clients_per_round=2 rounds=3": "Mine"}
    assert results.table(labels=usual).cells()[-1][0] == "Mine"
    labels = {row: "Mine", "goal": "K", "stop.commits": "T"}
    assert dict(parse_labels(f"{row}=Mine,goal=K,stop.commits=T", results)) == labels
    titles, *_, last = results.table(labels=labels).cells()
    assert (titles[:3], last[0]) == (["baseline", "K", "T"], "Mine")
    [axes] = results.plot(labels={row: "Mine"}, legend=False).figure.axes
    assert "Mine" in axes.get_legend_handles_labels()[1]

    drawn = swept(experiments, "all", tmp_path, ["goal", "stop.commits"], "last", None)
    assert drawn.select("goal", "stop.commits").rows() == [(1, 2), (1, 3), (2, 2), (2, 3)]
