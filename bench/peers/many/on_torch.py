"""The loops that one writes by hand: one module, steps in place, and a running sum."""

import json
import random
from bisect import bisect_right
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from importlib.metadata import version
from math import ceil, inf

import numpy as np
import torch
from torch import Tensor, _foreach_add_, _foreach_sub

from bench.peers.job import Job
from bench.peers.many.work import LR, POPULATIONS, PULL, cohorts, shared_file

Weights = Sequence[Tensor]


class PlainLoop:
    """theta: the server's model. kept: the control or the personal model of each client."""

    def __init__(self, job: Job) -> None:
        self._job, self._work, self.model = job, job.work, job.work.model()
        self._own = [each.data for each in self.model.parameters()]
        self.theta = self._first = [each.clone() for each in self._own]
        self._kept: dict[int, Weights] = {}
        self._control = self._zeros()

    def in_rounds(self) -> None:
        work = self._work
        for cohort in cohorts():
            mean, change = self._zeros(), self._zeros()
            samples = work.sizes[cohort].sum()
            for client in cohort:
                if work.baseline == "scaffold":
                    _foreach_add_(change, self._with_controls(client))
                    _foreach_add_(mean, self._own, alpha=1 / len(cohort))
                    continue
                self._train(client, self.theta)
                _foreach_add_(mean, self._own, alpha=work.sizes[client] / samples)
                if work.baseline == "ditto":
                    self._train(client, self._kept.get(client, self._first), self._pull)
                    self._kept[client] = [each.clone() for each in self._own]
            if work.baseline == "scaffold":
                _foreach_add_(self._control, change, alpha=1 / work.clients)
            self.theta = mean
            self._job.end_round()

    def _with_controls(self, client: int) -> Weights:
        """Train as SCAFFOLD does. Returns the change of the client's control."""
        before = self._kept.get(client) or self._zeros()
        drift = _foreach_sub(self._control, before)
        steps = self._train(client, self.theta, lambda slopes: _foreach_add_(slopes, drift))
        after = self._kept[client] = _foreach_sub(self.theta, self._own)
        torch._foreach_div_(after, steps * LR)
        torch._foreach_sub_(after, drift)
        return _foreach_sub(after, before)

    def _pull(self, gradients: Weights) -> None:
        _foreach_add_(gradients, _foreach_sub(self._own, self.theta), alpha=PULL)

    def asynchronously(self) -> None:
        """FedBuff, among the phones that are online. One that goes offline answers later."""
        work, phones = self._work, [*json.loads(shared_file("phones.json").read_text()).values()]
        step_s = np.random.default_rng(0).lognormal(2.25, 0.735, work.clients)
        due: list[tuple[float, int, int, Weights]] = []
        busy: set[int] = set()

        def online_from(client: int, time: float) -> float:
            phone = phones[client % len(phones)]
            session = bisect_right(phone["inactive"], time)
            return max(time, phone["active"][session]) if session < len(phone["active"]) else inf

        def assign(now: float, number: int) -> None:
            client = random.randrange(work.clients)
            while client in busy or online_from(client, now) > now:
                client = random.randrange(work.clients)
            busy.add(client)
            done = now + step_s[client] * ceil(work.sizes[client] / work.batch)
            heappush(due, (online_from(client, done), client, number, self.theta))

        for _ in range(work.at_work):
            assign(0.0, 0)
        for number in range(self._job.rounds):
            new = [each.clone() for each in self.theta]
            for _ in range(work.cohort):
                now, client, sent_in, sent = heappop(due)
                self._train(client, sent)
                weight = (1 + number - sent_in) ** -0.5 / work.cohort
                _foreach_add_(new, _foreach_sub(self._own, sent), alpha=weight)
                busy.remove(client)
                assign(now, number)
            self.theta = new
            self._job.end_round()

    def _train(
        self, client: int, start: Weights, correct: Callable[[Weights], None] | None = None
    ) -> int:
        torch._foreach_copy_(self._own, start)
        return self._work.train(self.model, client, correct)

    def _zeros(self) -> list[Tensor]:
        return [torch.zeros_like(each) for each in self._own]


def main(job: Job) -> None:
    loop = PlainLoop(job)
    (loop.asynchronously if job.work.at_work else loop.in_rounds)()
    names = dict(loop.model.named_parameters())
    job.report(version("torch"), dict(zip(names, loop.theta, strict=True)))


if __name__ == "__main__":
    main(Job(POPULATIONS))
