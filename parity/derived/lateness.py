"""How late updates usually are, and which ones a fault delayed.

An update is *disturbed* when a worker, a connection or a client went down or came back between its
dispatch and its release. The usual jitter is measured on undisturbed updates only.
"""

import polars as pl

from parity.run_pair import Run

DOWN = ("respawn", "gone", "disconnected", "reconnected")
"""Faults after which updates come late."""


def jitter_s(run: Run) -> float:
    """Return the range of the lateness of undisturbed updates, in seconds; 0 if not measured.

    Updates whose computation overran its modelled duration are left out.
    """
    overran = run.frame("trainer_round").filter("overran").select("id")
    late = run.derived(undisturbed_lateness).join(overran, on="id", how="anti")["late_s"]
    return float(late.max()) - float(late.min()) if late.len() else 0.0  # type: ignore[arg-type]


def is_on_time(run: Run, update: int) -> bool:
    """Return whether update `update` was no later than the latest undisturbed one."""
    lateness = run.frame("lateness").drop_nulls("late_s")
    late = lateness.filter(pl.col("id") == update)["late_s"].max()
    usual = run.derived(undisturbed_lateness).filter(pl.col("id") != update)["late_s"].max()
    return isinstance(late, float) and isinstance(usual, float) and late <= usual


def undisturbed_lateness(run: Run) -> pl.DataFrame:
    """Return id and late_s (seconds) of the updates that no fault delayed. Cached."""
    dispatched = run.frame("dispatch").select("id", out_ns="_t_ns").unique("id", keep="first")
    late = (
        run.frame("lateness")
        .drop_nulls("late_s")
        .select("id", "late_s", in_ns="_t_ns")
        .join(dispatched, on="id", how="left")
    )
    found = run.derived(disturbances)["_t_ns"].to_list()
    free = pl.all_horizontal(
        pl.lit(True),
        *(
            ~pl.lit(at).is_between("out_ns", "in_ns", closed="none").fill_null(False)
            for at in found
        ),
    )
    return late.filter(free).select("id", "late_s")


def disturbances(run: Run) -> pl.DataFrame:
    """Return the events that can delay updates, in order: _t_ns, text. Cached.

    These are the faults in `DOWN`, and peers that unexpectedly went down or came back.
    """
    faults = run.frame("fault").filter(pl.col("what").is_in(DOWN))
    peers = run.frame("peer").filter(~pl.col("planned"))
    up = pl.when("up").then(pl.lit("up")).otherwise(pl.lit("down"))
    text = [
        faults.select("_t_ns", text=pl.format("{} {}: {}", "what", "node", "detail")),
        peers.select("_t_ns", text=pl.format("`{}` {}: {}", "node", up, "why")),
    ]
    return pl.concat(text).sort("_t_ns", maintain_order=True)


def span_of(run: Run, update: int) -> tuple[int, int] | None:
    """Return the interval (ns on the run's clock) in which a fault could have delayed an update.

    It begins at the dispatch. It ends at the release, or when the update should have arrived after
    it was sent. None if the update was never dispatched.
    """
    dispatched, sent, released = (
        run.frame(kind).filter(pl.col("id") == update)["_t_ns"].sort()
        for kind in ("dispatch", "task_send", "lateness")
    )
    if not dispatched.len():
        return None
    end = released[0] if released.len() else end_ns(run)
    there = (
        sent[0] + round(1e9 * (jitter_s(run) + run.condition.limits.resend_s))
        if sent.len()
        else end
    )
    return dispatched[0], min(end, there)


def end_ns(run: Run) -> int:
    """Return the time of the server's last record, in ns on the run's clock."""
    text = [
        run.frame(kind)["_t_ns"].max()
        for kind in ("agg_round", "accepted", "run_end", "intrusion", "dispatch")
    ]
    return max((at for at in text if isinstance(at, int)), default=0)
