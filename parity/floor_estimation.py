"""Computes the replicate floor (`parity.replicate_floor`) by comparing the replicates."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, permutations

from flame.errors import ConfigError
from flame.store.rundir import RunDir
from flame.system.quoting import shell_word
from parity.engine import attempt, gather, statistical
from parity.ladder import Ladder
from parity.replicate_floor import OWN, Floor
from parity.run_pair import Pair, Run, window_of
from parity.rung import Finding


def floors(runs: Sequence[RunDir], ladder: Ladder, max_bin: int | None = None) -> dict[str, Floor]:
    """Return the floor of each condition: fingerprint -> floor.

    Raises ConfigError for a run without a replicate among `runs`.
    """
    distinct = {run.path.resolve(): run for run in runs}
    ordered = sorted(distinct.values(), key=_kin)
    groups = [(kin, list(group)) for kin, group in groupby(ordered, _kin)]
    for (fingerprint, world), group in groups:
        if world != "real":
            raise ConfigError(f"`{group[0].label}` is a {world} run", "give real runs")
        if len(group) < 2:
            raise ConfigError(
                f"none of the other runs repeats the condition of `{group[0].label}` (fingerprint"
                f" {fingerprint})",
                f"flame replicate {shell_word(group[0].path)} -n 3",
            )
    return {fingerprint: _floor(group, ladder, max_bin) for (fingerprint, _), group in groups}


def _kin(run: RunDir) -> tuple[str, str]:
    return run.run_fp, run.world.kind


def _floor(runs: Sequence[RunDir], ladder: Ladder, max_bin: int | None) -> Floor:
    effects: dict[str, dict[str, tuple[float, ...]]] = defaultdict(dict)
    for one, other in permutations(runs, 2):
        for rung, name, effect in _effects(
            Pair(Run("real", one), Run("sim", other)), ladder, max_bin
        ):
            effects[rung][name] = (*effects[rung].get(name, ()), effect)
    return Floor(tuple(run.label for run in runs), effects)


def _effects(pair: Pair, ladder: Ladder, max_bin: int | None) -> Iterator[tuple[str, str, float]]:
    """Yield (rung, measure, effect) of two replicates."""
    gather(pair, ladder)
    window = window_of(pair, max_bin)
    for rung in ladder.rungs:
        if statistical(rung, pair) and not rung.alone:
            for name, effect in _numbers(attempt(rung, pair, window).finding):
                yield rung.id, name, effect


def _numbers(finding: Finding) -> Iterator[tuple[str, float]]:
    if finding.measures:
        yield from ((measure.name, measure.effect) for measure in finding.measures)
    elif finding.effect is not None and not finding.skip:
        yield OWN, finding.effect
