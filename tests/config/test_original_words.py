"""The words of the original FluxTune system lead to flame's."""

import re
from pathlib import Path

import pytest

from flame.cli.fluxtune_flags import translate
from flame.config import Condition
from flame.config.experiments import Experiments, shipped
from flame.config.layers import Patch
from flame.policies.setting_aliases import ORIGINAL_WORDS
from flame.policies.setting_index import index
from parity.custom_rungs import CustomRungError, with_custom_rungs
from parity.rungs import LADDER
from tests.refusals import assert_refused


def in_python(fields):
    Condition(baseline="fluxtune", stop={"cycles": 1}, **fields)


def in_file(sections, patches=()):
    run_set = {"baselines": ["mine"], "seeds": [1], "stop": {"cycles": 1}}
    sections = {
        "baselines": {"mine": {"extends": "fluxtune"} | sections.get("baseline", {})},
        "run_sets": {"mine": run_set | sections.get("run_set", {})},
    }
    Experiments(Path("experiments.yaml"), sections, shipped()).resolve("mine", patches=patches)


WAYS = {
    "python": in_python,
    "baseline": lambda fields: in_file({"baseline": fields}),
    "experiment": lambda fields: in_file({"run_set": fields}),
    "flag": lambda fields: in_file({}, [Patch.parse(f"{k}={v}") for k, v in fields.items()]),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("fields", "ours"),
    [
        ({"suppress_redundant_weights": True}, "`payload.down: once_per_version`"),
        ({"payload": {"suppress_redundant_weights": True}}, "`payload.down: once_per_version`"),
        ({"var_stopping_policy": "plateau"}, "is `commit`"),
        ({"max_iterations_per_data_id": 20}, "`commit.cap.max`"),
        ({"dynamic_kc": {"enabled": True}}, "is `sizes`"),
        ({"dynamic_kc.enabled": True}, "is `sizes`"),
        ({"method": {"perturbation_count": 10}}, "`method.perturb.probes`"),
        ({"aggGoal": 10}, "is `buffer_size`"),
        ({"simWanTransferS": 0.1}, "`network.seconds`"),
        ({"staleness": "fedbuff"}, "`staleness: accept` with `rate: fedbuff`"),
        ({"rate": {"base": "neutral"}}, "is `constant`"),
    ],
)
def test_a_setting_leads_to_ours_wherever_it_is_written(way, fields, ours):
    assert_refused(lambda: WAYS[way](fields), ours)


def test_the_hints_name_settings_that_exist():
    named = {
        path
        for hint in ORIGINAL_WORDS["key"].values()
        for path in re.findall(r"`(\w+\.[\w.]+)", hint.replace("commit.cap.", "commit."))
    }
    assert len(named) > 5
    assert named <= index().keys()


@pytest.mark.parametrize(("theirs", "ours"), ORIGINAL_WORDS["rung"].items())
def test_a_rung_leads_to_one_of_ours(theirs, ours):
    with pytest.raises(CustomRungError, match=f"is {ours}"):
        with_custom_rungs(LADDER, [theirs])
    rung = LADDER.find(ours.strip("`"))
    code = re.match(r"([a-z]+\d\w?)_", theirs)
    assert rung.id.lower() == code[1] if code else rung


def test_the_safety_of_its_gate_leads_to_rho():
    flags = ["--commit-gate", "fixed", "--pool-target", "50", "--gate-safety-s", "1.5"]
    assert_refused(lambda: translate("run", flags, print), "`--rho0` as s x sqrt(probes x pool")
