"""Laws of conservation: the curve, the jobs, the shares of time and the portal have the same costs.

They need no expected values, so they hold for any condition.
"""

from collections.abc import Iterator
from math import inf, isclose
from typing import NamedTuple

import polars as pl

import flame
from flame.analysis.costs.job_table import wasted
from flame.analysis.learning_curve import with_plain_names
from flame.analysis.run_metrics import LearningRun
from flame.cumulative_costs import TRAFFIC
from flame.portal.node_records import History
from flame.store.rundir import RunDir

COSTS = ("passes", "work", "energy", "uplink", "downlink", "up_bytes", "down_bytes")
PHASES = ("receiving_s", "computing_s", "paused_s", "sending_s", "waiting_s")
IN_PORTAL = {
    "passes": "passes",
    "work": "flops",
    "energy": "joules",
    "up_bytes": "bytes_up",
    "down_bytes": "bytes_down",
}


class Balance(NamedTuple):
    """Two numbers that a law makes equal. rounding: by how much they may differ all the same."""

    law: str
    one: float
    other: float
    rounding: float = 1e-6


def broken_balances(run: flame.Run) -> Iterator[tuple[str, str]]:
    """Yield each law that a run breaks, and what was seen."""
    for law, one, other, rounding in balances(run):
        if not isclose(one, other, rel_tol=1e-9, abs_tol=rounding):
            yield "conservation", f"{law}: {one} against {other}"


def balances(run: flame.Run) -> Iterator[Balance]:
    jobs, learned = run.frame("job"), LearningRun(RunDir(run.path))
    curve = with_plain_names(learned.curve, learned.optional_costs)  # with any withheld traffic
    costs = [name for name in COSTS if name in curve]
    for name in costs:
        yield Balance(f"{name} never falls", (curve[name].diff() < -1e-9).sum(), 0)
    if learned.run.condition.tier == "exact":
        yield Balance("a client has one job at a time", _overlaps(jobs), 0)
    used = jobs.filter(pl.col("ending").is_in(["accepted", "open", "asked"]))
    useful_s = used["computing_s"].sum() - used["repeated_s"].sum()
    computing_s = jobs["computing_s"].sum()
    yield Balance("used + wasted = all", useful_s + wasted(learned.run)["work_s"], computing_s)
    if not _ends_with_its_last_model(run, curve):
        return
    last, portal = curve.row(-1, named=True), History(learned.run).load().node("root")["total"]
    yield Balance("kinds of traffic = traffic", sum(learned.traffic.values()), last["traffic"])
    for name in costs:
        rounding = {"passes": 2.0, "work": run.cycles + 1.0}.get(name, 1e-6)
        # The passes of open jobs may be overestimated, and a curve takes none back.
        if name != "passes" or not _may_owe_passes(run):
            yield Balance(f"{name} of jobs = curve", jobs[name].sum(), last[name], rounding)
        if name in IN_PORTAL and (learned.is_federated or name not in TRAFFIC):
            yield Balance(f"{name} of portal = curve", portal.get(IN_PORTAL[name], 0), last[name])
    if learned.end and learned.end == learned.rounds["ready_ns"][-1]:
        shares, clients = learned.activity.shares, learned.run.condition.clients
        yield Balance("shares = 1", sum(shares.values()), 1)
        yield Balance(
            "busy share = jobs", shares["computing"] * clients * last["time"], computing_s
        )


def _overlaps(jobs: pl.DataFrame) -> int:
    free_s = (pl.col("sent_s") + pl.sum_horizontal(PHASES)).shift().over("client")
    return jobs.drop_nulls("job").filter(pl.col("sent_s") < free_s - 1e-6).height


def _ends_with_its_last_model(run: flame.Run, curve: pl.DataFrame) -> bool:
    """A curve leaves out what a run spends afterwards, and the table of jobs doesn't."""
    closes = run.frame("agg_round")
    if not (run.commits and curve.height and closes["committed"][-1]):
        return False
    kinds = "dispatch", "accepted", "straggler", "voided", "poll"
    goes_on = any((run.frame(kind)["cycle"] > closes["cycle"][-1]).any() for kind in kinds)
    was_asked_later = not closes["unreported_down_bytes"].sum()
    goes_on |= was_asked_later and run.frame("run_end")["open_answers"].count() > 0
    goes_on |= run.virtual_s > (RunDir(run.path).condition.stop.runtime_s or inf)
    return curve["commits"][-1] == run.commits and not goes_on


def _may_owe_passes(run: flame.Run) -> bool:
    """Whether jobs were open at a close, and have made different shares of their planned passes."""
    both = run.frame("trainer_round").join(run.frame("dispatch"), "id")
    shares = (both["passes"] / both["planned_passes"]).round(9)
    return (run.frame("agg_round")["unreported_passes"] > 0).any() and shares.n_unique() > 1
