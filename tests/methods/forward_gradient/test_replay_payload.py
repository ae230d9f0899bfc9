"""When clients get the log of the last commits instead of the weights."""

from dataclasses import dataclass

import numpy as np
import pytest

from flame.core.messages import Payload
from flame.methods.forward_gradient.replay_payload import DRAWN, Commit, LoggedUpload, Replay
from flame.vectors import tensor

COMMIT = Commit((0, 0, 0, 0, 0), (LoggedUpload(1, 1.0, tensor(np.ones(1)), ()),))


@dataclass
class Shelf:
    """A shelf at version 7, with the log of the commits from version 2 on.

    size: number of parameters.
    drawn: random numbers for each commit.
    """

    size: int = 10_000
    drawn: int = 100
    version: int = 7

    def full(self) -> Payload:
        return Payload("full", {"theta": tensor(np.zeros(self.size))})

    def notes(self, held: int) -> list[tuple[Commit, int]] | None:
        return [(COMMIT, self.drawn)] * (self.version - held) if held >= 2 else None


@pytest.mark.parametrize(
    ("shelf", "kinds"),
    [
        (Shelf(), ["full", "full", "replay", "replay", "none"]),
        (Shelf(size=10), ["full", "full", "full", "full", "none"]),
        (Shelf(drawn=DRAWN // 4), ["full", "full", "full", "replay", "none"]),
    ],
    ids=["long weights", "short weights", "commits that take long to follow"],
)
def test_the_log_is_sent_if_it_is_complete_short_and_cheap_to_apply(
    shelf: Shelf, kinds: list[str]
) -> None:
    sent = [Replay().payload(held, shelf) for held in (None, 1, 2, 6, 7)]
    assert [payload.kind for payload in sent] == kinds
    assert all(
        payload.base == held
        for payload, held in zip(sent, (None, 1, 2, 6, 7), strict=True)
        if payload.kind == "replay"
    )
