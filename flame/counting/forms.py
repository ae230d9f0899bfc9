"""Counts the forms of messages that appear during a run, and stores their counts with it."""

from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from flame.config.condition import Condition
from flame.core.compute import PlannedWork
from flame.counting.count import WorkCounter
from flame.errors import ConfigError
from flame.hardware.forms import CountedForm, MessageForm
from flame.hardware.work import CountedWork, LoopCounts
from flame.methods.algorithm.scratch import scratch_settings
from flame.runtime.compute.learner import Learner
from flame.store.files.counted_work import write_work

FEWEST_STEPS = 4
"""A shorter job wouldn't show which part of its work is in the steps."""


class FormMeter:
    """A `FormCounter`. One step tells whether a form's work is new, and only that is counted whole.

    work: gets the counts.
    open_learner: returns one with the data of all clients. It is called at the first new form.
    run: the folder whose `work.json` is kept up to date.
    counted: the forms that this meter has counted, with their work.
    """

    def __init__(
        self,
        condition: Condition,
        work: CountedWork,
        open_learner: Callable[[], Learner],
        run: Path | None = None,
    ) -> None:
        self._condition, self._work, self._run = condition, work, run
        self._open_learner = open_learner
        self.counted: list[tuple[CountedForm, LoopCounts]] = []

    def __call__(self, form: MessageForm, kind: int | None, job: PlannedWork) -> LoopCounts | str:
        work, key = self._work, form.key(kind)
        assert work.forms is not None
        if key not in work.forms:
            try:
                loop = self._count(job)
                work.forms[key], work.form_loops[loop.signature] = loop.signature, loop
                self.counted.append((CountedForm(form, kind, job.version, loop.signature), loop))
            except ConfigError as error:  # `fit` may well cope with the client's real job
                work.forms[key] = f"{error.what}; check that `fit` can work on such a message"
            if self._run is not None:
                write_work(self._run, work)
        return work.stored_loop(form, kind)

    def _count(self, job: PlannedWork) -> LoopCounts:
        learner, counter = self._tools
        if job.plan.steps is not None:
            job = replace(job, plan=replace(job.plan, steps=max(job.plan.steps, FEWEST_STEPS)))
        with learner.threads(), scratch_settings(self._condition.method):
            return counter.loop_of(self._work, learner, job)

    @cached_property
    def _tools(self) -> tuple[Learner, WorkCounter]:
        learner = self._open_learner()
        return learner, WorkCounter(self._condition, learner.task)
