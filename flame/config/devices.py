"""Modelled devices: how long a unit of work takes on each trainer.

Devices belong to the condition, not to the seed, so replicates differ in everything but their
devices. There are four sources, in seconds, all divided by `delays.factor`:

- `values`: trainer i gets entry i, in turn.
- `lognormal`: drawn by name (`flame.config.draws`), and limited to `low` and `high`.
- `registry`: read from a file (`flame.config.registry`).
- `ai_benchmark`: each trainer is one of the phones measured by AI-Benchmark, drawn by name. A score
  is a speed, so the delay is `reference_s` x median score / score. (For the 333 phones of the
  reference this gives 0.36 to 14.7 times `reference_s`.)
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from math import ceil
from statistics import median

from flame.config.condition import Condition
from flame.config.delays import Lognormal
from flame.config.draws import lognormal, uniform
from flame.config.registry import delays, scores
from flame.core.population import Lazy
from flame.core.profile import Profile
from flame.core.rng import derive
from flame.core.time import seconds


def profiles(condition: Condition, samples: Mapping[str, int]) -> Mapping[str, Profile]:
    """Return the profile of each trainer, by name, created when it is first used.

    Its delay is the device's delay times the units of work for its samples. Evaluating takes the
    device's delay for each batch.

    Raises ConfigError for an invalid file.
    """
    units, batch = condition.method.units, getattr(condition.method, "batch_size", None)
    return Lazy(samples, partial(_profile, unit_delays(condition), units, batch, samples))


def _profile(
    delays: Mapping[str, float],
    units: Callable[[int, float], float],
    batch: int | None,
    samples: Mapping[str, int],
    node: str,
) -> Profile:
    delay, held = delays[node], samples[node]
    passes = ceil(held / batch) if batch else 1
    return Profile(node, seconds(delay * units(held, delay)), held, seconds(delay * passes))


def unit_delays(condition: Condition) -> Mapping[str, float]:
    """Return the modelled seconds of one unit of work for each trainer.

    Raises ConfigError for an invalid file.
    """
    source, nodes = condition.delays, condition.nodes
    if source.values is not None:
        return Lazy(nodes, partial(_in_turn, nodes, source.values, source.factor))
    if source.registry is not None:
        read = delays(source.registry, nodes, source.reuse)
        return Lazy(nodes, partial(_in_turn, nodes, read, source.factor))
    if source.ai_benchmark is not None:
        measured = scores(source.ai_benchmark.path, source.ai_benchmark.score)
        typical = source.ai_benchmark.reference_s * median(measured)
        return Lazy(nodes, partial(_by_score, measured, typical, source.factor))
    return Lazy(nodes, partial(_draw, source.lognormal or Lognormal(), source.factor))


def _in_turn(nodes: Sequence[str], values: Sequence[float], factor: float, node: str) -> float:
    return values[nodes.index(node) % len(values)] / factor


def _draw(law: Lognormal, factor: float, node: str) -> float:
    drawn = lognormal(law.mean, law.sd, uniform("delay", node))
    return min(max(drawn, law.low), law.high) / factor


def _by_score(measured: Sequence[float], typical: float, factor: float, node: str) -> float:
    return typical / measured[derive(0, "phone", node) % len(measured)] / factor
