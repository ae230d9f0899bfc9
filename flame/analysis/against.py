"""What a table with `versus` shows of some arms, for figures, which must claim no more."""

from collections.abc import Sequence

from flame.analysis.learning_run import LearningRun
from flame.analysis.opened import open_run
from flame.analysis.paired import PairedDifference, SpeedUp, has_estimate
from flame.analysis.table_making import make_table

Comparison = SpeedUp | PairedDifference | None


def against(
    arms: Sequence[Sequence[LearningRun]], reference: int, metric: str, target: float | None
) -> list[Comparison]:
    """Return the cell of each arm, if it has a comparison. With a target, that is a speed-up.

    reference: the place of the arm that the others are compared with.
    """
    opened = [[open_run(learned.run) for learned in arm] for arm in arms]
    labels, references = [{"arm": place} for place in range(len(arms))], [opened[reference]]
    window = arms[0][0].window
    table = make_table(
        opened, labels, [metric], target, [], references * len(arms), speedup=True, window=window
    )
    cells = table._measures[-1].comparisons()
    return [cell if has_estimate(cell) else None for cell in cells]
