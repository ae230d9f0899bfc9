"""The condition, the command lines and the experiments.yaml of the original system."""

import re
import shlex
from pathlib import Path

import pytest

from flame.cli.fluxtune_flags import BASELINES, RULES, baseline_named, translate
from flame.cli.screens import study
from flame.config import Condition
from flame.config.experiments import load, shipped
from flame.errors import ConfigError
from flame.policies.stop import Saturation

FILE = """
version: 1
defaults: {stop: converge, max_runtime_s: 172800, stall_window_s: 7200, stall_on: either}
run_sets:
  main:
    description: three systems
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    condition:
      N: 100
      K: 10
      C: {sync: 10, async: 30}
      partition_method: niid_label_clients=100_alpha=1
      avail_trace: syn_0
      delays: on
      delay_factor: 2
      target_accuracy: 0.84
      converge_window: 20
    scale_n100: {N: 100}
  on_toy:
    baselines: [fwdllm, fluxtune]
    task: toy
    condition: {N: 8, K: 2, C: {sync: 3, async: 5}, partition_method: uniform, stall_window_s: 0,
      avail_trace: mobiperf_3st_50, max_data_id_progress: 7, delay_factor: 4}
analyses: [{id: one}]
"""


@pytest.fixture
def planned(flame, monkeypatch):
    """Return a function that gives the conditions of `flame run family ...`."""
    plans = []
    monkeypatch.setattr(study, "make_runs", lambda new, *_: plans.extend(new) or study.Made.ALL)

    def conditions(flags):
        result = flame(*shlex.split(f"run family --seeds 1 --only fwdllm_plus,fluxtune {flags}"))
        assert result.exit_code == 0, result.output
        return plans[-1].conditions

    return conditions


@pytest.mark.slow
@pytest.mark.parametrize(
    ("theirs", "field"),
    [
        ("--agg-rate-type new", "rate=felix"),
        ("--agg-rate-type=old", "rate=fedbuff"),
        ("--stall-on acc", "stop.stall.on=score"),
        ("--target-acc 0.8 --stall-window-s 0", "stop={target: {at_least: 0.8}, stall: null}"),
        ("--avail-trace mobiperf_3st_75", "availability.trace=phone_3st_75"),
        ("--show-all --num-trainers 12", "clients=12"),
        ("--k 2", "buffer_size=2"),
        ("--max-runtime-s 60", "stop.runtime_s=60"),
        ("--delay-divisor 4", "delays.factor=4"),
        ("--delay-floor 4", "delays.floor=4"),
        ("--min-initial-trainers 5", "limits.min_trainers=5"),
        ("--sim-wall-ceiling-h 0.5", "stop.wall_s=1800"),
        (
            "--partition-method=niid_label_clients=10_alpha=0.1",
            "partition={type: niid_label, alpha: 0.1}",
        ),
    ],
)
def test_a_flag_sets_its_field(planned, theirs, field):
    assert planned(theirs) == planned(f"--set '{field}'") != planned("")


RECIPE = (
    "--probe-combine=mean --perturbation-count=10 --server-step-rule=trust_ratio --rho0=0.07"
    " --commit-gate=fixed --pool-target=50 --rho-schedule=exp --t-res=283 --agg-rate-type=uniform"
    " --var-stopping-policy=off --budget-stop-frac=0 --phi-stop=halt --phi-stop-threshold=1e9"
    " --no-cos-ground-truth-audit --max-commits=1000 --eval-every-n-commits=4 --only=fluxtune_v1"
)


@pytest.mark.parametrize("order", [1, -1])
def test_its_present_launch_line_gives_its_recipe_in_any_order(planned, order):
    [made] = planned(" ".join(RECIPE.split()[::order]).replace("=", " "))
    ours = Condition(baseline="fluxtune_annealed", stop={"rounds": 1})
    assert (made.commit, made.rate, made.server_opt) == (ours.commit, ours.rate, ours.server_opt)
    assert made.method.perturb == ours.method.perturb
    assert (made.stop.rounds, made.stop.norm_growth, made.eval.every) == (1000, 1e9, 4)


@pytest.mark.parametrize(
    ("flags", "rule"),
    [
        ("--saturation-stop", Saturation()),
        ("--sat-stall-frac 0.003 --saturation-stop", Saturation(stall=0.003)),
        (
            "--no-sat-decay --saturation-stop --sat-stall-frac=1e-2",
            Saturation(stall=0.01, decay=None),
        ),
    ],
)
def test_its_stop_on_saturation_is_a_stop_rule(planned, flags, rule):
    assert [each.stop.rule for each in planned(flags)] == [rule] * 2


def test_all_missing_options_are_named_at_once():
    with pytest.raises(ConfigError, match="no `--eval-resample`, `--commit-gate n_target`"):
        translate("run", ["--eval-resample", "--commit-gate", "n_target"], print)


def test_its_names_of_baselines_yield_to_those_of_a_user():
    assert {each for each in BASELINES.values() if isinstance(each, str)} <= {*shipped().baselines}
    assert baseline_named("felix_round", ["felix_round"]) == "felix_round"
    with pytest.raises(ConfigError, match="keep a cohort"):
        baseline_named("felix_round", [])


def test_its_syn_20_is_explained_and_stays():
    said, words = [], ["--avail-trace", "syn_20"]
    assert translate("run", words, said.append) == words
    assert "`syn_10`" in said[0]


def test_asynchronous_baselines_have_their_own_concurrency(planned):
    assert [each.concurrency for each in planned("--c-async 9")] == [3, 9]
    assert [each.concurrency for each in planned("--c-async 9 --c 4")] == [4, 9]


def test_a_gate_without_a_cap_needs_no_force_and_the_trace_is_explained(flame):
    flags = "--var-stopping-policy uncapped --var-threshold 1 --avail-trace mobiperf_2st"
    result = flame("run", "small", "--only", "gated", "--dry-run", *flags.split())
    assert result.exit_code == 0, result.output
    assert "fitted to `mobiperf_*`" in result.output


@pytest.mark.parametrize(
    "flags", ["--k", "--num-gpus x", "--avail-traces syn_0,syn_20", "--min-initial-frac 1"]
)
def test_what_cannot_be_rewritten_is_refused_by_its_own_name(refused, flags):
    refused(["run", "small", *flags.split()], flags.split()[0])


def test_the_page_has_every_option_and_paths_stay_whole():
    page = (Path(__file__).parents[2] / "examples" / "fwdllm" / "README.md").read_text()
    assert {key.split()[0] for rules in RULES.values() for key in rules} <= {
        *re.findall(r"--[a-z0-9-]+", page)
    }
    assert translate("figs", ["--manifest", "a {b}.yaml"], print) == ["a {b}.yaml"]


def conditions(registry, name):
    return [each.condition for each in registry.resolve(name)]


def test_its_file_gives_the_shipped_condition(tmp_path):
    (file := tmp_path / "theirs.yaml").write_text(FILE)
    assert conditions(load(file), "main") == conditions(shipped(), "original")
    sync, other = conditions(load(file), "on_toy")
    assert (sync.clients, sync.buffer_size, sync.concurrency, other.concurrency) == (8, 2, 3, 5)
    assert (sync.task.type, sync.partition.type, sync.delays.factor) == ("toy", "uniform", 4)
    assert (sync.availability.trace, sync.stop.rounds, sync.stop.stall) == (
        "phone_3st_50",
        7,
        None,
    )


def test_rules_in_its_file_replace_those_of_the_original(tmp_path):
    own = FILE.replace("task: toy", "task: toy\n    commit: [{type: cap, max: 3}]")
    (file := tmp_path / "theirs.yaml").write_text(own)
    found = conditions(load(file), "on_toy")
    assert [[rule.type for rule in each.commit] for each in found] == [["cap"], ["cap"]]


@pytest.mark.parametrize(
    ("right", "wrong"), [("avail_trace", "avail_trac"), ("async", "asinc"), ("uniform", "iid")]
)
def test_a_mistake_in_its_file_is_named(tmp_path, right, wrong):
    (file := tmp_path / "theirs.yaml").write_text(FILE.replace(right, wrong))
    with pytest.raises(ConfigError, match=f"`{wrong}`"):
        load(file)
