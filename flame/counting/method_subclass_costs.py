"""Meters a subclass of a built-in method against its parent.

A built-in method is priced by what a device would do (`built_in_methods`), and a user's by running
it. The `work` that a subclass inherits is flame's, with its flat vectors and its shortcuts, so
running it would give another price for the same algorithm. Therefore the parent is run too. If all
jobs of the two are equal, the subclass has the parent's price. If it overrides `work`, it has that
price and the difference.
"""

from flame.config.condition import Condition
from flame.core.computations import Work
from flame.counting.job_meter import DeviceCopy, MeteredJob, batches_of
from flame.hardware.counted_work import LoopCounts
from flame.hardware.counts import Counts
from flame.methods import ForwardGradient, Method
from flame.policies.class_ancestry import as_parent, own_members, parent_of
from flame.runtime.compute.learner import Learner
from flame.tasks.task import OpenTask, Rows
from flame.tasks.task_views import with_rows


def has_priced_parent(method: Method) -> bool:
    """Whether it derives from a method whose settings say what it costs."""
    parent = parent_of(type(method))
    if parent in (None, type(method)) or method._calls_fit:
        return False
    return as_parent(method).unit_cost(1) is not None


class SubclassCopy(DeviceCopy):
    """For a method that `has_priced_parent`. usual: the parent's counts.

    has_differed: whether a job wasn't just like the parent's.
    """

    def __init__(self, condition: Condition, task: OpenTask, usual: LoopCounts) -> None:
        super().__init__(condition, task)
        self._usual, self.has_differed = usual, False

    def job(
        self, learner: Learner, work: Work, rows: Rows | None = None, *, is_cut_short: bool = False
    ) -> MeteredJob:
        own = super().job(learner, work, rows, is_cut_short=is_cut_short)
        of_parent = learner.with_method(as_parent(learner.method_of(work)))
        try:
            inherited = super().job(of_parent, work, rows, is_cut_short=is_cut_short).counts
        except Exception:  # of any kind: the subclass may send or keep what its parent can't read
            self.has_differed = True
            return own
        self.has_differed |= own.counts != inherited
        method = learner.method
        if isinstance(method, ForwardGradient) or "work" not in own_members(type(method)):
            return own  # slopes are metered as on a device, and own steps replace the parent's
        priced = self._priced(learner, work, rows)
        return own._replace(counts=Counts.weighted([(1, own.counts), (-1, inherited), (1, priced)]))

    def _priced(self, learner: Learner, work: Work, rows: Rows | None) -> Counts:
        """Return what the parent is charged for this job."""
        task, _, steps = learner.scope(work)
        task = task if rows is None else with_rows(task, rows)
        batches = batches_of(learner.method, task, work, steps)
        parts = [self.by_table(self._usual.step, batches)]
        if self._usual.over_data is not None:
            every, size = task.rows(work.node), getattr(learner.method, "batch_size", 1)
            data = [every[start : start + size] for start in range(0, len(every), size)]
            parts.append(self.by_table(self._usual.over_data, data))
        return Counts.in_sequence((1, part) for part in parts)
