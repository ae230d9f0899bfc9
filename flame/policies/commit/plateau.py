"""Commit when more uploads no longer help because V has stopped falling (FluxTune).

    (V[-1-N] - V[-1]) / V[-1-N] < eps,   N = patience

The history restarts at each commit and includes the current V. It needs N + 1 values and a positive
baseline V[-1-N].

Use it after `variance`, which commits first at or below its threshold. Independent uploads give V ~
1/i at the i-th close, which is a drop of 3/i over three closes. So with the defaults it triggers
from about the twentieth close on, or earlier because of noise in V.
"""

from typing import Annotated, Literal

from pydantic import Field, PositiveInt

from flame.policies.commit.view import BinView
from flame.policies.policy import Policy

History = tuple[float, ...]
"""V at the last closes of this bin, oldest first; at most patience + 1 values."""


class Plateau(Policy):
    """Commit, with reason `plateau`, when V fell by less than the fraction `eps` over `patience`
    closes.

    patience: the cycles over which the fall of V is measured.
    eps: the relative fall below which V counts as flat.
    """

    type: Literal["plateau"] = "plateau"
    patience: PositiveInt = 3
    eps: Annotated[float, Field(gt=0, lt=1)] = 0.15

    def reason(self, view: BinView, state: History | None) -> tuple[str | None, History]:
        """Return the reason, and the history with the current V."""
        earlier = state if state is not None and view.iteration > 0 else ()
        history = (*earlier, *(() if view.variance is None else (view.variance,)))[
            -self.patience - 1 :
        ]
        return ("plateau" if self._flat(history) else None), history

    def _flat(self, history: History) -> bool:
        if len(history) <= self.patience or history[0] <= 0:
            return False
        return (history[0] - history[-1]) / history[0] < self.eps
