"""The built wheel, installed alone, runs a pair and a new project in an empty folder."""

import os
import subprocess
import sys
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

import pytest

from flame.cli.commands.new import STARTER
from flame.config.experiments import load, shipped
from flame.system.flame_source import code_digest
from flame.user_code.code_copy import find_file
from tests.cli.fixtures import Flame, Refused
from tests.waiting import COMMAND_S

ROOT = Path(__file__).parents[2]
CARRIED = (
    "LICENSE",
    "README.md",
    "examples",
    "experiments.yaml",
    "flame",
    "parity",
    "pyproject.toml",
    "setup.py",
    "studies",
)
"""The files from which the wheel is built."""

Installed = Callable[..., str]


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Installed:
    """Return a function that runs a Python module in a folder, using only the wheel."""
    source, site = (tmp_path_factory.mktemp(name) for name in ("source", "site"))
    for name in CARRIED:  # links, because building leaves files beside them
        (source / name).symlink_to(ROOT / name)

    def python(folder: Path, *words: str) -> str:
        done = subprocess.run(
            [sys.executable, "-m", *words],
            cwd=folder,
            env=os.environ | {"PYTHONPATH": str(site), "COLUMNS": "140"},
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    pip = ("pip", "install", "--quiet", "--no-deps", "--no-build-isolation", "--no-index")
    python(source, *pip, "--target", str(site), ".")
    return python


@pytest.mark.slow
@pytest.mark.real
def test_the_wheel_runs_a_pair_in_an_empty_folder(installed: Installed, tmp_path: Path) -> None:
    run = "run toy --mode both --only async_goal --set stop.cycles=8 --workers 1 --yes --no-parity"
    installed(tmp_path, "flame.cli", *run.split(), "--no-wait")
    compare = "parity runs --yes --html page.html"
    assert "Same model, bit for bit" in installed(tmp_path, "flame.cli", *compare.split())
    assert (tmp_path / "page.html").stat().st_size > 10_000


@pytest.mark.slow
@pytest.mark.real
def test_a_new_project_passes_its_test(installed: Installed, tmp_path: Path) -> None:
    installed(tmp_path, "flame.cli", "new", "my-idea")
    assert "1 passed" in installed(tmp_path / "my-idea", "pytest", "-q")


@pytest.mark.slow
def test_the_wheel_has_the_run_sets_of_the_studies(installed: Installed, tmp_path: Path) -> None:
    assert "original-cpu" in installed(tmp_path, "flame.cli", "conditions")


def test_a_new_project_is_a_renamed_copy_of_the_starter(flame: Flame, tmp_path: Path) -> None:
    done = flame("new", "my-idea")
    assert (done.exit_code, "flame run my-idea" in done.stderr) == (0, True), done.output
    made = {path.name: path.read_text() for path in (tmp_path / "my-idea").iterdir()}
    assert made.keys() == {path.name for path in STARTER.iterdir() if path.is_file()}
    assert "\n  my-idea:\n" in made["experiments.yaml"]
    assert not [name for name, text in made.items() if STARTER.name in text]


@pytest.mark.parametrize(
    ("name", "hint"), [("my_idea", "small letters"), ("../idea", "hyphens"), ("taken", "another")]
)
def test_an_invalid_project_name_is_refused(
    refused: Refused, tmp_path: Path, name: str, hint: str
) -> None:
    (tmp_path / "taken").mkdir()
    refused(["new", name], f"`{name}`", hint)
    assert [*(tmp_path / "taken").iterdir()] == []


@pytest.mark.slow
def test_the_wheel_has_the_examples_and_the_code_of_the_checkout(installed, tmp_path):
    """A worker that runs the wheel may join a launcher that runs the checkout."""
    (tmp_path / "look.py").write_text("""
from flame.examples.outside import taking_turns
from flame.system.flame_source import code_digest
print(taking_turns.__file__, code_digest())
""")
    file, digest = installed(tmp_path, "look").split()
    assert file.endswith("/flame/examples/outside/taking_turns.py")
    assert digest == code_digest()


@pytest.mark.parametrize("folder", ["examples", "flame/examples"])
def test_a_checkout_has_its_examples_at_the_top(folder, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert find_file(f"{folder}/digits/moon.py") == ROOT / "examples/digits/moon.py"
    assert find_spec("flame.examples.digits.moon").origin == str(ROOT / "examples/digits/moon.py")


def test_the_run_sets_of_a_checkout_are_loaded_once(monkeypatch):
    monkeypatch.chdir(ROOT)
    assert load() is shipped()
