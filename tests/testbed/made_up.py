"""A testbed whose model is known, runs on it, and plain references for its links."""

import json
from fractions import Fraction

import flame
from flame.config.free_runs import freed

MODEL = 0.8
"""Mbit of the model below. At this rate it travels in a second."""


def condition(steps=2, **changes):
    settings = {
        "task": {"type": "toy", "features": 2490, "classes": 5, "samples": 8},
        "method": {"type": "local_sgd", "lr": 0.1, "steps": steps},
        "partition": "uniform",
        "loop": "sync",
        "clients": 4,
        "buffer_size": 4,
        "concurrency": 4,
        "eval": {"rows": 8},
        "stop": {"cycles": 3},
    }
    return freed(flame.Condition(**settings | changes))


def write(folder, workers=4, each=None, **rest):
    hosts = {f"w{number}": {"unit_s": 0, **(each or {})} for number in range(workers)}
    (folder / "testbed.json").write_text(json.dumps({"testbed": {"workers": hosts, **rest}}))
    return str(folder / "testbed.json")


def history(run):
    return run.frame("agg_round").select("stamp_ns", "model", "state").rows()


def plain_ends(rate, transfers):
    """Deal out the rate anew at every event."""
    now, left, ends, waiting = Fraction(0), {}, {}, dict(enumerate(transfers))
    while left or waiting:
        free, weights, rates = Fraction(rate), sum(transfers[n][3] for n in left), {}
        for n in sorted(left, key=lambda n: transfers[n][2] / transfers[n][3]):
            rates[n] = min(transfers[n][2], free * transfers[n][3] / weights)
            free, weights = free - rates[n], weights - transfers[n][3]
        step = min([left[n] / rates[n] for n in left] + [t[0] - now for t in waiting.values()])
        now += step
        left = {n: rest - step * rates[n] for n, rest in left.items()}
        ends |= {n: now for n in left if not left[n]}
        left = {n: rest for n, rest in left.items() if rest}
        left |= {n: Fraction(waiting.pop(n)[1]) for n in [*waiting] if waiting[n][0] == now}
    return [float(ends[n]) for n in range(len(transfers))]


SEGMENT, WORKERS = 1448, ["w0", "w1"]


def slow_start_s(nbytes, rate, trip_s):
    """When the last byte leaves a new connection, counted segment by segment."""
    sent_at = []
    for segment in range(nbytes // SEGMENT):
        # After the first ten, each acknowledgement lets two segments go.
        allowed = sent_at[(segment - 10) // 2] + trip_s if segment >= 10 else 0.0
        sent_at.append(max(allowed, sent_at[-1] + SEGMENT / rate if sent_at else 0.0))
    return sent_at[-1] + SEGMENT / rate
