"""Progress bars: on a terminal, after some patience, and gone at the end."""

import re
from collections.abc import Iterator
from io import StringIO
from itertools import count
from time import sleep

import pytest
from rich.console import Console

from flame.cli import progress_bars
from flame.system import long_loops
from flame.system.long_loops import SHOW, track
from flame.system.warning import heard_by
from tests.waiting import EVENT_S, wait_until


@pytest.fixture(autouse=True)
def shown() -> Iterator[None]:
    """Loops are shown, as in a command."""
    token = SHOW.set(progress_bars.show_bar)
    progress_bars._bars.cache_clear()
    yield
    SHOW.reset(token)
    progress_bars._bars.cache_clear()


def screen(monkeypatch: pytest.MonkeyPatch, patience: float, *, terminal: bool = True) -> StringIO:
    out = StringIO()
    console = Console(
        file=out, force_terminal=terminal, width=60, color_system=None, _environ={"TERM": "xterm"}
    )
    monkeypatch.setattr(progress_bars, "err", lambda: console)
    monkeypatch.setattr(progress_bars, "PATIENCE_S", patience)
    return out


def loop(seconds: float) -> None:
    assert [sleep(seconds) or item for item in track("abcd", "writing texts", 4)] == list("abcd")


@pytest.mark.slow
def test_a_long_loop_has_a_bar_with_the_time_left(monkeypatch: pytest.MonkeyPatch) -> None:
    out = screen(monkeypatch, 0.0)
    for item in track("abcd", "writing texts", 4):
        sleep(2 * progress_bars.PAUSE_S)
        if item == "d":
            wait_until(lambda: re.search(r"[123]/4 \d\d:\d\d left", out.getvalue()))
    assert "writing texts" in out.getvalue()
    assert out.getvalue().rindex("\x1b[?25h") > out.getvalue().rindex("writing"), "the cursor"


def test_a_short_loop_and_a_pipe_have_none(monkeypatch: pytest.MonkeyPatch) -> None:
    out = screen(monkeypatch, EVENT_S)
    loop(0.0)
    assert out.getvalue() == ""
    out = screen(monkeypatch, 0.0, terminal=False)
    loop(0.1)
    assert out.getvalue() == ""


@pytest.mark.parametrize("show", [progress_bars.show_bar, None], ids=["pipe", "worker"])
def test_without_a_terminal_a_logged_loop_has_a_line_every_ten_seconds(show, monkeypatch):
    screen(monkeypatch, 0.0, terminal=False)
    SHOW.set(show)
    monkeypatch.setattr(long_loops, "monotonic", count(0, 5).__next__)
    lines = []
    with heard_by(lambda notice: lines.append(notice.text)):
        assert "".join(track("abcdef", "filling", 6)) == "abcdef"
    assert "".join(track("abcdef", "reading", 6)) == "abcdef"
    assert lines == ["filling: 2 of 6, about 20 s left", "filling: 4 of 6, about 10 s left"]


def test_a_loop_that_breaks_gives_the_terminal_back(monkeypatch: pytest.MonkeyPatch) -> None:
    out = screen(monkeypatch, 0.0)
    with pytest.raises(ValueError, match="could not convert"):
        [sleep(0.2) or float(item) for item in track("ab", "writing texts", 2)]
    assert "\x1b[?25h" in out.getvalue()
    assert not progress_bars._bars().tasks


def test_a_bar_can_stand_alone_after_one_below_a_spinner(monkeypatch):
    out = screen(monkeypatch, 0.0)
    with progress_bars.err().status("looking"):
        for _ in track("a", "reading texts", 1):
            wait_until(lambda: progress_bars._bars().live.is_started)
    for _ in track("a", "writing texts", 1):
        wait_until(lambda: "writing texts" in out.getvalue())
    assert out.getvalue().rindex("\x1b[?25h") > out.getvalue().rindex("writing"), "the cursor"
