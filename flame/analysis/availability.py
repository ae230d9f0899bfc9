"""When clients were available, given the condition's traces, joins and leaves, and the recorded
answers of its system model's rule.

A stretch is [begin, end) in ns. Times outside the run, [0, end), are ignored.
"""

from collections.abc import Iterable, Iterator

from flame.config.condition import Condition
from flame.config.fingerprint import named_files
from flame.core.time import seconds
from flame.errors import ComparisonWarning, ConfigError
from flame.fleet.availability import traces
from flame.store.online_times import online, rule_traces
from flame.store.rundir import RunDir
from flame.system.warning import warn_user

Stretch = tuple[int, int]


def available(run: RunDir, end: int) -> dict[str, list[Stretch]]:
    """Return when each client was available, in [0, end).

    Raises ConfigError if the file of traces is missing, or has changed.
    """
    condition = run.condition
    held = traces(condition, until=end)
    if condition.availability.path is not None and (changed := run.changed_files()):
        if len({*named_files(condition).values()}) == 1:  # a run has one digest for all its files
            raise ConfigError(
                f"the times away of `{run.label}` aren't known: {changed}", "restore the file"
            )
        warn_user(
            f"a run's times away may be wrong, because {changed}; restore the file",
            ComparisonWarning,
        )
    ruled = rule_traces(run)
    return {
        node: list(clip(online(held[node], ruled.get(node), end), *_there(condition, node, end)))
        for node in condition.nodes
    }


def _there(condition: Condition, node: str, end: int) -> Stretch:
    joins, leaves = condition.population.joins, condition.population.leaves
    return seconds(joins.get(node, 0.0)), min(end, seconds(leaves[node])) if node in leaves else end


def clip(stretches: Iterable[Stretch], begin: int, end: int) -> Iterator[Stretch]:
    """Yield the parts of these stretches within [begin, end)."""
    for one, other in stretches:
        if max(one, begin) < min(other, end):
            yield max(one, begin), min(other, end)


def merge(stretches: Iterable[Stretch]) -> list[Stretch]:
    """Return the same times as ordered stretches that don't touch."""
    done: list[Stretch] = []
    for begin, end in sorted(stretches):
        if done and begin <= done[-1][1]:
            done[-1] = done[-1][0], max(end, done[-1][1])
        else:
            done.append((begin, end))
    return done


def length(stretches: Iterable[Stretch]) -> int:
    """Return the total length, counting overlaps once."""
    return sum(end - begin for begin, end in merge(stretches))


def common(one: Iterable[Stretch], other: Iterable[Stretch]) -> int:
    """Return the length of the overlap."""
    left, right = merge(one), merge(other)
    return length(left) + length(right) - length([*left, *right])
