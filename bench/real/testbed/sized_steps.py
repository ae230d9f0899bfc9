"""Local SGD on a device whose steps take longer with a larger batch or model."""

import os
import random
import time

from bench.real.testbed.hardware import STEP_S
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Given
from flame.tasks.task import OpenTask

BATCH, PARAMETERS = 16, 10_000
"""With these, a step takes the host's `step_s`."""


class SizedSteps(LocalSgd):
    """Sleeps as long as its device would compute. Calibration reads none of these settings.

    step_samples, job_samples: a step, and a job, cost as much as so many more samples.
    fixed: the share of the time that doesn't grow with the model.
    jitter: standard deviation of the logarithm of a job's time.
    """

    step_samples: float = 4.0
    job_samples: float = 0.0
    fixed: float = 0.0
    jitter: float = 0.08

    def work(self, task: OpenTask, given: Given) -> Answer:
        started = time.monotonic()
        answer = super().work(task, given)
        samples = len(answer.losses) + answer.steps * self.step_samples + self.job_samples
        size = self.fixed + (1 - self.fixed) * len(given.theta) / PARAMETERS
        noise = random.SystemRandom().lognormvariate(0, self.jitter)
        step_s = float(os.environ.get(STEP_S, "0"))
        took = step_s * size * noise * samples / (BATCH + self.step_samples)
        time.sleep(max(0.0, started + took - time.monotonic()))
        return answer
