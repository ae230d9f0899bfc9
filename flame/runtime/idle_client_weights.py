"""Frees the outdated weights of idle clients, in a process that has all of them.

Each client keeps the last model that it was sent. With many clients, that would keep nearly every
version of a run in memory, and in each checkpoint.
"""

from collections.abc import Mapping
from math import inf

from flame.config.condition import Condition
from flame.core.messages import Assign, Cancel, Message, Update
from flame.roles.client import ClientRole


def reach_of(condition: Condition) -> float:
    """Return how many versions old the weights may be that a payload builds on."""
    rule = condition.payload.down
    if not type(rule).__module__.startswith("flame.policies."):
        return inf
    return max(rule.keeps, rule.keeps_weights)


class HeldWeights:
    """Follows the messages of a run, in the order in which they are sent."""

    def __init__(self, condition: Condition, clients: Mapping[str, ClientRole]) -> None:
        self._clients, self._reach = clients, reach_of(condition)
        self._assigned: dict[str, int] = {}
        self._idle: dict[str, int] = {}
        self._version = 0

    def sent(self, src: str, to: str, msg: Message) -> None:
        if type(msg) is Assign:
            self._assigned[to] = msg.id
            self._idle.pop(to, None)
            if msg.version > self._version and self._reach < inf:
                self._version = msg.version
                self._drop_before(msg.version - self._reach)
        elif type(msg) is Update and self._assigned.get(src) == msg.id:
            del self._assigned[src]
            self._idle[src] = msg.version
        elif type(msg) is Cancel:  # it will be sent the full weights next
            self._assigned.pop(to, None)
            self._idle[to] = -1

    def _drop_before(self, oldest: float) -> None:
        for node in [node for node, version in self._idle.items() if version < oldest]:
            del self._idle[node]
            self._clients[node].drop_weights()
