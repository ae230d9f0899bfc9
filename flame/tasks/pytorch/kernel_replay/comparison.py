"""When a recorded or captured step is compared with the model's own again, and what follows.

That happens at its replays number 16, 32, 64 and so on. By then wrong steps may have been taken, so
a difference ends the run.
"""

from flame.errors import ConfigError

FIRST_CHECK = 16
"""A comparison costs about five replays."""
WITHOUT_REPLAYS = "start a new run with the setting `replay_steps: false`"


def is_due(replay: int) -> bool:
    """Whether the replay with this number, from 1, is compared."""
    return replay >= FIRST_CHECK and replay.bit_count() == 1


def wrong_replay() -> ConfigError:
    """Return the error for a difference."""
    return ConfigError(
        "a training step that flame repeats from a recording differs from the model's own, so"
        " earlier steps of this run may be wrong",
        WITHOUT_REPLAYS,
    )
