"""flame with the newest libraries that pip finds, as a plain `pip install .` gives them."""

import re
import sys
from collections.abc import Iterator

from bench.platforms.laptops import _outcome, _pair, _readme
from bench.platforms.trial import PlatformTrial

NAMED = "torch|torchvision|transformers|peft|numpy|polars|pydantic|typer|ray"


def libraries(trial: PlatformTrial) -> Iterator[str]:
    venv = trial.setups / "newest-venv"
    python = venv / "bin" / "python"
    trial.call(sys.executable, "-m", "venv", venv)
    install = python, "-m", "pip", "install", "--quiet", "--no-compile", "--upgrade"
    project = "--editable", f"{trial.clone}[dev,docs]"
    trial.call(*install, "--upgrade-strategy", "eager", "torchvision", *project)
    trial.call(*install, "--no-deps", "flwr")
    trial.environment["PATH"] = f"{python.parent}:{trial.environment['PATH']}"
    installed = trial.call(python, "-m", "pip", "list", "--format", "freeze")
    yield ", ".join(re.findall(f"(?m)^(?:{NAMED})==.*", installed))
    yield _readme(trial, python)
    yield _pair(trial, "quick-pairs", "fluxtune", python.with_name("flame"))
    yield trial.call(python, trial.clone / "bench/platforms/with_torchvision.py").splitlines()[-1]
    (trial.clone / "data").symlink_to(trial.environment["FLAME_DATA"])
    (trial.clone / ".venv").symlink_to(venv)
    # Otherwise make would install the versions of constraints.txt.
    tested = trial.call("make", "--old-file=.venv/.ready", "test", cwd=trial.clone)
    yield f"make test: {_outcome(tested)}"
