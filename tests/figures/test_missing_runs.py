"""`flame figs` names the runs that are missing, and makes them only if the user agrees."""

import pytest
import yaml
from typer.testing import CliRunner

from flame.analysis.finished_runs import finished_runs
from flame.cli import app, consoles
from tests.figures.conftest import EXPERIMENTS


@pytest.fixture
def draw(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "experiments.yaml").write_text(EXPERIMENTS)

    def run(*options, **arm):
        arms = {"one": {"run_set": "tiny", **arm}}
        text = yaml.safe_dump({"arms": arms, "figures": {"curve": {"family": "learning"}}})
        (tmp_path / "figs.yaml").write_text(text)
        consoles.err.cache_clear()
        done = CliRunner().invoke(app, ["figs", *options])
        consoles.err.cache_clear()
        seeds = sorted(run.condition.seed for run in finished_runs(tmp_path / "runs"))
        return done.exit_code, " ".join(done.output.split()), seeds

    return run


def test_without_consent_it_says_what_is_missing_and_how_long_that_takes(draw, tmp_path):
    code, said, seeds = draw()
    assert (code, seeds) == (2, [])
    for part in ("one of `tiny`, seeds 1, 2, sim", "s in all", "hint: --yes"):
        assert part in said
    assert not (tmp_path / "figures").exists()


@pytest.mark.slow
def test_only_missing_runs_are_made(draw, tmp_path):
    assert draw("--yes", seeds=[2])[::2] == (0, [2])
    code, said, seeds = draw()
    assert (code, seeds) == (0, [2])
    assert "seed 1, sim The figures show the other seeds" in said
    assert draw("--yes")[::2] == (0, [1, 2])
    assert (tmp_path / "figures" / "latest" / "curve.pdf").is_file()


@pytest.mark.slow
def test_the_user_may_agree_when_asked(draw, monkeypatch):
    questions = []
    monkeypatch.setattr(consoles, "confirm", lambda text, unasked: not questions.append(text))
    assert draw()[::2] == (0, [1, 2])
    assert questions == ["make 2 runs?"]


@pytest.mark.parametrize(
    ("options", "arm", "named"),
    [(["--only", "curves"], {}, "`curves`"), ([], {"baseline": "two"}, "`two`")],
)
def test_a_mistake_is_found_before_any_run_is_made(draw, options, arm, named):
    code, said, seeds = draw("--yes", *options, **arm)
    assert (code, seeds) == (2, [])
    assert named in said
