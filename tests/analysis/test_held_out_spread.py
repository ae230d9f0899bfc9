"""The spread of the clients' own scores."""

import polars as pl
import pytest

from flame.analysis.personal_model_scores import over_clients


@pytest.mark.parametrize(("versions", "wanted"), [([0], [None]), ([0, 1], [None, 0.0])])
def test_there_is_no_variance_before_the_first_score(versions, wanted):
    scores = pl.DataFrame({"at": 1, "trainer": "t0", "held_out": 0.5, "held_out_samples": 4})
    assert over_clients(scores, pl.Series(versions))["held_out_variance"].to_list() == wanted
