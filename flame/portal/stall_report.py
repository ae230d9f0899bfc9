"""Says for each client why it can't be chosen, and why its last update wasn't taken."""

from collections import defaultdict

from flame.portal.node_records import History
from flame.store.rundir import RunDir

NAMED = 8
"""Clients that are named for each reason; the others are counted."""


def stall_report(run: RunDir) -> str:
    """Return a line for each reason, the most frequent one first.

    Raises TelemetryError if the run can't be read.
    """
    history = History(run).load()
    found: defaultdict[str, list[str]] = defaultdict(list)
    for node in history.condition.nodes:
        found[": ".join(history.explain(node))].append(node)
    lines = [f"{history.run.label} at virtual second {history.derivation.now:.2f}:"]
    for reason, nodes in sorted(found.items(), key=lambda pair: -len(pair[1])):
        more = f" and {len(nodes) - NAMED} more" if len(nodes) > NAMED else ""
        lines.append(f"  {', '.join(nodes[:NAMED])}{more} {reason}")
    return "\n".join(lines)
