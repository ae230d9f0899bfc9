"""A long run keeps its start, its end and its sums in few rows."""

import pytest

from flame.portal.derived_records import ROOT
from flame.portal.downsampling import SERIES, series_of, thinned
from flame.portal.node_records import History
from tests.parity.fixtures import asynchronous, write_run


def test_thinning_in_steps_keeps_the_ends_the_sums_and_the_means():
    rows = [
        {"cycle": at, "metrics": {"passes": (at, 1), "loss": (at % 2, 1)}} for at in range(1000)
    ]
    few = thinned(rows, 64)
    assert [row["cycle"] for row in few] == [0, 1, 3, 7, *range(15, 1000, 16), 999]
    assert sum(row["metrics"]["passes"][0] for row in few) == 999 * 500
    assert few[-1]["metrics"]["loss"] == (0.5, 8)
    assert thinned([*thinned(rows[:298], 64), *rows[298:]], 64) == few
    assert thinned(rows, 1000) == rows


@pytest.mark.slow
def test_every_node_of_a_long_run_has_few_rows_and_whole_sums(tmp_path, monkeypatch):
    monkeypatch.setattr("flame.portal.node_records.MOST_POINTS", 8)
    run = write_run(tmp_path, asynchronous(stop={"cycles": 100}), "sim")
    history = History(run)
    records = {record["seq"]: record for part in iter(history.advance, []) for record in part}
    for path in history.paths():
        assert all(len(history.rows(path, series)) <= 16 for series in SERIES)
        own = [row for row in history.since(path) if row["path"] == path and "metrics" in row]
        sent = [
            row["metrics"].get("bytes_down", [0])[0] for row in own if series_of(row) == "cycles"
        ]
        assert sum(sent) == history.node(path)["total"]["bytes_down"]
    for row in history.rows(ROOT, "evaluations"):  # a score stays beside its own costs
        assert row | {"merged": 1} == records[row["seq"]] | {"merged": 1}
    newest = history.since(ROOT, history.rows(ROOT)[-3]["seq"])
    assert newest == [records[row["seq"]] for row in newest]
    assert history.since(ROOT, most=5) == newest[-5:]
