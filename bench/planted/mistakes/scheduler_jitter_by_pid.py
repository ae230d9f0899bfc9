"""A scheduler jitters its period with a generator whose seed includes the process id."""

import logging
import os
import random
import time

import flame

log = logging.getLogger(__name__)


class JitteredTicks(flame.Scheduler):
    def schedule(self, server):
        if server.time_s >= server.notes.setdefault("next_s", 0.5):
            rng = random.Random(server.seed + os.getpid() + server.version)  # BUG
            server.notes["next_s"] += rng.uniform(0.2, 0.6)
            log.debug("tick at %s", time.strftime("%X"))
            if server.waiting:
                server.combine(server.waiting)
        server.held = {job.client for job in server.waiting}
        server.wake(server.notes["next_s"])


def settings():
    return {
        "method": {"type": "scheduler_jitter_by_pid:JitteredTicks", "lr": 0.2},
        "delays": {"values": [0.05, 0.1, 0.2]},
    }
