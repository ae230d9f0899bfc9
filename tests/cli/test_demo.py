"""`make demo` is readable, warns once, and visibly learns.

The script's own commands run here, but for one commit, and as two simulations instead of a pair.
So the command that saves the pair's page is left out.
"""

import re
import shlex
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CHEAPER = {"--mode both --workers 2 --no-wait": "--seeds 1,2 --pool 0 --set stop.rounds=1"}
JARGON = r"\b(lap|bin|it|version) \d|\b(acc|V|K|C|D|cap|trainers?|in flight|note: warning)\b"
SETTING = r"(?<![\w/.])[a-z]+_[a-z_]+(?![\w/])"


@pytest.mark.slow
@pytest.mark.text
def test_a_newcomer_can_read_the_demo(flame, monkeypatch):
    monkeypatch.setenv("FLAME_DATA", str(ROOT / "data"))
    monkeypatch.setenv("FLAME_CORES", "1")
    script = (ROOT / "expt_scripts" / "demo.sh").read_text().replace("\\\n", "")
    for dear, cheap in CHEAPER.items():
        assert dear in script
        script = script.replace(dear, cheap)
    printed = ""
    for command in re.findall("^flame ((?:run|plot) .*)", script, re.MULTILINE):
        result = flame(*shlex.split(command))
        assert result.exit_code == 0, result.output
        printed += result.output

    assert re.findall(JARGON, printed) == []
    # The rows of the first screen show the settings that differ from the defaults, by their names.
    assert re.findall(SETTING, printed[printed.index("a cycle collects") :]) == []
    assert printed.index("a cycle collects") < printed.index("] cycle 0")
    assert [*Counter(re.findall(r"warning:? +(.*)", printed)).values()] == [1, 1]
    assert "texts are cut" in printed
    first_run = printed.partition("COMPLETED")[0]
    first, *_, last = map(float, re.findall(r"accuracy (0\.\d+)", first_run))
    assert last > first + 0.2
