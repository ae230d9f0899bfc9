"""flame on Windows' own Python under Wine."""

import json
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

import psutil

from bench.platforms.trial import LIMIT_S, PlatformTrial
from tests.waiting import wait_until

QUICK = ("launch", "telemetry", "data", "user_code", "system")
PAIR = ("--mode", "both", "--no-wait", "--workers", "1", "--yes")
MARK = "FLAME_PLATFORM_TRIAL"
STOPPED_STUDY = """
import signal, sys, threading, time
from pathlib import Path
from flame.cli import main

def press_ctrl_c():
    while len([*Path("study").glob("2*/checkpoint")]) < 2:
        time.sleep(0.05)
    signal.raise_signal(signal.SIGINT)

threading.Thread(target=press_ctrl_c, daemon=True).start()
main()
"""
STUDY = """
run_sets:
  long: {task: toy, stop: {rounds: 3000}, baselines: [fedavg], seeds: [1]}
sweeps:
  rates: {run_set: long, grid: {method.lr: [0.1, 0.2, 0.3]}}
"""


def _readme(trial: PlatformTrial, *python: str | Path) -> str:
    (trial.project / "readme.py").write_text(trial.example("README.md", "python"))
    printed = trial.call(*python, "readme.py").replace("\ufffd", "±")  # in Windows' code page
    assert trial.example("README.md", "text") in printed, printed
    assert "__annotate" not in printed, printed
    return "the README's program prints its table"


def _pair(trial: PlatformTrial, run_set: str, baseline: str, *flame: str | Path) -> str:
    printed = trial.call(*flame, "run", run_set, "--only", baseline, *PAIR)
    assert "(EQUAL)" in printed, printed
    return f"{baseline} of `{run_set}` is EQUAL"


def _core_tests(trial: PlatformTrial, *python: str | Path) -> str:
    command = f"PYTHON={shlex.join(map(str, python))}"
    return f"test-core: {_outcome(trial.call('make', 'test-core', command, cwd=trial.clone))}"


def _outcome(printed: str) -> str:
    return re.findall(r"\d+ passed.*", printed)[-1]


@contextmanager
def _on_windows(trial: PlatformTrial) -> Iterator[tuple[Path, Path]]:
    """Install the wheel into a venv. Yields what runs programs, and the venv's folder of them."""
    windows = trial.set_up("windows")
    wine, programs = windows / "bin" / "run", trial.project / ".venv" / "Scripts"
    trial.environment[MARK] = uuid4().hex
    for name in ("FLAME_DATA", "HF_HOME", "XDG_STATE_HOME"):
        trial.environment[name] = f"Z:{trial.environment[name]}"
    try:
        trial.call(
            wine,
            windows / "py/python.exe",
            "-m",
            "venv",
            "--system-site-packages",
            "--without-pip",
            ".venv",
        )
        offline = ("--no-deps", "--no-index", "--no-compile")
        trial.call(
            wine, programs / "python.exe", "-m", "pip", "install", *offline, f"Z:{trial.wheel}"
        )
        yield wine, programs
    finally:
        for process in _left(trial):
            process.kill()


def _left(trial: PlatformTrial) -> list[psutil.Process]:
    return [
        each
        for each in psutil.process_iter(["name", "environ"])
        if (each.info["environ"] or {}).get(MARK) == trial.environment[MARK]
        and each.info["name"] in ("python.exe", "flame.exe")
    ]


def use_on_windows(trial: PlatformTrial) -> Iterator[str]:
    with _on_windows(trial) as (wine, programs):
        python, flame = (wine, programs / "python.exe"), (wine, programs / "flame.exe")
        yield _readme(trial, *python)
        yield _stopped_study(trial, python, flame)
        trial.call(*flame, "new", "mine")
        mine = trial.project / "mine"
        trial.call(*flame, "run", "mine", "--yes", "--log", "tensorboard", cwd=mine)
        assert any(mine.rglob("*tfevents*")), "the tracker has logged nothing"
        run = max(mine.glob("runs/2*")).name
        for words in ("table", "plot runs", f"portal save runs/{run}"):
            trial.call(*flame, *words.split(), cwd=mine)
        trial.call("flame", "table", cwd=mine)
        yield "a new project runs, with a tracker, a table, figures and the portal; Linux reads it"
        (mine / "pytest.ini").touch()  # or pytest takes the settings of the checkout around it
        yield f"its gate: {_outcome(trial.call(*python, '-m', 'pytest', '-q', cwd=mine))}"
        yield _pair(trial, "quick-pairs", "fluxtune", *flame)
        wait_until(lambda: not _left(trial))
        yield "no process is left"


def _stopped_study(trial: PlatformTrial, python: tuple[Path, ...], flame: tuple[Path, ...]) -> str:
    def files(runs: str, name: str) -> list[bytes]:
        return sorted(file.read_bytes() for file in trial.project.glob(f"{runs}/2*/{name}"))

    def verdicts() -> list[str]:
        return [json.loads(each)["verdict"] for each in files("study", "verdict.json")]

    (trial.project / "experiments.yaml").write_text(STUDY)
    (trial.project / "stopped.py").write_text(STOPPED_STUDY)
    sweep = ("sweep", "rates", "--jobs", "2", "--runs")
    trial.start(*python, "stopped.py", *sweep, "study").wait(LIMIT_S)
    assert verdicts() == ["INTERRUPTED"] * 2, verdicts()
    for runs in ("study", "whole"):
        trial.call(*flame, *sweep, runs)
    assert verdicts() == ["COMPLETED"] * 3, verdicts()
    assert files("study", "model.safetensors") == files("whole", "model.safetensors") != []
    return "a stopped study goes on, and has the models of one that wasn't stopped"


def tests_on_windows(trial: PlatformTrial) -> Iterator[str]:
    with _on_windows(trial) as (wine, programs):
        trial.environment |= {"PYTHONPATH": f"Z:{trial.clone}", "PYTEST_ADDOPTS": "-rfEs"}
        python = wine, programs / "python.exe"
        # Each new process repeats its parent's slow imports, so the folders don't share a parent.
        for folder in QUICK:
            quick = "-m", "pytest", "-m", "not slow", f"tests/{folder}"
            printed = trial.call(*python, *quick, cwd=trial.clone)
            yield f"quick tests of {folder}: {_outcome(printed)}"
        yield _core_tests(trial, *python)
