"""A table's target may have to hold for several evaluations, as that of a figure does."""

import pytest

import flame
from flame.errors import ConfigError
from flame.store.rundir import RunDir
from tests.parity.edits import Edit

pytestmark = pytest.mark.slow

SCORES = [0.9, 0.5, 0.8, 0.9, 0.5]


def test_a_single_touch_does_not_count_with_a_window(tmp_path):
    run = flame.run(flame.Condition(baseline="fedavg", stop={"rounds": 5}), runs=tmp_path)
    scores = iter(SCORES)
    Edit(RunDir(run.path)).each("agg_eval", lambda record: record.update(score=next(scores)))
    results = flame.open_runs(run.path)
    cells = [results.table(0.8, "rounds", window=n).cells()[1][-1] for n in (1, 2)]
    assert [*map(float, cells)] == [1, 4]
    with pytest.raises(ConfigError, match="a window needs a target"):
        results.table(window=2)
