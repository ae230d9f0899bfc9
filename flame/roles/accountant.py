"""The privacy that a run with `aggregate: dp` has spent, and the seeds on which that depends.

Epsilon assumes that cohorts and noise are drawn afresh, and that an observer knows neither. So a
run that starts from a trained model draws with another seed than the run before it, and with
`aggregate.secret_file` nobody can repeat the draws who doesn't have that file.
"""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from flame.config.checks.privacy import (
    commit_divergence,
    hidden_seed,
    noise_seed,
    sampling_rate_among,
)
from flame.config.condition import Condition
from flame.core.rng import derive
from flame.core.tensor import digest_of
from flame.policies.aggregate import DpMean
from flame.policies.aggregate.dp import Divergence
from flame.roles.cycle import Upload
from flame.tasks.task import Facts


class Accountant:
    """Adds up the Renyi divergences of a run's commits and of the runs that it continues.

    rate: the chance that a trainer had to be in the last commit.
    """

    def __init__(self, condition: Condition, rule: DpMean, facts: Facts) -> None:
        self._condition, self._rule, self._inherited = condition, rule, facts.spent
        seed = condition.seed
        self._seed = derive(seed, "after", digest_of(facts.init)) if facts.spent else seed
        self._commits = Counter[int]()
        self._candidates, self.rate = 1, 1.0
        commit_divergence(condition, condition.trainers)  # now, as importing opacus takes seconds

    def draw_cohort(self, candidates: int) -> int:
        """Note among how many trainers a cohort is drawn. Returns the seed to draw it with."""
        self._candidates = candidates
        return hidden_seed(self._condition, self._seed, [b"cohort"])

    def note_replacement(self) -> None:
        """Note that a trainer was selected besides the cohort, so that sampling hides nobody."""
        self._candidates = 1

    def count_commit(self) -> int:
        """Count a commit. Returns the public seed that `noise_seed` starts from."""
        self._commits[self._candidates] += 1
        self.rate = sampling_rate_among(self._condition, self._candidates)
        self._candidates = 1
        return self._seed

    def commit(self, uploads: Sequence[Upload]) -> int:
        """Count a commit. Returns the seed of its noise."""
        contents = ((upload.rate, upload.delta.tobytes()) for upload in uploads)
        return noise_seed(self._condition, self.count_commit(), contents)

    @property
    def spent(self) -> Divergence:
        """The divergence of all models so far."""
        total = np.array(self._inherited or 0.0)
        for candidates, count in self._commits.items():
            total = total + count * commit_divergence(self._condition, candidates)
        return total

    @property
    def epsilon(self) -> float | None:
        """Epsilon of all models so far; None if it is unbounded."""
        return self._rule.epsilon_of(self.spent)


def accountant_of(condition: Condition, facts: Facts) -> Accountant | None:
    """Return the accountant of a run; None without `aggregate: dp`."""
    rule = condition.aggregate
    return Accountant(condition, rule, facts) if isinstance(rule, DpMean) else None
