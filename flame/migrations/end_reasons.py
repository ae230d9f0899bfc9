"""The words that earlier releases stored for the end of a run."""

import re
from typing import Any

REWORDED = {
    r"^(\d+) commits\b": r"\1 rounds",
    "s of stamp time": "s of simulated time",
    "trainer": "client",
    "assignments missed": "jobs missed",
    "^aggregator:": "server:",
    "cycle (closing|has closed)": r"round \1",
    r"(?s)(\n| \(round |, round |; the last update of ).*": "",
}
"""The last pattern is the server's state, which the records of both runs have too."""
WITH_ERRORS = {"run_end": "reason", "intrusion": "what", "stop": "reason", "stop_asked": "why"}
"""Where a journal has the text of a crash's error. Up to 0.15, the first two records had it too."""


def comparable_reason(reason: str) -> str:
    """Return a text that is equal for equal endings, whichever release has worded them."""
    for old, new in REWORDED.items():
        reason = re.sub(old, new, reason)
    return reason


def comparable_texts(ending: dict[str, Any]) -> dict[str, Any]:
    """Return the same for the `reason` and the `doubts` of a `run_end` or a `stop`."""
    texts: dict[str, Any] = {}
    if "reason" in ending:
        texts["reason"] = comparable_reason(ending["reason"])
    if ending.get("doubts"):
        texts["doubts"] = [each.replace("`wan.", "`network.") for each in ending["doubts"]]
    return texts
