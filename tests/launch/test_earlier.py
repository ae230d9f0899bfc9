"""What a run that goes on takes over from the new request."""

from flame.config.world import World
from flame.launch.resumption.continuation_rules import continued_in, not_taken_over


def test_only_settings_that_were_given_and_ignored_are_named():
    stored = World(kind="real", workers=3, checkpoint=5)
    asked = World(kind="real", workers=1, pin=True)
    assert not_taken_over(continued_in(stored, asked), asked) == "`workers: 3`"
    assert not not_taken_over(continued_in(stored, stored), stored)
