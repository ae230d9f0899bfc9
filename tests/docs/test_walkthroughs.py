"""The manual's examples run exactly as written, and keep their promises."""

from pathlib import Path

import pytest

from bench.manual.walkthroughs import WALKTHROUGHS, Walkthrough, follow


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("name", [name for name, each in WALKTHROUGHS.items() if not each.long])
def test_a_newcomer_gets_what_the_page_promises(name: str, tmp_path: Path) -> None:
    problem = follow(WALKTHROUGHS[name], tmp_path)
    assert problem is None, problem


@pytest.mark.parametrize(
    ("commands", "problem"),
    [
        ("false\necho yes", "exit code 1"),
        ("echo no", "not found"),
        ("echo yes\n```\n```text\nno", "another output"),
    ],
)
def test_a_broken_page_is_noticed(commands: str, problem: str, tmp_path: Path) -> None:
    (page := tmp_path / "page").write_text(f"```sh\n{commands}\n```\n")
    assert problem in follow(Walkthrough([str(page)], ["^yes"]), tmp_path)
