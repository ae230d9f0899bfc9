"""A real run sends a message again only if something was lost or restarted.

Comparisons and tables leave repetitions out, since a simulation has none. So without this law a
server could send all weights with every job, and nothing would show it.
"""

import polars as pl

from parity.evidence import Run
from parity.single import CheckResult

OF_ONE_CLIENT = ("planned", "lost")
"""Faults that explain the repetitions of the client that they name."""
OF_ALL = ("disconnected", "reconnected", "gone", "respawn", "refused")
"""Faults of a process or a connection, which may explain any."""


def check_repeats(run: Run) -> CheckResult:
    """Check that each client with a repeated message had a reason for that."""
    messages = run.frame("comm", "direction", "payload", "peer", "message_bytes", "_incarnation")
    faults = run.frame("fault", "what", "node")
    # A resumed server goes on in its own files, so only the workers' records show a new start.
    lives = messages.filter(direction="up")["_incarnation"].n_unique()
    if not lives:
        return CheckResult(0)
    was_resumed = lives > 1 or run.frame("run_meta", "_node")["_node"].is_duplicated().any()
    was_disturbed = run.lost_clients or faults["what"].is_in(OF_ALL).any()
    if was_resumed or was_disturbed or run.dir.parent is not None:
        return CheckResult(0, note="a process or a connection was disturbed, or started again")
    disturbed = [
        *faults.filter(pl.col("what").is_in(OF_ONE_CLIENT))["node"],
        *run.frame("peer", "node", "why").filter(why="announced again")["node"],
    ]
    checked = messages.filter(~pl.col("peer").is_in(disturbed))
    found = []
    for direction, what in (("down", "weights or jobs"), ("up", "uploads")):
        again = checked.filter(direction=direction, payload="resend")
        if again.height:
            size, first = again["message_bytes"].sum(), again["peer"][0]
            found.append(f"{what} were sent again ({again.height}, of {size} B; first `{first}`)")
    # The sender doesn't count a copy that its transport makes.
    twice = faults.filter(~pl.col("node").is_in(disturbed), what="duplicate")
    if twice.height and not found:
        found.append(f"uploads were sent again (first `{twice['node'][0]}`)")
    return CheckResult(
        checked.height, [f"{each}, though nothing was lost or restarted" for each in found]
    )
