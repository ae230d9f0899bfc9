"""A budget of time, traffic, energy, rounds or privacy, in which a table takes the last score."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from math import inf
from numbers import Real

from flame.analysis.run_metrics import wrong_cost
from flame.analysis.run_reader import OpenedRun
from flame.analysis.targets_and_budgets import ROUNDING, Row, used_share
from flame.cumulative_costs import BYTES, FLOPS, JOULES, OPTIONAL, PLAIN_NAMES, Scale
from flame.errors import ConfigError, unknown

UNITS: dict[str, Sequence[Scale]] = {
    "commits": [(1, "rounds")],
    "time_s": [(1, "s")],
    "passes": [(1, "passes")],
    "epsilon": [(1, "epsilon")],
    "joules": JOULES,
    "flops": FLOPS,
    "bytes": BYTES,
    "timed_up_bytes": [(size, f"{unit} of uplink") for size, unit in BYTES],
    "timed_down_bytes": [(size, f"{unit} of downlink") for size, unit in BYTES],
}
COLUMNS = {column: column for column in UNITS} | {"seconds": "time_s"}
COLUMNS |= {name: column for name, column in PLAIN_NAMES.items() if column in UNITS}
NEEDS = OPTIONAL | {"epsilon": "`aggregate: dp` with noise"}


class Budget:
    """Limits on costs, which all hold. Raises ConfigError unless the runs have these costs."""

    def __init__(self, given: Mapping[str, float], runs: Sequence[OpenedRun]) -> None:
        if not isinstance(given, Mapping):
            raise ConfigError(f"the budget {given!r} names no cost", 'write `{"energy": 20}`')
        self.limits: dict[str, float] = {}
        for name, limit in given.items():
            if name not in COLUMNS:
                raise unknown("cost", name, [*COLUMNS], " in `budget`")
            if not (isinstance(limit, Real) and 0 < float(limit) < inf):
                hint = "give a positive number, in seconds, bytes or joules"
                raise ConfigError(f"the budget of `{name}` is {limit!r}", hint)
            column = COLUMNS[name]
            for run in runs:
                if run.curve.height and not run.has_cost(column):
                    needs = NEEDS.get(column, "telemetry `full`")
                    what = f"`{run.name}` hasn't recorded `{name}`, which needs {needs}"
                    raise ConfigError(what, "give another budget, or leave out that run")
                if run.withholds(column):
                    raise wrong_cost(run.name, column)
            self.limits[column] = min(float(limit), self.limits.get(column, inf))

    def __str__(self) -> str:
        return _in_words(self.limits)

    def last_row(self, run: OpenedRun) -> Row:
        """Return the last evaluation within the budget; empty if there is none."""
        return run.observed.of_budget(self.limits).row

    def notes(self, name: str, arm: Sequence[OpenedRun]) -> Iterator[str]:
        """Say if runs of a row haven't used up the budget, or have no evaluation within it."""
        rounds = [self.last_row(run).get("commits") for run in arm]
        if unscored := rounds.count(None):
            yield f"{name}: {unscored} of {len(arm)} runs have no evaluation within {self}"
        if untrained := rounds.count(0):
            yield f"{name}: {untrained} of {len(arm)} runs show the untrained model within {self}"
        ends = [
            {column: run.curve[column][-1] for column in self.limits}
            for run in arm
            if run.curve.height
        ]
        share = partial(used_share, limits=self.limits)
        if early := [spent for spent in ends if share(spent) < 1 - ROUNDING]:
            yield (
                f"{name}: the evaluations of {len(early)} of {len(arm)} runs ended sooner than the"
                f" budget of {self}, the first after {_in_words(min(early, key=share))};"
                " their last one counts"
            )


def _in_words(costs: Mapping[str, float]) -> str:
    words = []
    for column, amount in costs.items():
        size, unit = max(
            (its for its in UNITS[column] if its[0] <= amount), default=UNITS[column][0]
        )
        number = f"{amount / size:g}"
        words.append(f"{unit} {number}" if column == "epsilon" else f"{number} {unit}")
    return " and ".join(words)
