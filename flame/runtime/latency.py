"""Delays of a simulated run beyond the modelled ones: none, or drawn from measured distributions.

With a plain `Latency`, messages arrive at once, and results on time. `DrawnLatency` draws a network
delay for each assignment, half of it each way, and an overrun for each computation.
"""

from flame.config.latency import Law, draw_ns, read_law
from flame.config.world import World
from flame.core.events import Event, Received
from flame.core.messages import SERVER, Message, Update
from flame.core.time import in_seconds
from flame.telemetry.records import Lateness


class Latency:
    """No additional delays. Subclasses return theirs in ns."""

    def leg(self, src: str, to: str, msg: Message) -> int:
        """Return the delay of a message."""
        return 0

    def beyond(self, node: str, job: int) -> int:
        """Return how long after its `not_before` a computation ends."""
        return 0

    def late(self, now: int, event: Event) -> Lateness | None:
        """Return how late the update is that the server receives; None if that isn't recorded."""
        return None


class DrawnLatency(Latency):
    """Draws delays from measured distributions. draw: number of the sequence of random draws."""

    def __init__(self, law: Law, draw: int) -> None:
        self.law, self.draw = law, draw

    def leg(self, src: str, to: str, msg: Message) -> int:
        client, assign = (to if src == SERVER else src), getattr(msg, "id", 0)
        return draw_ns(self.law.legs_s, self.draw, "legs", client, assign) // 2

    def beyond(self, node: str, job: int) -> int:
        law = self.law.eval_s if node == SERVER else self.law.hold_s
        return draw_ns(law, self.draw, "beyond", node, job)

    def late(self, now: int, event: Event) -> Lateness | None:
        if not (isinstance(event, Received) and isinstance(event.msg, Update)):
            return None
        return Lateness(event.msg.id, event.src, in_seconds(now - event.msg.stamp), None)


def latency_of(world: World) -> Latency:
    """Return the latency for a world. Raises ConfigError if its file is invalid."""
    return Latency() if world.latency is None else DrawnLatency(read_law(world.latency), world.draw)
