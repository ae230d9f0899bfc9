"""Tables on terminals of any width. Numbers are never cut."""

from io import StringIO

import pytest
from rich.console import Console

from flame.cli.consoles import table
from flame.config.files.sweeps import describe_point

POINT = describe_point(
    {
        "method.perturb": {"type": "mean_of", "probes": 10},
        "server_opt": {"type": "trust_ratio", "rho": 0.3, "schedule": "inverse"},
    }
)
TITLES = ("point", "n", "verdicts", "commits", "sustained")
ROWS = [
    [POINT, "3/3", "3 COMPLETED", "300", "0.917"],
    ["batch_size=4", "2/3", "2 COMPLETED", "301", "0.851"],
]


def shown(width: int) -> str:
    console = Console(file=StringIO(), width=width)
    console.print(table(console, TITLES, ROWS, ("commits", "verdicts"), TITLES[3:], folded="point"))
    return console.file.getvalue()  # type: ignore[attr-defined, no-any-return]


@pytest.mark.slow
@pytest.mark.parametrize("width", range(50, 150, 3))
def test_a_long_cell_is_folded_before_a_number_is_cut_or_left_out(width: int) -> None:
    text = shown(width)
    assert max(map(len, text.splitlines())) <= width
    for number in ("3/3", "2/3", "0.917", "0.851"):
        assert number in text
    assert "".join(POINT.split()) in "".join(
        line[: text.index(" n ")] for line in text.splitlines()
    ).replace(" ", "")
    assert ("300" in text) == (width >= 70)  # thirty columns for the point, forty for the rest


@pytest.mark.parametrize("width", [24, 40, 60])
def test_no_cell_is_cut_where_nothing_more_can_be_left_out(width: int) -> None:
    name, verdict = "20261218T164937647583Z_toy_fwdllm_n10_s1_real", "COMPLETED"
    console = Console(file=StringIO(), width=width)
    console.print(table(console, ("run", "verdict"), [[name, verdict]], ()))
    lines = console.file.getvalue().splitlines()[1:]  # type: ignore[attr-defined]
    assert "".join(line.split()[0] for line in lines) == name
    assert verdict in lines[0]


def test_a_policy_of_a_sweep_point_is_one_word() -> None:
    assert (
        POINT
        == "method.perturb=mean_of(probes 10) server_opt=trust_ratio(rho 0.3, schedule inverse)"
    )
    assert (
        describe_point({"select": {"type": "random"}, "buffer_size": 3})
        == "select=random buffer_size=3"
    )


def test_several_policies_of_a_sweep_point_are_joined() -> None:
    gated = [{"type": "variance", "threshold": 0.3}, {"type": "cap", "max": 3}]
    assert describe_point({"commit": gated}) == "commit=variance(threshold 0.3)+cap(max 3)"
    assert describe_point({"commit": ["agg_goal", gated[1]]}) == "commit=agg_goal+cap(max 3)"
    split = {"type": "split", "shares": 2, "of": {"type": "mean_of", "probes": 10}}
    assert describe_point({"x": split}) == "x=split(shares 2, of mean_of(probes 10))"
    assert (
        describe_point({"x": {"type": "some", "of": [{"type": "guided"}, split]}})
        == f"x=some(of guided+{describe_point({'': split})[1:]})"
    )
    assert describe_point({"delays.values": [0.1, 0.2]}) == "delays.values=[0.1, 0.2]"
