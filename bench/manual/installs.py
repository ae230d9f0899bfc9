"""Installs flame as users do, each time into an empty environment outside the checkout, and runs
the toy pair, a new project with its test, a figure, and a language model on a CSV file, on the
devices that come with flame.

    python -m bench.manual.installs                            # all ways, with this Python
    python -m bench.manual.installs pip-git --python /path/to/python

What is committed is installed. torch has the version of constraints.txt, since each other one is a
download of gigabytes; `--own-torch` uses the one that `--python` has instead.
"""

import argparse
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]
WAYS = ("uv-wheel", "uv-git-lowest", "uv-wheel-flower", "pip-git-flower", "pip-wheel-lowest")
"""Installer, source, and `lowest` for the lower bounds or `flower` for `BESIDE` in one command."""
BESIDE = ("flwr", "peft", "datasets")
BOUNDED = ("flwr>=1.42", "amqtt<0.12", "peft", "datasets>=4")
SHOWN = ("torch", "numpy", "polars", "transformers", "typer", "amqtt", *BESIDE)
UV = (sys.executable, "-m", "uv")
TEXTS = "text,label\n" + "a warm and funny film,good\na dull and endless mess,bad\n" * 10
RUN_SET = """run_sets:
  films:
    task: {type: text, data: films, tokens: 8, trainable: {type: adapter, last_layers: 1}}
    <<: {clients: 2, buffer_size: 2, concurrency: 2, stop: {cycles: 1}, seeds: [1]}
    hardware: [raspberry_pi_5, phones]
    baselines: [fwdllm]
"""
STEPS = (
    "flame run --help",
    "flame run toy --mode both --only async_goal --workers 1 --yes --no-wait",
    "flame plot runs",
    "flame portal save runs",
    "flame new my-idea",
    "flame data prepare films --file films.csv --text-col text --label-col label",
    "flame data export films --out fednlp",
    "flame run films --yes",
    "flame table --target 0.5",
)


def call(folder: Path, *words: str | Path) -> str:
    """Return what a command prints. Raises SubprocessError if it fails."""
    env = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("FLAME_", "PYTHON"))
    }
    return subprocess.check_output(
        words,
        cwd=folder,
        env=env,
        stdin=subprocess.DEVNULL,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=1800,
    )


def lowest(clone: Path) -> list[str]:
    """Return each dependency but torch at its lower bound."""
    needed = tomllib.loads((clone / "pyproject.toml").read_text())["project"]["dependencies"]
    bounds = (each.split(",")[0].split(">=") for each in needed)
    return [f"{name}=={version}" for name, version in bounds if name != "torch"]


def install(way: str, folder: Path, clone: Path, python: str, *, own_torch: bool) -> Path:
    """Make an environment in one command, and return the folder of its programs."""
    wanted = [f"git+{clone.as_uri()}" if "git" in way else str(next(clone.glob("dist/*.whl")))]
    wanted += ["pytest", *lowest(clone) * ("lowest" in way), *BOUNDED * ("flower" in way)]
    if not own_torch:
        wanted += re.findall("^torch==.*", (clone / "constraints.txt").read_text(), re.MULTILINE)
    programs = folder / "venv" / "bin"
    if way.startswith("uv"):
        call(folder, *UV, "venv", "--python", python, "venv")
        call(folder, *UV, "pip", "install", "--python", programs / "python", *wanted)
    else:
        call(folder, python, "-m", "venv", "venv", *["--system-site-packages"] * own_torch)
        call(folder, programs / "pip", "install", "--no-compile", *wanted)
    return programs


def use(folder: Path, programs: Path, way: str) -> str:
    """Run the steps, and return the versions."""
    (folder / "films.csv").write_text(TEXTS)
    (folder / "experiments.yaml").write_text(RUN_SET)
    for program, *words in map(str.split, STEPS):
        call(folder, programs / program, *words)
    call(folder / "my-idea", programs / "pytest")
    if "flower" in way:
        call(folder, programs / "python", "-c", f"import {', '.join(BESIDE)}")
    listing = (
        "import sys, importlib.metadata as m; print('Python', sys.version.split()[0], *sorted({"
        f"d.name + '=' + m.version(d.name) for d in m.distributions() if d.name in {SHOWN}}}))"
    )
    return call(folder, programs / "python", "-c", listing).strip()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ways", nargs="*", default=WAYS, help=", ".join(WAYS))
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("--own-torch", action="store_true", help="only with pip")
    asked, failed = parser.parse_args(), 0
    with TemporaryDirectory() as temporary:
        clone = Path(temporary)
        call(clone, "git", "clone", "--quiet", ROOT, ".")
        call(clone, "git", "switch", "--quiet", "-C", "tried")
        call(clone, *UV, "build", "--wheel")
        for way in asked.ways:
            with TemporaryDirectory() as name:
                try:
                    made = install(way, Path(name), clone, asked.python, own_torch=asked.own_torch)
                    print(f"ok      {way}: {use(Path(name), made, way)}", flush=True)
                except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
                    failed += 1
                    print(f"FAILED  {way}: {error}\n{(error.output or '')[-3000:]}", flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(main())
