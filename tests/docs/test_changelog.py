"""The notes on old runs send their readers to the changelog, so it must have what they name."""

from flame.migrations.correction_switches import SWITCHES
from flame.migrations.corrections import _RULES
from tests.docs.pages import ROOT


def test_each_corrected_rule_is_explained():
    names = {rule.__name__ for _, rule in _RULES} | {path.rpartition(".")[2] for path in SWITCHES}
    changelog = (ROOT / "CHANGELOG.md").read_text("utf-8")
    assert [name for name in sorted(names) if f"(`{name}`)" not in changelog] == []
