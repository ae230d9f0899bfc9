"""The effect of each flag on the condition, and the hooks that follow a run."""

from pathlib import Path
from typing import Any

import pytest

from flame.cli.screens import after_run_hooks
from flame.config import Condition
from flame.config.experiments import Experiments
from flame.config.layers import patched
from flame.launch.preflight import run_flags
from flame.launch.preflight.run_flags import stopping
from flame.policies.commit import Cap, Variance
from flame.store.rundir import RunName
from tests.cli.fixtures import SECTIONS


def resolved(baseline: str = "gated", **given: Any) -> Condition:
    """Return the condition of the run-set `small` under these flags."""
    registry = Experiments(Path("experiments.yaml"), SECTIONS)
    return registry.resolve("small", only=[baseline], patches=run_flags.patches(given, []))[
        0
    ].condition


def commit(**given: Any) -> list[dict[str, Any]]:
    """Return its commit rules."""
    return [rule.model_dump() for rule in resolved(**given).commit]


GATE, CAP = {"type": "variance", "threshold": 0.3, "weighted": False}, {"type": "cap", "max": 9}
PLATEAU = {"type": "plateau", "patience": 3, "eps": 0.15}


@pytest.mark.parametrize(
    ("policy", "rules"),
    [
        ("uncapped", [GATE]),
        ("off", [GATE, CAP]),
        ("fixed_cap", [GATE, CAP]),
        ("plateau", [GATE, PLATEAU, CAP]),
    ],
)
def test_a_stopping_policy_keeps_the_numbers_of_the_baseline(
    policy: str, rules: list[dict[str, Any]]
) -> None:
    assert commit(var_stopping_policy=policy) == rules


def test_the_policy_off_removes_the_plateau_rule_and_adds_no_cap() -> None:
    assert stopping("off", "")([GATE, PLATEAU]) == [GATE]


class OwnGate(Variance):
    pass


class OwnCap(Cap):
    pass


def test_the_flags_take_a_subclass_of_a_rule_for_that_rule() -> None:
    gate, cap = {"type": f"{__name__}:OwnGate"}, {"type": f"{__name__}:OwnCap", "max": 5}
    assert stopping("off", "")([GATE, cap]) == [GATE, cap]
    assert stopping("plateau", "")([gate, cap]) == [gate, PLATEAU, cap]
    patch = run_flags.patches({"var_threshold": 0.5}, [])[0]
    assert patched([gate, cap], patch.path[1:], patch) == [gate | {"threshold": 0.5}, cap]


def test_settings_apply_to_the_policy_in_any_order_of_the_flags() -> None:
    given = {"max_iter_per_data_id": 4, "var_threshold": 0.5, "var_stopping_policy": "plateau"}
    assert commit(**given) == [GATE | {"threshold": 0.5}, PLATEAU, CAP | {"max": 4}]


def test_the_number_of_bins_limits_the_commits() -> None:
    assert resolved(max_data_id=7).stop.rounds == 7


def test_a_time_limit_may_be_given_in_hours() -> None:
    hours = resolved(target_acc=0.5, stall_window_h=1.5)
    seconds = resolved(target_acc=0.5, stall_window_s=5400.0)
    assert hours.stop.stall is not None
    assert hours.stop.stall.window_s == 5400
    assert hours == seconds


def test_without_delays_all_clients_are_equally_fast() -> None:
    assert resolved(delays="on") == resolved()
    assert resolved(delays="off", delay_factor=4.0).delays.values == (1.0,)
    assert resolved(delays="off", delay_factor=4.0).delays.factor == 4


@pytest.mark.parametrize(
    ("text", "mode", "hooks"),
    [
        (None, "sim", {"parity"}),
        ("sanity", "sim", {"sanity"}),
        (" parity, sanity ,plot", "both", {*after_run_hooks.HOOKS}),
    ],
)
def test_hooks_are_parsed(text: str | None, mode: str, hooks: set[str]) -> None:
    assert after_run_hooks.parse_hooks(text, mode) == hooks


@pytest.mark.slow
def test_the_check_and_the_plot_run_afterwards(
    flame: Any, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    result = flame("run", "small", "--only", "plain", "--after", "sanity,plot")
    assert result.exit_code == 0, result.output
    pictures = sorted((tmp_path / "runs").glob("*_curves/*.png"))
    assert [picture.stem for picture in pictures] == ["loss", "score"]
    assert all(picture.read_bytes().startswith(b"\x89PNG") for picture in pictures)
    said = result.output + capfd.readouterr().out
    assert "plain s1 sim" in said
    (run,) = [path for path in (tmp_path / "runs").iterdir() if RunName.parse(path.name)]
    assert run.name in said


def test_a_failed_hook_gives_an_error_code(flame: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flame.cli.screens.parity.validate", lambda arguments: 1)
    assert flame("run", "small", "--only", "plain", "--after", "sanity").exit_code == 1
    assert flame("run", "small", "--only", "plain").exit_code == 0
