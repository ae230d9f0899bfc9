"""The work that one assignment asks for, where it varies, and what a client has done of it."""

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


# ---- What a client has done in a job, where that isn't one pass over each of its batches.


@dataclass(frozen=True)
class Effort:
    """Reported with the update, so that a client that stops early is charged what it did.

    passes: on how many batches it has trained; one counts again after each step on it.
    trained: the samples of all its gradients; None if its loop doesn't show them.
    drawn: the samples in all batches that it has taken, if only to look at them.
    looked: the samples of its passes without a gradient.
    """

    passes: int
    trained: int | None
    drawn: int
    looked: int = 0
