"""`flame resume --fork`: a fork equals its parent, bit for bit, up to the cycle of the change.

What can't be forked is refused before anything is written.
"""

import re
from pathlib import Path
from typing import Any

import pytest
from pydantic import ValidationError

import flame
from flame.config import Condition, ConfigError
from flame.config.stop_rules import Stall, StopRules
from flame.launch.run import Run
from flame.runtime.replay import replay
from flame.store.rundir import Parent, RunDir
from tests.cli.fixtures import Flame, Refused

SHAPE: dict[str, Any] = {
    "clients": 6,
    "buffer_size": 3,
    "concurrency": 5,
    "loop": "async",
    "select": "async_oort",
    "method": {"type": "forward_gradient", "perturb": {"type": "mean_of", "probes": 3}},
    "commit": [{"type": "variance", "threshold": 0.3}, {"type": "cap", "max": 3}],
    "server_opt": {"type": "momentum", "lr": 0.05},
    "delays": {"values": [0.15, 0.2, 0.3]},
    "stop": {"cycles": 24},
    "eval": {"rows": 64},
}

SAME = ("cycle", "cohort", "variance", "reason", "model", "state")


def closed_cycles(run: Run | RunDir) -> list[Any]:
    frame = run.frame("agg_round") if isinstance(run, Run) else run.telemetry.frame("agg_round")
    return frame.select(SAME).rows()


def simulated(runs: Path, **changes: Any) -> Run:
    return flame.run(Condition.model_validate(SHAPE | changes), runs=runs)


def fork_of(parent: Run, flame: Flame, *sets: str) -> StopRules:
    """Return the stop rules of a fork at cycle 8 with these arguments."""
    done = flame(
        "resume",
        str(parent.path),
        "--fork-at",
        "8",
        *(part for each in sets for part in ("--set", each)),
    )
    assert "fork of" in done.stderr, done.output
    [fork] = [RunDir(path) for path in parent.path.parent.iterdir() if path != parent.path]
    return fork.condition.stop


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        {"server_opt.lr": 0.5},
        {"server_opt": {"type": "sgd", "lr": 0.5}},
        {"commit": ["agg_goal"]},
        {"commit.variance.threshold": 5.0},
        {"rate": {"type": "grad_aware", "base": "fedbuff"}},
        {"select": "fedbuff"},
        {"staleness": "exact"},
        {
            "sizes": {
                "type": "var_tracking",
                "target": 2,
                "step": 1,
                "window": 1,
                "goal_min": 1,
                "goal_max": 4,
            }
        },
        {"commit": [{"type": "n_eff", "n": 2.0}, {"type": "cap", "max": 2}]},
    ],
    ids=", ".join,
)
def test_a_fork_differs_only_after_the_cycle_of_the_change(
    change: dict[str, Any], tmp_path: Path
) -> None:
    plain, changed = simulated(tmp_path), simulated(tmp_path, changes=[{"cycle": 8, "set": change}])
    assert closed_cycles(changed)[:8] == closed_cycles(plain)[:8]
    assert closed_cycles(changed)[8:] != closed_cycles(plain)[8:]
    assert not [node for node in replay(changed.path) if node.difference or node.skipped]


@pytest.mark.slow
def test_changing_momentum_keeps_its_state(tmp_path: Path) -> None:
    """Setting beta to 0 forgets the state at once, like a change to sgd.

    An unchanged beta keeps it.
    """
    forgets = simulated(tmp_path, changes=[{"cycle": 8, "set": {"server_opt.beta": 0.0}}])
    replaced = simulated(
        tmp_path, changes=[{"cycle": 8, "set": {"server_opt": {"type": "sgd", "lr": 0.05}}}]
    )
    assert closed_cycles(forgets) == closed_cycles(replaced)
    assert closed_cycles(
        simulated(tmp_path, changes=[{"cycle": 8, "set": {"server_opt.beta": 0.9}}])
    ) == closed_cycles(simulated(tmp_path))


@pytest.mark.parametrize(
    ("changes", "name"),
    [
        ([{"cycle": 3, "set": {"method.perturb": "single"}}], "`method`"),
        ([{"cycle": 3, "set": {}}], "`set`"),
        ([{"cycle": 3, "set": {"rate": "felix"}}, {"cycle": 2, "set": {"rate": "felix"}}], "order"),
        ([{"cycle": 3, "set": {"server_opt.rl": 1}}], r"change at 3 .*`server_opt\.rl`"),
        ([{"cycle": 3, "set": {"commit.plateau.eps": 1}}], "`plateau`"),
        ([{"cycle": 3, "set": {"commit": []}}], "`commit`"),
    ],
)
def test_invalid_changes_are_refused(changes: Any, name: str) -> None:
    with pytest.raises((ConfigError, ValidationError), match=name):
        Condition.model_validate(SHAPE | {"changes": changes})


def test_changes_of_a_replayed_server_step_are_refused() -> None:
    steps = {
        "server_opt": {"type": "sgd", "lr": 0.1},
        "method": {"type": "forward_gradient", "up": "seeds"},
    }
    replayed = SHAPE | steps | {"payload": {"down": "replay"}}
    assert Condition.model_validate(
        replayed | {"changes": [{"cycle": 3, "set": {"rate": "felix"}}]}
    ).changes
    with pytest.raises(ValueError, match=r"`payload\.down: replay`"):
        Condition.model_validate(
            replayed | {"changes": [{"cycle": 3, "set": {"server_opt.lr": 1.0}}]}
        )


@pytest.mark.slow
def test_the_command_reports_up_to_which_cycle_both_are_equal(flame: Flame, tmp_path: Path) -> None:
    parent = simulated(tmp_path / "runs")
    done = flame(
        "resume",
        str(parent.path),
        "--fork-at",
        "8",
        "--set",
        "server_opt.lr=0.5",
        "--set",
        "stop.cycles=30",
    )
    assert done.exit_code == 0, done.output
    said = re.search(
        r"the same bits up to cycle (\d+), the change is at 8", done.stderr.replace("\n", " ")
    )
    assert said is not None
    assert int(said[1]) in (8, 9, 10), "the first commit with the new rate"
    [fork] = [RunDir(path) for path in (tmp_path / "runs").iterdir() if path != parent.path]
    assert fork.parent == Parent(parent.path.name, 8)
    assert RunDir(parent.path).parent is None
    assert fork.run_fp != RunDir(parent.path).run_fp
    assert len(closed_cycles(fork)) == 30
    assert closed_cycles(fork)[:8] == closed_cycles(parent)[:8]
    again = flame("resume", str(fork.path), "--fork-at", "20", "--set", "server_opt.lr=0.1")
    assert "the same bits up to cycle 2" in again.stderr.replace("\n", " "), again.output


@pytest.mark.slow
def test_a_change_without_effect_is_reported(flame: Flame, tmp_path: Path) -> None:
    parent = simulated(tmp_path / "runs")
    assert (
        "the change had no effect"
        in flame("resume", str(parent.path), "--fork-at", "8", "--set", "server_opt.lr=0.05").stderr
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cycles", "said"),
    [
        (28, "the same bits for 24 cycles; it goes on to 28"),
        (10, "the same bits for 10 cycles; its parent goes on to 24"),
    ],
)
def test_a_fork_with_another_stop_rule_equals_its_parent(
    cycles: int, said: str, flame: Flame, tmp_path: Path
) -> None:
    parent = simulated(tmp_path / "runs")
    forked = flame("resume", str(parent.path), "--fork-at", "8", "--set", f"stop.cycles={cycles}")
    assert said in forked.stderr.replace("\n", " "), forked.stderr
    assert "nothing" not in forked.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "arguments", "stall"),
    [
        ({}, ["stop.target.at_least=1.0"], Stall()),
        ({}, ["stop.target={at_least: 1.0}", "stop.stall=null"], None),
        ({"stall": {"window_s": 9000}}, ["stop.target.at_least=1.0"], Stall(window_s=9000)),
        ({"target": {"at_least": 1.0}, "stall": None}, ["stop.target.window=2"], None),
        ({}, ["stop.cycles=20"], None),
    ],
    ids=[
        "a new target",
        "arguments",
        "a guard of the parent",
        "a target of the parent",
        "no target",
    ],
)
def test_a_new_target_adds_a_stall_guard(
    before: Any, arguments: list[str], stall: Any, flame: Flame, tmp_path: Path
) -> None:
    stop = fork_of(simulated(tmp_path / "runs", stop={"cycles": 24} | before), flame, *arguments)
    assert stop.stall == stall


@pytest.mark.slow
def test_a_fork_may_end_right_after_its_cycle(flame: Flame, tmp_path: Path) -> None:
    parent = simulated(tmp_path / "runs")
    assert (
        flame("resume", str(parent.path), "--fork-at", "3", "--set", "stop.cycles=4").exit_code == 0
    )
    assert (
        flame("resume", str(parent.path), "--fork-at", "3", "--set", "stop.accepts=10").exit_code
        == 0
    )


def test_a_fork_that_ends_before_its_cycle_fails(flame: Flame, tmp_path: Path) -> None:
    """Only the run itself can show when a target is reached."""
    parent = simulated(tmp_path / "runs")
    done = flame(
        "resume",
        str(parent.path),
        "--fork-at",
        "20",
        "--set",
        "stop.target={at_least: 0.01, window: 1}",
    )
    assert done.exit_code == 1
    assert "before the change at 20: CONVERGED" in done.stderr.replace("\n", " ")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ("--fork-at 24 --set server_opt.lr=1", ["24 cycles"]),
        ("--fork-at 0 --set server_opt.lr=1", ["at 0"]),
        ("--fork-at 3", ["--set"]),
        ("--fork-at 3 --set clients=7", ["`clients`"]),
        ("--fork-at 3 --set server_opt.lr", ["--set server_opt.lr"]),
        ("--fork-at 3 --set server_opt.lr='0.1'", ["`server_opt.lr`", "`lr: 0.1`"]),
        ("--fork-at 3 --set server_opt.lr=high", ["`server_opt.lr`", '"high"']),
        ("--fork-at 3 --set stop.cycles='30'", ["`stop.cycles`", "`cycles: 30`"]),
        ("--fork-at 3 --set stop.cycles=1", ["at 3", "`stop.cycles`"]),
        ("--fork-at 3 --set stop.cycles=3 --set server_opt.lr=1", ["`stop.cycles`", "more than 3"]),
        ("--fork-at 9 --set stop.rounds=1", ["`stop.rounds`"]),
        ("--fork-at 9 --set stop.accepts=20", ["`stop.accepts`"]),
        ("--fork-at 9 --set stop.runtime_s=0.5", ["`stop.runtime_s`"]),
        ("--set server_opt.lr=1", ["--fork-at"]),
    ],
)
def test_an_invalid_fork_is_refused_and_writes_nothing(
    arguments: str, names: list[str], refused: Refused, tmp_path: Path
) -> None:
    refused(["resume", str(simulated(tmp_path / "runs").path), *arguments.split()], *names)


def test_a_folder_without_a_run_cannot_be_forked(refused: Refused, tmp_path: Path) -> None:
    refused(["resume", str(tmp_path), "--fork-at", "3", "--set", "server_opt.lr=1"], tmp_path.name)
