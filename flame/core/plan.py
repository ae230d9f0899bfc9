"""The work that one assignment asks for, where it isn't always the same for a client."""

from dataclasses import dataclass


@dataclass
class Plan:
    """Decided by the server when it assigns the work, and sent along with it.

    duration_ns: modelled time of the work, in place of that in the client's profile.
    steps: number of local steps; None for what the method's settings give.
    samples: how many of the client's samples have arrived; None for all.
    """

    duration_ns: int
    steps: int | None = None
    samples: int | None = None
