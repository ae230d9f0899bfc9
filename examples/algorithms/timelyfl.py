"""TimelyFL (https://arxiv.org/abs/2304.06947): each client does what fits into the round's time.

That is the usual time of the K-th fastest among the `concurrency` clients of the round.
"""

import flame


class TimelyFl(flame.Scheduler):
    defaults = {**flame.Scheduler.defaults, "loop": "sync"}

    def send(self, server, client):
        if "end_s" not in server.notes:
            usual = sorted(server.cost(each).total_s for each in server.cohort)
            server.notes["end_s"] = server.time_s + usual[: server.goal][-1]
        room_s, whole = server.notes["end_s"] - server.time_s + 1e-9, server.cost(client)
        if whole.total_s <= room_s:  # as many times its usual work as fit
            times = int((room_s - whole.down_s - whole.up_s) / whole.work_s)
            return flame.Message(server.weights, steps=times * server.profile(client).steps)
        parts = [self.part(server, i) for i, w in enumerate(server.weights.values()) if w.dim() > 1]
        return next((m for m in parts if server.cost(client, m).total_s <= room_s), parts[-1])

    def part(self, server, first):  # the layers from this tensor on; the work follows their size
        sizes = [weight.nbytes for weight in server.weights.values()]
        message, size = server.weights | {"first": first}, sum(sizes[first:])
        return flame.Message(message, work=size / sum(sizes), reply_bytes=size)

    def fit(self, client):
        first = int(client.received.get("first", 0))
        for place, parameter in enumerate(client.parameters.values()):
            parameter.requires_grad_(place >= first)
        return dict(list(super().fit(client).items())[first:])

    def schedule(self, server):
        if server.time_s < server.notes.get("end_s", 0):
            server.wake(server.notes["end_s"])
        elif server.notes.pop("end_s", None) is not None:
            for job in server.working:
                server.cancel(job.client)
            if server.waiting:
                server.combine(server.waiting)
