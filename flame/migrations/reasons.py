"""The reasons that earlier releases stored for the end of a run."""

import re

REWORDED = {
    r"^(\d+) commits\b": r"\1 rounds",
    "s of stamp time": "s of simulated time",
    "trainer": "client",
    "assignments missed": "jobs missed",
    "cycle (closing|has closed)": r"round \1",
    r"(?s)(\n| \(round |, round ).*": "",
}
"""The last pattern is the server's state, which the records of both runs have too."""


def comparable_reason(reason: str) -> str:
    """Return a text that is equal for equal endings, whichever release has worded them."""
    for old, new in REWORDED.items():
        reason = re.sub(old, new, reason)
    return reason
