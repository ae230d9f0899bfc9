"""Made-up clients, as Oort sees them."""

from collections.abc import Sequence
from dataclasses import dataclass

from flame.core.progress import Progress
from flame.policies.select import SelectView


@dataclass
class Node:
    """What the server knows of a client."""

    duration: int = 1
    utility: float = 0.0
    last: int = 0
    count: int = 0


def seen(utility: float, *, last: int = 0, duration: int = 1, count: int = 1) -> Node:
    return Node(duration, utility, last, count)


def view(
    nodes: dict[str, Node],
    *,
    cycle: int = 0,
    free: Sequence[str] | None = None,
    ordinal: int = 0,
    seed: int = 1,
) -> SelectView:
    unexplored = sum(node.count == 0 for node in nodes.values())
    return SelectView(
        list(nodes) if free is None else free,
        Progress(cycle=cycle),
        seed,
        ordinal,
        nodes,
        unexplored,
    )
