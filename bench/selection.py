"""Measures how long Oort takes to select 100 of 100 000 trainers.

    python -m bench.selection

The digest is that of all selections, so that two versions of flame can be compared.
"""

from hashlib import blake2b
from statistics import median
from time import process_time

import flame
from flame.config.devices import profiles
from flame.core.population import Same
from flame.core.progress import Progress
from flame.core.rng import derive
from flame.policies.select import Oort, SelectView
from flame.roles.roster import Roster

TRAINERS, WANT, CYCLES = 100_000, 100, 15


def measure(explored: int) -> tuple[float, str]:
    """Return the median ms of a selection, if so many trainers have trained before."""
    condition = flame.Condition(
        task="surrogate", trainers=TRAINERS, delays={"lognormal": {}}, stop={"cycles": CYCLES}
    )
    roster = Roster(profiles(condition, Same(condition.nodes, 8)))
    roster.begin(condition.nodes)
    chosen, state, times, digest = condition.nodes[:explored], None, [], blake2b(digest_size=4)
    for cycle in range(CYCLES):
        at = Progress(cycle=cycle)
        for node in chosen:
            row = roster.dispatch(node, 0, at, "full")
            roster.take(row.id, cycle, derive(1, node, cycle) / 2**64)
            roster.close([row.id])
        view = SelectView(roster.free, at, 1, cycle, roster.histories, roster.unexplored)
        view.kept_table = roster.table
        started = process_time()
        chosen, state = Oort().choose(view, WANT, state)
        times.append(1000 * (process_time() - started))
        digest.update(" ".join(chosen).encode())
    return median(times), digest.hexdigest()


if __name__ == "__main__":
    for explored in (0, TRAINERS // 2, TRAINERS):
        print("{:>7} explored  {:6.1f} ms  {}".format(explored, *measure(explored)))
