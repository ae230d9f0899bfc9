"""Every command that stands in a page can be typed: it exists, its options do, and so does what it
names. test_executed types them.
"""

import re
import shlex
from pathlib import Path

import pytest
import typer.main

from flame.cli import app
from flame.config.experiments import shipped
from tests.docs.pages import FOUND, ROOT, START

PLACEHOLDER = re.compile(r"[A-Z_]+|\.\.\.|<.*>")


def named(kind: str) -> list[tuple[Path, str]]:
    return [
        (page, command) for page, command in FOUND if START.match(command)[1].split("/")[0] == kind
    ]  # type: ignore[index]


def ids(found: list[tuple[Path, str]]) -> list[str]:
    return [f"{page.name}: {command}" for page, command in found]


@pytest.mark.slow
@pytest.mark.parametrize(("page", "command"), named("flame"), ids=ids(named("flame")))
def test_a_flame_command_can_be_typed(page: Path, command: str) -> None:
    words = shlex.split(re.sub(r"^(?:[A-Z_]+=\S+ )*", "", command))[1:]
    chosen = typer.main.get_command(app)
    while hasattr(chosen, "commands") and words and words[0] in chosen.commands:
        chosen = chosen.commands[words.pop(0)]
    if hasattr(chosen, "commands"):
        assert not words or words[0].startswith("-"), f"`flame` has no command `{words[0]}`"
        return
    context = chosen.make_context(command, [word for word in words if word != "..."])
    run_set = context.params.get("run_set") or context.params.get("named")
    for name in str(run_set).split("|") if run_set else []:
        assert PLACEHOLDER.fullmatch(name) or name in run_sets() or made_in(page, name), (
            f"there is no experiment `{name}`"
        )


def made_in(page: Path, name: str) -> bool:
    """Whether the page makes that run-set, or an experiments.yaml beside it has it."""
    beside = page.parent / "experiments.yaml"
    text = page.read_text() + (beside.read_text() if beside.is_file() else "")
    return f"\n  {name}:" in text or f"flame new {name}\n" in text


def run_sets() -> set[str]:
    """Those of the registry."""
    return set(shipped().run_sets)


@pytest.mark.slow
@pytest.mark.parametrize(("page", "command"), named("python"), ids=ids(named("python")))
def test_a_script_or_module_is_there(page: Path, command: str) -> None:
    words = shlex.split(command)[1:]
    if words[0] == "-m":
        module = ROOT / words[1].replace("flame.examples", "examples").replace(".", "/")
        assert (
            module.with_suffix(".py").is_file() or module.is_dir() or words[1] in ("pytest", "venv")
        ), words[1]
    elif not words[0].startswith("-"):
        assert (page.parent / words[0]).is_file() or (ROOT / words[0]).is_file(), words[0]


@pytest.mark.parametrize(("page", "command"), named("expt_scripts"), ids=ids(named("expt_scripts")))
def test_an_experiment_script_is_there(page: Path, command: str) -> None:
    assert (ROOT / shlex.split(command)[0]).is_file()


def test_the_pages_have_commands() -> None:
    assert len(named("flame")) > 30
    assert len(named("python")) > 5
