"""Installs the other simulators, and gives each the environment that it runs in."""

import os
import site
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import psutil

ROOT = Path(__file__).parents[2]
ENVIRONMENTS = ROOT / "build" / "peers"
NEEDS = {
    "flower": "flwr[simulation]==1.42.0",
    "pfl": "pfl[pytorch]==0.6.0",
    "simpy": "simpy==4.1.2",
}
"""What pip installs for each simulator. torch and flame run in the environment of this process."""
LIMIT_S = 1800.0


class Failed(Exception):
    """A simulator can't be installed, or hasn't done its work."""


def python_of(system: str) -> str:
    """Return a simulator's interpreter. Its own packages lie over ours, so torch is the same."""
    if system not in NEEDS:
        return sys.executable
    folder = ENVIRONMENTS / system
    python = str(folder / "bin" / "python")
    if not (folder / "ready").exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", folder], check=True)
        ours = [*site.getsitepackages(), str(Path(psutil.__file__).parents[1])]
        (next(folder.glob("lib/*/site-packages")) / "shared.pth").write_text("\n".join(ours))
        pip = [python, "-m", "pip", "install", "-q", f"torch=={version('torch')}", NEEDS[system]]
        done = subprocess.run(pip, capture_output=True, text=True, check=False, timeout=LIMIT_S)
        if done.returncode:
            raise Failed(f"pip can't install `{NEEDS[system]}`:\n{done.stderr}")
        (folder / "ready").touch()
    return python


def private_home(folder: Path) -> dict[str, str]:
    """Return an environment in which all files go to `folder`, and nothing is reported."""
    # Without this file Ray asks the metadata services of clouds, even if it reports nothing.
    (folder / "ray_bootstrap_config.yaml").write_text("{}")
    return {
        "XDG_CACHE_HOME": str(Path.home() / ".cache"),
        **os.environ,
        **dict.fromkeys(("HOME", "TMPDIR", "RAY_TMPDIR", "XDG_STATE_HOME"), str(folder)),
        **dict.fromkeys(("FLWR_TELEMETRY_ENABLED", "RAY_USAGE_STATS_ENABLED"), "0"),
        **dict.fromkeys(("FLWR_DISABLE_UPDATE_CHECK", "HF_HUB_OFFLINE"), "1"),
    }
