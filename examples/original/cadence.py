"""Adaptive cadence, after flodl's El Che: unequal devices do unequal work, and finish together.

A slow client, the anchor, takes `window` steps in a round, and the others as many as fit into that
time. The window grows while more than `overhead` of a round goes to syncing the models. Speeds are
measured, so the rule follows a device that slows down. Replies are weighted by their steps.
"""

from math import ceil
from statistics import fmean

import flame

WARM_UP = 5
"""The rounds over which a speed is averaged. Until then, the first anchor stays."""


class Cadence(flame.Scheduler):
    defaults = {**flame.Scheduler.defaults, "loop": "sync"}

    window: int = 10  # at first
    max_window: int = 1000
    overhead: float = 0.1

    def send(self, server, client):
        steps = server.notes.get("steps", {}).get(client, self.window)
        return flame.Message(server.weights, steps=steps)

    def schedule(self, server):
        if server.working or len(server.waiting) < server.goal:
            return
        notes, is_warm = server.notes, server.version >= WARM_UP
        step_s, sync_s = measure(server)
        if is_warm or "anchor" not in notes:
            notes["anchor"] = choose_anchor(step_s, notes.get("anchor"))
        window = notes.setdefault("window", self.window)
        deal_steps(notes, step_s)
        share = sync_s / (sync_s + window * step_s[notes["anchor"]])
        if server.version and share > self.overhead * (1 if is_warm else 2):
            notes["window"] = min(ceil(window * min(share / self.overhead, 2)), self.max_window)
            deal_steps(notes, step_s)
        flame.log(window=window, sync_share=share)
        server.combine(server.waiting)

    def combine(self, server, replies):
        total = sum(reply.steps for reply in replies)
        server.weights.update(server.mean(replies))  # for the buffers
        for name in server.parameters:
            server.weights[name] = sum(reply.steps / total * reply[name] for reply in replies)


def measure(server):
    """Return the recent seconds of a step by client, and those of the longest transfers."""
    recent, sync_s = server.notes.setdefault("recent", {}), 0
    for job in server.waiting:  # a job has only its whole duration, so subtract the usual link
        cost = server.cost(job.client)
        sync_s = max(sync_s, cost.down_s + cost.up_s)
        step_s = (job.duration_s - cost.down_s - cost.up_s) / job.steps
        recent[job.client] = [*recent.get(job.client, ()), step_s][-WARM_UP:]
    return {client: fmean(times) for client, times in sorted(recent.items())}, sync_s


def choose_anchor(step_s, anchor):
    """Return one of the slow clients. The present one stays unless another is 10 % slower."""
    slowest = max(step_s, key=step_s.get)
    slow = [client for client in step_s if step_s[client] >= 0.85 * step_s[slowest]]
    if anchor not in slow:
        return slow[0]
    return slowest if step_s[slowest] > 1.1 * step_s[anchor] else anchor


def deal_steps(notes, step_s):
    """Give each client the steps that fit into the window. Changes of up to 5 % are ignored."""
    steps, window_s = notes.setdefault("steps", {}), notes["window"] * step_s[notes["anchor"]]
    for client, seconds in step_s.items():
        fitting, before = max(1, int(window_s / seconds + 0.5)), steps.get(client, 0)
        if abs(fitting - before) > 0.05 * before:
            steps[client] = fitting
