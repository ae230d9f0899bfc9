"""Local SGD on a device whose speed only its own host knows."""

import os
import random
import time

from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Given
from flame.tasks.task import OpenTask

STEP_S = "TESTBED_STEP_S"
"""The environment variable with the seconds of a step. Only workers have it."""
SETUP_STEPS = 0.5
JITTER = 0.08


class OnDevice(LocalSgd):
    """Sleeps as long as its device would compute, a little differently each time."""

    def work(self, task: OpenTask, given: Given) -> Answer:
        steps = SETUP_STEPS + (self.steps or 1)
        noise = random.SystemRandom().lognormvariate(0, JITTER)
        time.sleep(float(os.environ.get(STEP_S, "0")) * steps * noise)
        return super().work(task, given)
