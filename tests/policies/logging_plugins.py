"""FluxTune's optimizations as a user writes them, with their numbers and a rung."""

from dataclasses import replace
from time import perf_counter
from typing import ClassVar

import numpy as np

import flame
from flame.core.messages import Payload
from flame.policies.payload import DownRule
from flame.policies.rate import Weight
from parity.rung import EXACT, failed, passed, rung


class Once(DownRule):
    works: bool = True

    def payload(self, held, shelf):
        is_spared = self.works and held == shelf.version
        flame.log(spared=is_spared)
        return Payload("none") if is_spared else shelf.full()


class Flat(flame.Policy):
    works: bool = True

    def reason(self, view, before):
        is_flat = self.works and view.iteration > 0 and view.variance > 0.6 * before
        flame.log(flat=is_flat, pool=view.uploads, wall=perf_counter())
        return ("flat" if is_flat else None), view.variance


class Aligned(flame.Policy):
    wants_running: ClassVar[bool] = True
    works: bool = True

    def weigh(self, view):
        is_against = self.works and view.running is not None and view.delta @ view.running < 0
        flame.log(against=is_against, utility=view.utility)
        return Weight(0.5 if is_against else 1.0, gated=bool(is_against))


class WithVariance(flame.ForwardGradient):
    def upload(self, layout):
        return super().upload(layout) | {"variance": flame.Spec(layout.dtype, (1,))}

    def work(self, task, given):
        answer = super().work(task, given)
        variance = answer.sent["delta"].var(keepdims=True)
        return replace(answer, sent={**answer.sent, "variance": variance})


class ByVariance(flame.Policy):
    """Weighs an update down if its variance is above the mean of those so far."""

    wants_running: ClassVar[bool] = False
    _seen: tuple = ()

    def weigh(self, view):
        variance = view.sent["variance"]
        assert not variance.flags.writeable
        self._seen += (variance.item(),)
        parts = {"client": float(view.client[1:]), "variance": float(view.delta.var())}
        return Weight(min(1.0, float(np.mean(self._seen)) / variance.item()), parts)


@rung("Q1", "sent_once", stage=5, tier=EXACT, needs="dispatch.payload")
def sent_once(pair, window):
    """No client gets one version twice."""
    sent = pair.real.frame("dispatch", "trainer", "model_version", "payload").filter(payload="full")
    return failed("needless downloads") if sent.is_duplicated().any() else passed("none needless")


class Logging(flame.Scheduler):
    """mistake: the function that logs although it can't, or the name of a metric."""

    mistake: str = ""

    def send(self, server, client):
        flame.log(sent=server.version)
        return flame.Message(server.weights)

    def schedule(self, server):
        flame.log(asked=True)
        if len(server.waiting) >= server.goal:
            server.combine(server.waiting)

    def fit(self, client):
        if self.mistake == "fit":
            flame.log(drift=1)
        return super().fit(client)

    def combine(self, server, replies):
        flame.log(combined=server.version, wall=perf_counter(), broken=float("nan"))
        super().combine(server, replies)

    def evaluate(self, server):
        if self.mistake == "evaluate":
            flame.log(drift=1)
        return {self.mistake or "server_cycles": 7}
