"""What is known about a client's device before the run."""

from dataclasses import dataclass
from typing import Any


@dataclass(slots=True)
class Profile:
    """A modelled device.

    delay_ns: duration of its usual work for a whole assignment.
    samples: of its client.
    pass_ns: duration of evaluating all of them.
    """

    node: str
    delay_ns: int
    samples: int = 0
    pass_ns: int = 0

    def __reduce__(self) -> tuple[Any, ...]:
        """A checkpoint has one for each client that has worked; this is twice as fast."""
        return Profile, (self.node, self.delay_ns, self.samples, self.pass_ns)

    def evaluation(self, rows: int | None) -> int:
        """Return the duration of evaluating so many samples, in ns; None for all."""
        return (
            self.pass_ns
            if rows is None
            else self.pass_ns * min(rows, self.samples) // max(self.samples, 1)
        )
