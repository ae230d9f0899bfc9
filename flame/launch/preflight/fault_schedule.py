"""Faults on purpose: which plan a real run suffers, and which process is killed when.

A run must go on as if nothing had happened, and `--mode both` shows whether it does.

Without `--faults`, the exact tier suffers the condition's plan. The fidelity tier only models it,
or its delays would count twice. A client crashes with its worker. Remote workers, and brokers that
flame didn't start, are only cut off. Random kills end when each process has had `limits.respawns`.
If faults have held up a run, its comparison skips the statistics of time.
"""

from random import Random

from flame.config.condition import Condition
from flame.config.fleet.faults import BROKER, LONGEST_S, Faults, Outage, worker_of
from flame.config.world import OWN_BROKERS, World
from flame.core.messages import SERVER
from flame.errors import ConfigError

INSTANT_S = 0.001
"""Length of a crash after which no message is held back."""


def plan_of(condition: Condition, world: World) -> Faults:
    """Return the faults that a run suffers: those of its world, or else those of its condition.

    In the fidelity tier a real delay changes the order. So there the plan of the condition is only
    modelled, or it would count twice.

    Raises ConfigError if the run couldn't carry out the plan, or not recover from it.
    """
    if world.kind == "sim":
        return Faults()
    if isinstance(world.faults, float):
        return _random_crashes(world.faults, condition, world)
    plan = world.faults or (condition.faults if condition.tier == "exact" else Faults())
    misfit = plan.real_misfit(condition.nodes, len(world.names), condition.limits.respawns)
    if misfit is not None:
        raise misfit.as_error()
    if world.checkpoint == 0 and any(each.who == SERVER for each in plan.crashes):
        raise ConfigError(
            "`faults` kills the server, which can't continue without a checkpoint",
            "remove `checkpoint: 0` (`--checkpoint 0`)",
        )
    return plan


def _killable(condition: Condition, world: World) -> list[str]:
    """Return the processes that the launcher can kill and start again."""
    names = world.names[: min(world.workers, condition.clients)]
    names += [SERVER] if world.checkpoint != 0 else []
    return names + ([BROKER] if world.broker in OWN_BROKERS else [])


def _random_crashes(every_s: float, condition: Condition, world: World) -> Faults:
    """Return a plan that kills each process as often as it is started again."""
    random, at_s, crashes = Random(condition.seed), 0.0, []
    names = _killable(condition, world) * condition.limits.respawns
    for who in random.sample(names, len(names)):
        at_s += random.expovariate(1 / every_s)
        crashes.append(Outage(who=who, at_s=min(at_s, LONGEST_S), for_s=INSTANT_S))
    return Faults(crashes=tuple(crashes), workers=len(world.names))


def kills_of(condition: Condition, world: World) -> list[tuple[float, str]]:
    """Return when to kill which process, in order, in seconds since ready.

    A client crashes with its worker. A process on another host is only cut off.
    """
    kills = [
        (each.at_s, worker_of(each.who, condition.nodes, len(world.names)))
        for each in plan_of(condition, world).crashes
    ]
    return sorted(each for each in kills if each[1] in _killable(condition, world))
