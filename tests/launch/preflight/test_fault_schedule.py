"""Which faults a real run suffers on purpose, and which plans are refused before the start."""

from pathlib import Path
from typing import Any

import pytest

from flame.config import Condition, World
from flame.launch.preflight.fault_schedule import kills_of, plan_of

PLAN = {"crashes": [{"who": "t3", "at_s": 2}, {"who": "broker", "at_s": 1}]}
REAL = World(kind="real")


def condition(**fields: Any) -> Condition:
    return Condition(stop={"cycles": 3}, **fields)


def test_random_kills_are_seeded_and_as_many_as_the_restarts() -> None:
    world = World(kind="real", workers=1, faults=2)
    first, again, other = (kills_of(condition(seed=seed), world) for seed in (1, 1, 2))
    assert first == again != other
    assert sorted(name for _, name in first) == sorted(3 * ["aggregator", "w0", "broker"])
    assert 5 < first[-1][0] < 40, "every two seconds or so"


def test_a_client_crashes_with_its_worker_and_only_on_this_host() -> None:
    assert kills_of(condition(faults=PLAN), REAL) == [(1, "broker"), (2, "w1")]
    far = World(kind="real", broker="far:1883", workers=1, remote=1)
    assert kills_of(condition(faults=PLAN), far) == []


def test_there_are_none_without_a_plan_or_in_arrival_order() -> None:
    assert not plan_of(condition(), REAL)
    assert not plan_of(condition(faults=PLAN, commit_order="arrival", pacing="relative"), REAL)


@pytest.mark.parametrize(
    ("plan", "flags", "said"),
    [
        (None, "", "`plan.yaml` isn't a number of seconds or a file"),
        ("", "", "has no faults"),
        ("lots: 0.1", "", "`lost`"),
        ("lost: 5", "", "0.9"),
        ("crashes: [{who: t77, at_s: 1}]", "", "`t77`"),
        ("crashes: [{who: w0, at_s: 1}]", "--workers 3", "`workers: 3`"),
        ("crashes: [{who: t0, at_s: 1}]", "--set limits.respawns=0", "`limits.respawns: 1`"),
        ("crashes: [{who: aggregator, at_s: 1}]", "--checkpoint 0", "without a checkpoint"),
    ],
)
def test_a_bad_plan_is_refused(flame: Any, plan: str | None, flags: str, said: str) -> None:
    if plan is not None:
        Path("plan.yaml").write_text(plan)
    result = flame(*f"run toy --mode real --faults plan.yaml {flags}".split())
    assert (result.exit_code, said in " ".join(result.output.split())) == (2, True), result.output
    assert not [*Path().glob("runs/*")]
