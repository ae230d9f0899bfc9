"""Imports follow the contracts in `.importlinter`, and there are no import cycles."""

import configparser
import subprocess
import sys
from pathlib import Path

import grimp
import pytest
from importlinter.cli import EXIT_STATUS_ERROR, EXIT_STATUS_SUCCESS

from tests.waiting import COMMAND_S

ROOT = Path(__file__).parents[2]

BAD = """
[importlinter]
root_package = flame

[importlinter:contract:upside-down]
name = the core is above the roles
type = layers
layers =
    flame.core
    flame.roles
"""


@pytest.fixture(autouse=True)
def at_the_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)


def lint(file: Path) -> tuple[int, str]:
    """Run the linter in its own process, because it switches off all loggers that exist."""
    command = [Path(sys.executable).with_name("lint-imports"), file, "--no-cache"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_S, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.slow
def test_the_contracts_are_kept() -> None:
    status, said = lint(ROOT / ".importlinter")
    assert status == EXIT_STATUS_SUCCESS, said


def test_a_broken_contract_is_found(tmp_path: Path) -> None:
    file = tmp_path / ".importlinter"
    file.write_text(BAD)
    status, said = lint(file)
    assert status == EXIT_STATUS_ERROR
    assert "the core is above the roles BROKEN" in said


def cycles(graph: grimp.ImportGraph) -> list[str]:
    """Return the imports that are part of a cycle."""
    pairs = (
        (module, imported)
        for module in sorted(graph.modules)
        for imported in graph.find_modules_directly_imported_by(module)
    )
    return [
        f"{module} -> {imported}"
        for module, imported in pairs
        if graph.chain_exists(imported, module)
    ]


@pytest.mark.slow
def test_there_are_no_import_cycles() -> None:
    assert cycles(grimp.build_graph("flame", "parity")) == []


def test_an_import_cycle_is_found() -> None:
    graph = grimp.ImportGraph()
    for importer, imported in (("a", "b"), ("b", "c"), ("c", "b")):
        graph.add_import(importer=importer, imported=imported)
    assert cycles(graph) == ["b -> c", "c -> b"]


@pytest.mark.slow
def test_importing_conditions_and_machines_does_not_import_torch() -> None:
    """Importing torch takes seconds, and most commands don't need it."""
    check = "import sys, flame.roles.server, flame.roles.client; sys.exit('torch' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", check], check=False).returncode == 0


@pytest.mark.slow
def test_the_core_needs_the_standard_library_only() -> None:
    graph = grimp.build_graph("flame", include_external_packages=True)
    imported = {
        name.split(".")[0]
        for module in graph.find_descendants("flame.core")
        for name in graph.find_modules_directly_imported_by(module)
    }
    assert "dataclasses" in imported
    assert imported - {"flame"} <= sys.stdlib_module_names


def test_every_module_is_in_a_layer() -> None:
    contracts = configparser.ConfigParser()
    contracts.read(ROOT / ".importlinter")
    layers = contracts["importlinter:contract:layers"]["layers"].replace("|", " ").split()
    prefixes = tuple(f"{layer}." for layer in layers)
    modules = grimp.build_graph("flame").modules
    outside = {module for module in modules if not f"{module}.".startswith(prefixes)}
    assert outside == {"flame", "flame.migrations"}
