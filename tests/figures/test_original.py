"""The figs.yaml and the options of the original system."""

import polars as pl
import pytest
import yaml
from typer.testing import CliRunner

from flame.analysis.learning_curve import first_at_score
from flame.cli import app
from flame.figures.figure_input import Style
from tests.figures.reading import drawn


@pytest.mark.slow
def test_its_file_and_command_line_draw_figures(home, tmp_path):
    folder = str(next((home / "runs").glob("*_paper_fwdllm_*")))
    file = tmp_path / "figs.yaml"
    file.write_text(yaml.safe_dump({"runs": {"fwdllm": folder}, "target_acc": 0.9, "window": 3}))
    flags = "--smooth 0.7 --no-cutoff --target-acc 0.3 --figures accuracy-time,time-to-target"
    arguments = ["figs", "--manifest", str(file), "--out-root", str(tmp_path), *flags.split()]
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == 0, result.output
    captions = (tmp_path / "latest" / "captions.md").read_text()
    assert "the first 3 evaluations in a row at 0.3 or over" in captions
    assert "exponential average with weight 0.7" in captions
    assert CliRunner().invoke(app, [*arguments, "--smooth", "2.5"]).exit_code == 2


@pytest.mark.slow
def test_a_weight_below_one_gives_an_exponential_average(figs):
    raw, smooth, *_ = drawn(figs(), "accuracy-time", Style(smooth=0.7)).figure.axes[0].lines
    wanted = [*raw.get_ydata()[:1]]
    for value in raw.get_ydata()[1:]:
        wanted.append(0.7 * wanted[-1] + 0.3 * value)
    assert [*smooth.get_ydata()] == pytest.approx(wanted)


def test_a_target_is_reached_at_the_end_of_its_window():
    curve = pl.DataFrame({"score": [0.9, 0.1, 0.9, 0.9, None, 0.9, 0.8, 0.9], "stamp_ns": range(8)})
    rows = [first_at_score(curve, 0.8, window) for window in (1, 2, 3, 4, 20)]
    assert [row.get("stamp_ns") for row in rows] == [
        0,
        3,
        7,
        None,
        None,
    ]
