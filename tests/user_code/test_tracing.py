"""A failed pair names the user's line, and a user's policy gets warnings."""

import subprocess
import sys
from copy import copy
from dataclasses import astuple
from pathlib import Path

import numpy as np
import pytest
from pydantic import PrivateAttr

import flame as library
from flame.config.plug_in_code import with_its_code
from flame.errors import ConfigError
from flame.launch.parity_call_trace import run_logged, trace
from flame.policies.commit.view import BinView
from flame.roles.client import ClientRole
from flame.roles.server import ServerRole
from flame.runtime import call_log
from flame.runtime.compute.learner import Learner
from parity.explainer.first_call import first_call
from tests.user_code.conftest import SETTINGS
from tests.waiting import COMMAND_S

KEY = "madeup0123456789abcdef"
MISTAKE = f"""import os, time
import flame
API_KEY = "{KEY}"

class Mine(flame.FedAvg):
    def correct_gradient(self, gradient, x, given):
        began = time.perf_counter()
        scale = SCALE if API_KEY == "{KEY}" and given.version else 1
        took = time.perf_counter() - began
        return gradient * scale
"""
BY_PROCESS = MISTAKE.replace("SCALE", "1 / os.getpid()")


def traced(monkeypatch, *scales, code=MISTAKE):
    Path("mine.py").write_text(code.replace("SCALE", 'float(os.getenv("SCALE"))'))
    for side, scale in zip(("real", "sim"), scales, strict=True):
        monkeypatch.setenv("SCALE", scale)
        condition = library.Condition(method="mine:Mine", **SETTINGS)
        with with_its_code(condition) as running:
            run_logged(running, library.World(), Path(side).resolve())
    return first_call(Path("real"), Path("sim"))


@pytest.mark.slow
def test_the_line_is_named_with_both_values_despite_a_timer_and_without_the_key(
    project, monkeypatch
):
    head, line, *_ = traced(monkeypatch, "2", "1.6")
    assert "on model version 1" in head
    assert line.startswith("mine.py:8  `scale = ")
    assert "2.0 in the real run and 1.6 in the simulation" in line
    (log,) = Path("real").glob("*.jsonl")
    assert KEY not in log.read_text()


def test_the_log_knows_the_functions_of_both_roles_by_their_names():
    """It finds them by text, which a rename would leave behind."""
    followed = ServerRole.step, Learner.respond, ClientRole._finish
    names = call_log.SERVER, call_log.COMPUTING, call_log.DELIVERING
    assert tuple(each.__code__.co_qualname for each in followed) == names
    assert {each.__name__ for each in followed} <= call_log._NAMES


@pytest.mark.slow
def test_a_log_keeps_within_its_size_and_the_report_says_that_it_is_full(project, monkeypatch):
    monkeypatch.setattr(call_log, "MOST_BYTES", 2000)
    assert "log is full" in traced(monkeypatch, "2", "1.6")[0]
    (log,) = Path("real").glob("*.jsonl")
    assert log.stat().st_size <= 2000 + len("null\n")


@pytest.mark.slow
@pytest.mark.real
def test_the_command_that_ends_a_report_traces_a_module(project, flame):
    Path("mine.py").write_text(BY_PROCESS)
    pair = library.pair(library.Condition(method="mine:Mine", **SETTINGS), wait=False, workers=1)
    stored = sorted(Path("runs").iterdir())
    command = pair.explain().strip().splitlines()[-1].partition(": flame ")[2]
    ended = flame(*command.split(), "--rung", "residence", "--rung", "clock-rate")
    assert ended.exit_code == 1
    assert "mine.py:8 " in ended.stdout
    assert sorted(Path("runs").iterdir()) == stored


@pytest.mark.slow
@pytest.mark.real
def test_a_script_is_traced_and_only_that_imports_the_tracer(project):
    Path("main.py").write_text(f"""{BY_PROCESS}
import sys
pair = flame.pair(flame.Condition(method=Mine(), **{SETTINGS}), wait=False, workers=1)
assert "flame.runtime.call_log" not in sys.modules
print(pair.trace())
""")
    said = subprocess.check_output([sys.executable, "main.py"], text=True, timeout=COMMAND_S)
    assert "main.py:8  `scale = 1 / os.getpid()" in said
    assert KEY not in said


COUNTING = """import os
import flame
class Mine(flame.FedAvg):
    _seen: float = 0.0
    def model_post_init(self, context):
        self._seen = 100 * SCALE
    def correct_gradient(self, gradient, x, given):
        self._seen += len(gradient)
        return gradient * SCALE
"""
RULE = """import time
from pathlib import Path
import flame
class Mine(flame.Policy):
    _closes: int = 0
    def reason(self, view, state):
        self._closes += 1
        return REASON
"""
RESIDUAL = """import flame
left = [0.0]
class Mine(flame.Algorithm):
    def fit(self, client):
        left[0] += 0.5
        client.log(loss=1)
        return {name: value + left[0] for name, value in client.weights().items()}
"""


def with_rule(reason):
    Path("mine.py").write_text(RULE.replace("REASON", reason))
    return library.Condition(baseline="fwdllm", commit=["mine:Mine"], **SETTINGS)


def test_a_counter_is_not_blamed(project, monkeypatch):
    assert traced(monkeypatch, "2", "1.6", code=COUNTING)[1].startswith("mine.py:9 ")


@pytest.mark.slow
def test_a_refused_fit_gets_its_line(project):
    Path("mine.py").write_text(RESIDUAL)
    with pytest.raises(ConfigError, match=r"differs\n  mine.py:5 .* in one call and .* the next"):
        library.run(library.Condition(task="task:Mine", method="mine:Mine", **SETTINGS))


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.warns("earlier run has left")
def test_a_pair_of_which_only_the_replay_differs_is_traced(project):
    condition = with_rule('("early" if self._closes < 3 else "late"), state')
    library.run(condition)
    pair = library.pair(condition, wait=False, workers=1)
    assert "reads 0 in the replay and 5 in the run (`self._closes`)" in pair.trace()
    assert "in a second run with the same policies (`self._closes`)" in trace(pair.report)


@pytest.mark.slow
@pytest.mark.real
def test_a_call_that_differs_is_shown_although_the_results_are_equal_this_time(project):
    once = '"again" if Path("seen").exists() else Path("seen").touch() or "first"'
    pair = library.pair(with_rule(f"({once}), time.time()"), wait=False, workers=1)
    caveat, _, line = pair.trace().splitlines()
    assert "may not be the cause" in caveat
    assert "time.time()" in line


class Drawing(library.Policy):
    def choose(self, view, want, state):
        return sorted(map(str, np.random.permutation([*view.free])[:want])), state

    def scores(self, state): ...


class Remembering(Drawing):
    _calls: list = PrivateAttr(default_factory=list)

    def choose(self, view, want, state):
        self._calls.append(want)
        return sorted(view.free)[:want], state


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_policy_is_warned_of_a_global_generator_and_of_another_runs_state(project):
    def run(policy):
        library.run(
            library.Condition(baseline="fedavg", select=policy, **SETTINGS | {"clients": 4})
        )

    with pytest.warns(match="Drawing.*default_rng"):
        run(Drawing())
    run(policy := Remembering())
    assert policy._calls
    with pytest.warns(match=r"earlier run has left in `self\._calls`"):
        run(policy)
    run(Remembering())


def test_a_rule_reads_the_uploads_without_a_copy_and_cannot_change_them():
    view = BinView(0, 1, None)._with_uploads([upload := np.ones(3)])
    (seen,) = copy(view).vectors
    assert astuple(view) == (0, 1, None, None)
    assert np.shares_memory(seen, upload)
    with pytest.raises(ValueError, match="read-only"):
        seen *= 2
