"""Checks the arguments `condition` and `world` of `flame.run` and of the functions beside it."""

from flame.config.condition import Condition
from flame.config.world import World
from flame.errors import ConfigError


def check_is_condition(given: object) -> None:
    """Raise ConfigError for anything else, such as a dict of settings or a baseline's name."""
    if not isinstance(given, Condition):
        raise ConfigError(
            f"`condition` is `{given!r:.60}`",
            'give a `flame.Condition`, such as `flame.Condition(task="toy", stop={"rounds": 5})`',
        )


def as_world(given: object) -> World:
    """Return the world that the argument stands for. Raises ConfigError."""
    if isinstance(given, World):
        return given
    if isinstance(given, str):
        return World.model_validate({"kind": given})
    raise ConfigError(
        f"`world` is `{given!r:.60}`", 'give `"sim"`, `"real"` or a `flame.World`, or leave it out'
    )
