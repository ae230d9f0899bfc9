"""Describes a run: its condition, and the world in which it is carried out."""

from flame.config.condition import Condition
from flame.config.world import World
from flame.errors import ConfigError
from flame.migrations.modules import keep_first_names

keep_first_names(__name__)

__all__ = ["Condition", "ConfigError", "World"]
