"""Invariants that recompute the recorded totals, means and rates from the single records."""

from collections.abc import Iterator

import polars as pl

from parity.adherence.tolerances import is_close
from parity.run_pair import Run
from parity.single_run_checks import CheckResult


def check_counts(run: Run) -> CheckResult:
    """Check the running totals of each cycle against the accepted and refused updates."""
    frame = run.frame("accepted")
    seqs = {
        taken: frame.filter(pl.col("accepted") == taken)["_seq"].sort() for taken in (True, False)
    }
    faults, rounds = [], run.rounds.select("cycle", "_seq", "accepts", "rejects")
    for cycle, seq, accepts, rejects in rounds.iter_rows():
        seen = tuple(int(seqs[taken].search_sorted(seq)) for taken in (True, False))
        if seen != (accepts, rejects):
            faults.append(
                f"cycle {cycle} counts {accepts} accepts and {rejects} rejects, {seen[0]} and"
                f" {seen[1]} were written"
            )
    return CheckResult(frame.height, faults)


def check_totals(run: Run) -> CheckResult:
    """Check means of cohorts, totals of the run, passes of clients and the rate, to 1e-9."""
    faults = [*_cohorts(run), *_check_ends(run), *_passes(run), *_rate(run)]
    return CheckResult(run.rounds.height, faults)


def _cohorts(run: Run) -> Iterator[str]:
    """Yield cycles whose mean staleness or number of gated updates is wrong."""
    flat = (
        run.frame("accepted")
        .filter(pl.col("accepted"))
        .unique("id")
        .select("id", "gated", one="staleness")
    )
    members = (
        run.rounds.select("cycle", "cohort", of="gated")
        .explode("cohort")
        .unnest("cohort")
        .drop_nulls("id")
    )
    both = members.join(flat, on="id", suffix="_flat", maintain_order="left")
    means = both.group_by("cycle", maintain_order=True).agg(
        pl.col("staleness", "one").mean(),
        pl.col("gated").sum(),
        pl.col("of").first(),
    )
    for cycle, age, flat_age, gated, total_gated in means.iter_rows():
        for name, up, down in (
            ("staleness", age, flat_age),
            ("gated", total_gated, gated),
        ):
            if not is_close(up, down):
                yield f"cycle {cycle} has {name} {up}, its accepts {down}"


def _check_ends(run: Run) -> Iterator[str]:
    """Yield wrong totals of the run_end record and of the verdict."""
    taken = run.frame("accepted")["accepted"]
    written = (
        {"accepts": int(taken.sum()), "rejects": int((~taken).sum())} if run.level == "full" else {}
    )
    for row in run.frame("run_end").iter_rows(named=True):
        yield from (
            f"run_end counts {row[name]} {name}, {n} were written"
            for name, n in written.items()
            if row[name] != n
        )
    verdict, commits = run.verdict, int(run.rounds["committed"].sum())
    if verdict is None:
        return
    if written and verdict.accepts is not None and verdict.accepts != written["accepts"]:
        yield f"the verdict counts {verdict.accepts} accepts, {written['accepts']} were written"
    if verdict.commits != commits:
        yield f"the verdict counts {verdict.commits} rounds, {commits} were written"


def _passes(run: Run) -> Iterator[str]:
    """Yield clients with a wrong number of forward passes. A restarted worker counts from 0."""
    life = ("trainer", "_incarnation")
    rounds = (
        run.frame("trainer_round")
        .sort("_seq")
        .select("id", *life, "passes_total", flat=pl.col("passes").cum_sum().over(life))
    )
    wrong = rounds.filter(pl.col("passes_total") != pl.col("flat"))
    yield from (
        f"`{name}` counts {total} passes with id {key}, its jobs took {flat}"
        for key, name, _, total, flat in wrong.iter_rows()
    )


def _rate(run: Run) -> Iterator[str]:
    verdict = run.verdict
    if verdict is not None and verdict.sim_rate is not None and verdict.wall_s > 0:
        rate = verdict.virtual_s / verdict.wall_s
        if not is_close(verdict.sim_rate, rate):
            yield f"the verdict's sim_rate is {verdict.sim_rate}, its times give {rate}"
