"""FedBuff with PAPAYA's cut-off (https://arxiv.org/abs/2111.04877): stale clients are stopped."""

import flame


class Papaya(flame.Scheduler):
    """With `rate: fedbuff`, replies are discounted as in the paper."""

    max_staleness: int = 4

    def schedule(self, server):
        for job in server.working:
            if server.version - job.version > self.max_staleness:
                server.cancel(job.client)
        if len(server.waiting) >= server.goal:
            server.combine(server.waiting)
