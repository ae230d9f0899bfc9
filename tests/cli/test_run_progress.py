"""The progress of a run on the terminal: plain lines or one live line."""

from io import StringIO

import pytest
from rich.console import Console

from flame.cli.screens.run_progress import Live, Plain, fit_parts, progress
from flame.config.condition import Condition
from flame.config.stop_rules import StopRules
from flame.core.progress import Progress
from flame.launch.results import progress_text
from flame.launch.results.progress_text import ProgressState, columns, span
from flame.system.warning import Notice
from flame.telemetry.records import AggEval

CYCLES = StopRules(cycles=10)
SECOND = 1_000_000_000


def play_run(ui: Live | Plain, cycles: int = 4) -> None:
    """Report a short run to `ui`."""
    ui.started("20260101T101500Z_quick_fwdllm_n10_s1_sim", "sim")
    for cycle in range(1, cycles + 1):
        ui.closed(
            cycle * 8 * SECOND,
            cycle * 1.0,
            Progress(0, cycle // 2, cycle % 2, cycle // 2, cycle),
            10,
        )
    ui.scored(0.625, 1.98)
    ui.on_notice(Notice("`w1` ended with exit code -9; started again (1 of 3)"))
    ui.ended("COMPLETED", "4 cycles")
    ui.close()


def terminal(width: int = 100, **options: object) -> tuple[Console, StringIO]:
    """Return a console that behaves like a terminal, and its output."""
    out = StringIO()
    return Console(file=out, force_terminal=True, width=width, **options), out  # type: ignore[arg-type]


# ---- plain


def test_plain_lines_show_start_notes_last_state_and_verdict() -> None:
    out = StringIO()
    play_run(Plain(CYCLES, out))
    lines = out.getvalue().splitlines()
    assert lines == [
        "[sim] started 20260101T101500Z_quick_fwdllm_n10_s1_sim",
        "[sim] note: `w1` ended with exit code -9; started again (1 of 3)",
        (
            "[sim] cycle 4/10  commit 2  accuracy 0.625  loss 1.980  32.0 s simulated  4.0 s wall"
            "  6.0 s left  10 clients at work"
        ),
        "[sim] COMPLETED: 4 cycles",
    ]


@pytest.mark.parametrize(("version", "is_shown"), [(0, True), (7, False)], ids=["new", "resumed"])
def test_a_score_before_the_first_cycle_is_shown_only_in_a_new_run(version, is_shown):
    out = StringIO()
    ui = Plain(CYCLES, out, pause=0)
    ui.started("name", "sim")
    ui.scored(0.625, 1.98)
    ui.evaluated(AggEval(Progress(), version, 0, 1.98, 0.625, 8, {}))
    assert ("cycle 0/10  commit 0  accuracy 0.625" in out.getvalue()) == is_shown


def test_plain_lines_have_a_limited_rate(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [0.0]
    monkeypatch.setattr(progress_text, "monotonic", lambda: now[0])
    out = StringIO()
    ui = Plain(CYCLES, out, pause=5.0)
    ui.started("run", "sim")
    for cycle in range(88):
        now[0] += 0.25
        ui.closed(0, 0.0, Progress(cycle=cycle), 0)
    assert out.getvalue().count("cycle") == 4


def test_a_state_is_not_printed_twice() -> None:
    out = StringIO()
    ui = Plain(CYCLES, out, pause=0.0)
    ui.started("run", "real")
    ui.closed(SECOND, 1.0, Progress(model_version=1, cycle=1), 2)
    ui.ended("COMPLETED", "")
    assert out.getvalue().splitlines()[1:] == [
        (
            "[real] cycle 1/10  commit 1  accuracy -  loss -  1.0 s wall  9.0 s left"
            "  2 clients at work"
        ),
        "[real] COMPLETED",
    ]


@pytest.mark.parametrize(("every", "scores"), [(1, "0.100 0.200 0.300"), (3, "- - 0.300")])
def test_a_log_has_each_slow_round_once(every, scores):
    asked = Condition(baseline="fedavg", stop={"rounds": 3}, eval={"every": every})
    ui = Plain(asked.stop, out := StringIO(), pause=0.0)
    ui.applies = progress_text.Applies.to(asked)
    ui.started("run", "real")
    for version in (1, 2, 3):
        ui.closed(SECOND, 1.0, Progress(cycle=version, model_version=version), 2)
        if version % every == 0:
            ui.scored(version / 10, 1.0)
            ui.evaluated(AggEval(Progress(), version, 0, 1.0, version / 10, 8, {}))
    ui.ended("COMPLETED", "")
    assert [line.split()[4] for line in out.getvalue().splitlines()[1:-1]] == scores.split()


def test_a_log_has_the_first_score():
    console = Console(file=(out := StringIO()), force_terminal=False, width=120)
    ui = progress(Condition(stop=CYCLES), console)
    ui.started("run", "sim")
    for cycle, score in enumerate((0.25, 0.5, 0.75), 1):
        ui.closed(SECOND, 1.0, Progress(cycle=cycle, model_version=cycle), 2)
        ui.scored(score, 1.0)
        ui.evaluated(AggEval(Progress(), cycle, 0, 1.0, score, 8, {}))
    ui.ended("COMPLETED", "")
    lines = [line.rpartition("\r")[2] for line in out.getvalue().split("\n")]
    for score in ("0.250", "0.750"):
        assert any(f"accuracy {score}" in line for line in lines)


def test_runs_repeat_only_notes_and_warnings_about_another_result():
    out, printed = StringIO(), set()
    for subject, world in (("a", "sim"), ("a", "real"), ("b", "sim")):
        ui = Plain(CYCLES, out)
        ui.subject, ui.printed = subject, printed
        ui.started("run", world)
        ui.described("trains a model")
        ui.on_notice(Notice("few rows", UserWarning))
        ui.on_notice(Notice("`w1` is restarted"))
        ui.closed(SECOND, 1.0, Progress(cycle=1), 2)
        ui.on_notice(Notice("the model never changed", UserWarning))
    texts = ("trains a model", "] warning: few rows", "restarted", "never changed")
    assert [out.getvalue().count(text) for text in texts] == [1, 1, 3, 2]


# ---- live


def test_a_live_line_ends_with_its_last_state_and_the_verdict() -> None:
    console, out = terminal(width=150, no_color=True)
    play_run(Live(CYCLES, console))
    shown = out.getvalue()
    assert "COMPLETED  cycle 4/10" in shown
    assert "note: `w1` ended with exit code -9" in shown
    assert "cycle 4/10  commit 2  accuracy 0.625  loss 1.980" in shown
    assert shown.rindex("\x1b[?25h") > shown.index("\x1b[?25l"), "the cursor comes back"


def test_a_bar_moves_under_a_limit_on_updates_and_has_the_time_left_at_80_columns():
    ui = progress(Condition(buffer_size=5, stop={"accepts": 40}), terminal(80)[0])
    ui.closed(SECOND, 3.0, Progress(cycle=4), 5)
    assert ui._text().plain.startswith("  ━━━━━━╌╌╌╌╌╌ cycle 4  3.0 s left")


def test_runs_side_by_side_share_the_screen_until_the_last_ends():
    console, out = terminal()
    first, second = Live(CYCLES, console), Live(CYCLES, console)
    second.started("other", "sim")
    play_run(first)
    assert "\x1b[?25h" not in out.getvalue()
    second.close()
    assert "\x1b[?25h" in out.getvalue()


@pytest.mark.parametrize(
    "finding", ["epsilon 14.3 at delta 0.1 (one note; another)", "3 of 9 jobs dropped"]
)
def test_a_terminal_shows_what_a_run_has_spent(finding):
    console, out = terminal(80)
    Live(CYCLES, console).ended("COMPLETED", f"4 cycles; {finding}; 9 of 9 clients trained")
    assert out.getvalue().splitlines()[1:] == [f"  {finding}; 9 of 9 clients trained"]


def test_a_bar_leaves_redirected_output_alone(capsys):
    ui = Live(CYCLES, terminal()[0])
    ui.started("run", "sim")
    print("mine")
    ui.close()
    assert capsys.readouterr().out == "mine\n"


def test_a_failed_run_restores_the_terminal() -> None:
    console, out = terminal()
    ui = Live(CYCLES, console)
    ui.started("run", "sim")
    ui.close()
    ui.close()
    assert out.getvalue().rstrip().endswith("\x1b[?25h") or "\x1b[?25h" in out.getvalue()


def test_no_color_writes_no_colour(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    console, out = terminal()
    play_run(Live(CYCLES, console))
    assert not any(f"\x1b[{code}m" in out.getvalue() for code in ("31", "32", "33", "1;31", "1;32"))


@pytest.mark.parametrize("width", [12, 24, 40, 61, 80, 200])
def test_a_live_line_is_never_wider_than_the_terminal(width: int) -> None:
    console, _ = terminal(width, no_color=True)
    ui = Live(CYCLES, console)
    ui.started("run", "sim")
    ui.closed(8 * SECOND, 1.0, Progress(cycle=1), 10)
    assert 0 < len(ui._text().plain) <= width
    ui.close()


class Ascii(StringIO):
    """A stream that accepts only ASCII."""

    encoding = "ascii"


def test_a_terminal_without_unicode_gets_ascii_symbols() -> None:
    ui = Live(CYCLES, Console(file=Ascii(), force_terminal=True, width=100))
    ui.state = ProgressState("run", "sim", at=Progress(cycle=5))
    assert ui._text().plain.startswith("  ######------ cycle 5/10")


def test_a_pipe_gets_plain_lines() -> None:
    assert isinstance(progress(Condition(stop=CYCLES), Console(file=StringIO())), Plain)
    assert isinstance(progress(Condition(stop=CYCLES), terminal()[0]), Live)


# ---- what is said


def test_the_remaining_time_follows_the_nearest_stop_rule() -> None:
    state = ProgressState(now_ns=30 * SECOND, wall_s=6.0, at=Progress(cycle=2, model_version=1))
    assert state.left_s(StopRules(cycles=4)) == 6.0
    assert state.left_s(StopRules(cycles=4, rounds=10)) == 6.0
    assert state.left_s(StopRules(runtime_s=40)) == pytest.approx(2.0)
    assert state.left_s(StopRules(accepts=5)) is None
    assert ProgressState().left_s(CYCLES) is None


def test_absent_is_a_dash() -> None:
    said = columns(ProgressState(world="sim"), StopRules(rounds=3))
    assert said[:4] == ["cycle 0", "commit 0/3", "accuracy -", "loss -"]


def test_columns_are_dropped_from_the_right() -> None:
    assert fit_parts(["cycle 1", "version 2", "acc 0.5"], 20) == "cycle 1  version 2"
    assert fit_parts(["cycle 1", "version 2"], 5) == "cycle"


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0, "0.0 s"), (59.94, "59.9 s"), (65, "1:05"), (3600, "1:00:00"), (7390.6, "2:03:11")],
)
def test_spans(seconds: float, text: str) -> None:
    assert span(seconds) == text


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ({}, "round 3/10  mae -  loss -  3.0 s wall  7.0 s left"),
        (
            {"eval": {"every": 0}, "loop": "async"},
            "round 3/10  3.0 s wall  7.0 s left  2 clients at work",
        ),
        (
            {"stop": {"rounds": 10, "target": {"at_least": 0.9}}},
            "round 3/10  mae -  loss -  3.0 s wall  at most 7.0 s left",
        ),
        (
            {"method": "backprop", "stop": {"rounds": 10}},
            "commit 3/10  mae -  loss -  3.0 s wall  7.0 s left",
        ),
    ],
)
def test_only_what_applies_is_shown(fields, line):
    condition = Condition(
        **{"method": "local_sgd", "commit": ["agg_goal"], "stop": CYCLES} | fields
    )
    ui = progress(condition, Console(file=(out := StringIO())))
    ui.score_name = "mae"
    ui.started("run", "real")
    ui.closed(SECOND, 3.0, Progress(0, 3, 0, 3, 3), 2)
    ui.ended("COMPLETED", "")
    assert out.getvalue().splitlines()[1] == f"[real] {line}"
