"""Runs that earlier releases stored open as frames, a table and a figure."""

import pytest

import flame
from flame.errors import ComparisonWarning
from flame.launch.folder.run_list import last_score
from tests.archives import unpack
from tests.releases.conftest import HERE


@pytest.mark.slow
@pytest.mark.parametrize("archive", sorted(HERE.glob("*.tar.xz")), ids=lambda path: path.name[:7])
def test_the_runs_of_a_release_open_as_a_table(archive, tmp_path, recwarn):
    unpack(archive, tmp_path)
    results = flame.open_runs(next(tmp_path.rglob("whole")))
    scores = results.finals()["score"].to_list()
    assert scores == [last_score(path) for path in results.paths]
    assert scores[0] == scores[1] == results.table(0.5).frame["score_mean"].item()
    assert results.table().notes[0] == "runs left out: 1 real with a simulation"
    assert results.plot().figure.axes[0].lines[0].get_ydata()[-1] == scores[0]
    assert [str(each.message) for each in recwarn if each.category is ComparisonWarning] == [
        *results.table().notes[1:]
    ]
