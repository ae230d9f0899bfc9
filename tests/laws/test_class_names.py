"""No two classes that a reader could confuse share a name."""

import re
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).parents[2]
SHARED = {
    "FedBuff": "one paper's selector and its rate, each in the package of its kind",
    "Refl": "likewise",
    "Lora": "the setting, and the layer that it inserts",
    "Presence": "a message and a record, which journals and telemetry know by their kinds",
    "Head": "settings of figs.yaml and of `trainable`; stored pickles name both",
    "Work": "a request, and a testbed's setting for the time that one takes",
    "Server": "an algorithm's, a `Method`'s and a testbed's; the manual or pickles name each",
    "Pair": "what `flame.pair` returns, and what a rung gets",
    "Run": "what `flame.run` returns, and a side of a rung's pair",
    "Table": "the manual shows each: of results, of `read_columns`, and what a selector sees",
}


def test_only_the_listed_names_are_those_of_several_classes():
    """A private class is seen only in its own file."""
    files = (file for folder in ("flame", "parity") for file in (ROOT / folder).rglob("*.py"))
    texts = (file.read_text("utf-8") for file in files)
    names = Counter(name for text in texts for name in re.findall(r"(?m)^class ([A-Z]\w*)", text))
    assert {name for name, count in names.items() if count > 1} == SHARED.keys()
