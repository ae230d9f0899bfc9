"""Finds goals that can't be reached because trainers leave or are away.

This only covers what the condition shows. A run that gets stuck for another reason ends as STARVED,
and lists what each trainer waits for.
"""

from collections.abc import Iterator

from flame.config.condition import Condition
from flame.config.rounds import goes_on_with_fewer, may_close_short
from flame.launch.preflight.issue import Issue, cannot, unwise


def growing(condition: Condition) -> Iterator[Issue]:
    """Find a K that is larger than the number of trainers that stay, and a K that can only fall."""
    name, staying = condition.name, condition.trainers - len(condition.population.leaves)
    largest = max(sizes.goal for sizes in condition.possible_sizes)
    dynamic = condition.sizes.type != "static"
    goes_on = goes_on_with_fewer(condition) and staying and not condition.aggregate.misfit(staying)
    waits_for_k = (condition.loop == "sync" or dynamic) and not (goes_on or condition.deadline_s)
    if waits_for_k and largest > staying:
        field = "sizes.goal_max" if dynamic else "goal"
        yield unwise(
            f"{name}: `{field}` K = {largest}, but only {staying} trainers stay to the end",
            f"lower `{field}` to {staying}",
        )
    if dynamic and any(rule.type == "agg_goal" for rule in condition.commit):
        yield unwise(
            f"{name}: `sizes` {condition.sizes.type} with `agg_goal`: each bin takes one cycle, so"
            " K only falls",
            "use a `commit` rule that depends on the uploads, or `sizes: static`",
        )


def waiting(condition: Condition) -> Iterator[Issue]:
    """Find a synchronous cycle that needs every trainer, although some are away."""
    goal, trace = condition.goal, condition.availability.trace
    waits_for_k = condition.loop == "sync" and not may_close_short(condition)
    if waits_for_k and goal == condition.trainers and trace != "syn_0":
        yield cannot(
            f"{condition.name}: `goal` K = {goal} needs all `trainers`, but with"
            f" `availability.trace: {trace}` some are away: a synchronous cycle would wait for"
            " every absence",
            f"lower `goal` (`clients_per_round`) to {max(goal - 1, 1)} or less, give more"
            " `trainers` (`clients`), set `deadline_s`, or use `loop: async`",
        )
