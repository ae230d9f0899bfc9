"""The runs that a release has stored of a script with its own classes (`study.py`)."""

import shutil
from pathlib import Path

import pytest

import flame
from flame.store.rundir import RunDir
from flame.system.flame_source import code_digest
from tests.archives import unpack
from tests.releases.commands import command
from tests.releases.conftest import HERE, WITH_SCRIPT
from tests.store.other_code import edited_flame
from tests.user_code.conftest import kernel, project, script  # noqa: F401

WEIGHTS = [1.5 * (1 - 0.5**round) for round in range(1, 6)]
"""After each round. The factors are 0.5 and 3, and the gradient is always -1."""


@pytest.fixture(params=WITH_SCRIPT)
def runs(request, project, monkeypatch):  # noqa: F811
    """Return the finished and the interrupted run."""
    unpack(HERE / f"{request.param}.tar.xz", project)
    monkeypatch.chdir(project / "script")
    monkeypatch.delenv("FLAME_DATA", raising=False)
    monkeypatch.setenv("STUDY_FACTOR", "3")
    return [next(Path(folder).glob("2*")) for folder in ("finished", "interrupted")]


@pytest.fixture
def trusted(runs):
    for run in runs:
        RunDir(run).trust_code()
    return runs


@pytest.fixture
def study(trusted, kernel, monkeypatch):  # noqa: F811
    """Return the script under a later release. Within one, an edit of flame outdates its runs."""
    monkeypatch.setattr("flame.__version__", "99.0.0")
    code_digest.cache_clear()
    with edited_flame():
        yield script(kernel, Path("study.py").read_text().partition("if __name__")[0])
    code_digest.cache_clear()


def weight(path):
    [run] = flame.open_runs(path)
    return run.model().weight.item()


def test_a_run_and_its_curve_file_open_without_the_code(runs):
    for folder in ("finished", "curves"):
        results = flame.open_runs(folder)
        assert results.curves()["loss"].to_list() == [4 - each for each in WEIGHTS]
        assert results.table().frame["baseline"].to_list() == ["Halving"]


def test_a_run_gives_its_model_without_the_data(trusted):
    shutil.rmtree("data")
    assert weight(trusted[0]) == WEIGHTS[-1]


@pytest.mark.slow
def test_a_run_replays_and_resumes_without_the_script(trusted):
    finished, interrupted = trusted
    Path("study.py").unlink()
    assert command("replay", finished).count("identical") == 4
    assert weight(interrupted) in WEIGHTS[:-1]
    command("resume", interrupted)
    assert weight(interrupted) == WEIGHTS[-1]


@pytest.mark.slow
@pytest.mark.warns("was made with other code than today's")
@pytest.mark.filterwarnings("ignore:.*another kind of host")  # only some machines are another kind
def test_the_script_keeps_and_resumes_its_runs(trusted, study):
    for path in trusted:
        assert (study.run(path.parent).path, weight(path)) == (path, WEIGHTS[-1])


@pytest.mark.slow
def test_a_new_seed_joins_the_row_of_the_run_and_of_its_curve_file(study):
    new = study.run("finished", seed=2).path
    for stored in (["finished"], ["curves", new]):
        assert flame.open_runs(stored).table().frame["seeds"].to_list() == [2]


@pytest.mark.slow
@pytest.mark.parametrize("changed", ["factor.txt", "STUDY_FACTOR"])
def test_another_input_costs_the_run(trusted, study, changed, monkeypatch):
    if changed == "factor.txt":
        Path(changed).write_text("1")
    else:
        monkeypatch.setenv(changed, "6")
    with pytest.warns(UserWarning, match=f"other contents of.*{changed}"):
        assert weight(study.run("finished").path) == 2 * WEIGHTS[-1]
