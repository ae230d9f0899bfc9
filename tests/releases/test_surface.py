"""What each release has offered is still there, and the guard sees all that is documented."""

from pathlib import Path

import pytest

from flame.analysis.paper_table import Table
from flame.policies.stop import StopView
from tests.releases.conftest import promised
from tests.releases.surface import broken, promises

ROOT = Path(__file__).parents[2]


@pytest.mark.warns("is deprecated; use")
def test_names_arguments_flags_and_fields_are_still_there():
    assert broken(sorted(promised())) == []


@pytest.mark.slow
def test_the_next_release_will_promise_each_entry_of_the_reference():
    from docs.site.reference import API, INTERFACES  # that parses all of flame

    lines = promises(ROOT)
    entries = [name for page in (API, INTERFACES) for names in page.values() for name in names]
    names = ["name " + ":".join(f"flame.{entry}".rsplit(".", 1)) for entry in entries]
    assert [name for name in names if name not in lines] == []
    assert "name flame.analysis.paper_table:Table.notes" in lines
    assert "argument flame:Results.table budget -" in lines
    assert "argument flame:Message work 1" in lines
    assert "name flame:Results.__len__" in lines
    assert "default flame:pair free False" in lines
    assert "setting rule:saturation.warm_up 450" in lines
    assert broken(lines) == []


def test_each_kind_of_broken_promise_is_found():
    lines = [
        "name flame:Gone",
        "name flame:Run.gone",
        "name flame.analysis.paper_table:Table.gone",
        "argument flame:run gone -",
        "argument flame:run world 0",
        "argument flame:Run.gone out -",
        "argument flame:Results.table gone -",
        "argument flame:Message work 0",
        "default flame:pair free True",
        "setting rule:saturation.gone 450",
        "setting rule:saturation.warm_up 45",
        "flag run --gone",
        "field agg_round.gone Int64",
        "field agg_round.variance String",
    ]
    assert broken(lines) == lines


def test_a_lost_member_of_a_documented_class_is_found(monkeypatch):
    monkeypatch.delattr(Table, "markdown")
    monkeypatch.delattr(StopView, "lower_is_better")
    monkeypatch.delitem(StopView.__annotations__, "lower_is_better")
    lines = [line for line in promised() if ":Table." in line or ":StopView." in line]
    assert sorted(broken(lines)) == [
        "name flame.analysis.paper_table:Table.markdown",
        "name flame.policies.stop:StopView.lower_is_better",
    ]
