"""How clients and server spent their time, in stamps, from 0 to the end of the run.

- computing: that phase of its jobs (`analysis.costs.job_timelines`); a client's busy share. With
  `offline_work: continue` this counts even if the trace says away, as a phone finishes its work
  and sends the update later.
- waiting: engaged (see below) and available, but not computing: its messages
  travel, or its update waits for the close of a cycle.
- idle: available, and not engaged.
- away: not available and not computing.

The four shares of a client add up to 1.
"""

from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from operator import attrgetter

import orjson
import polars as pl

from flame.analysis.availability import Stretch, available, clip, common, length
from flame.analysis.costs.job_timelines import TimedJob, jobs_of
from flame.analysis.costs.measured_phases import phase
from flame.analysis.statistics import Distribution
from flame.config.condition import Condition
from flame.config.policy_changes import stored_by_cycle
from flame.core.progress import Progress
from flame.core.time import SECOND, seconds
from flame.store.rundir import RunDir

SHARES = ("computing", "waiting", "idle", "away")
SCHEMA = {"trainer": pl.String(), "assigns": pl.Int64()} | {name: pl.Float64() for name in SHARES}
FEW = 24
"""Up to so many clients are kept one by one, and fit into a figure."""


@dataclass(frozen=True, slots=True)
class Activity:
    """What tables and figures show of the time of clients and server.

    shares: the mean of each of `SHARES` over the clients.
    by_trainer: the shares of each client, if there are `FEW`.
    busy: of the clients' shares of computing.
    engagement_s: of the lengths of engagements.
    server_busy: the share of its modelled work (`server.charge`, `eval.seconds`); None without any.
    server_busy_measured: the share of its wall time that the server of a real run has worked.
    joules: of what each client has spent; None if the run has no joules.
    assignments: of how many each client got; None in curves that releases up to 0.7 have saved.
    """

    shares: dict[str, float]
    by_trainer: dict[str, dict[str, float]]
    busy: Distribution
    engagement_s: Distribution
    server_busy: float | None
    server_busy_measured: float | None
    joules: Distribution | None = None
    assignments: Distribution | None = None


def activity(run: RunDir, end: int) -> Activity:
    """Sum up the time until the stamp `end`. Needs telemetry `full`."""
    table, engaged = time_shares(run, end)
    few = table.select("trainer", *SHARES).to_dicts() if table.height <= FEW else []
    lengths = (engaged["end_ns"] - engaged["begin_ns"]) / SECOND
    return Activity(
        overall(table),
        {row.pop("trainer"): row for row in few},
        Distribution.of(table["computing"].to_numpy()),
        Distribution.of(lengths.to_numpy(), engaged["unfinished"].to_numpy()),
        _modelled_server_share(run, end),
        _measured_server_share(run),
        _spread_of_joules(run),
        Distribution.of(table["assigns"].to_numpy()),
    )


def time_shares(run: RunDir, end: int) -> tuple[pl.DataFrame, pl.DataFrame]:
    """Return a row per client with its assignments and its shares, and the `engagements`."""
    jobs = jobs_of(run).all
    engaged = engagements(run.acting, jobs, end)
    work, tied = defaultdict[str, list[Stretch]](list), defaultdict[str, list[Stretch]](list)
    assigned = Counter[str]()
    for client, begin, stop in engaged.select("trainer", "begin_ns", "end_ns").iter_rows():
        tied[client].append((begin, stop))
    for job in jobs:
        computing = (span for span in job.spans if span.phase == "computing")
        work[job.client] += [(span.begin_ns, span.end_ns) for span in computing]
        if job.ending == "asked":
            tied[job.client] += [(span.begin_ns, span.end_ns) for span in job.spans]
        elif job.sent < end:
            assigned[job.client] += 1
    rows = []
    for node, there in available(run, end).items() if end else ():
        shares = _shares([*clip(work[node], 0, end)], tied[node], there, end)
        rows.append((node, assigned[node], *shares))
    return pl.DataFrame(rows, schema=SCHEMA, orient="row"), engaged


def _shares(
    computing: list[Stretch], engaged: list[Stretch], there: list[Stretch], end: int
) -> list[float]:
    busy, present = length(computing), length(there)
    busy_there, in_use = common(computing, there), common([*computing, *engaged], there)
    spent = busy, in_use - busy_there, present - in_use, end - present - (busy - busy_there)
    return [each / end for each in spent]


def overall(table: pl.DataFrame) -> dict[str, float]:
    """Return the mean of each share over the clients; empty if there are none."""
    return {name: float(table[name].mean()) for name in SHARES} if table.height else {}  # type: ignore[arg-type]


def _spread_of_joules(run: RunDir) -> Distribution | None:
    """A client that was never selected counts too, with no joules."""
    spent = Counter[str]()
    for kind, field in (("agg_round", "client_joules"), ("run_end", "open_joules")):
        for by_client in run.telemetry.frame(kind, field)[field].drop_nulls():
            spent.update(orjson.loads(by_client))
    return Distribution.of([spent[node] for node in run.condition.nodes]) if spent else None


def _modelled_server_share(run: RunDir, end: int) -> float | None:
    frame, evaluation = run.telemetry.frame, seconds(run.condition.eval.seconds)
    charged = frame("agg_round", "stamp_ns", "server_ns").filter(pl.col("server_ns") > 0)
    if not end or not (evaluation or charged.height):
        return None
    work, free_at = list[Stretch](), 0
    for closed, charge in charged.sort("stamp_ns").iter_rows():
        begin = max(closed, free_at)
        free_at = begin + charge
        work.append((begin, free_at))
    evaluated = frame("agg_eval").filter(pl.col("version") > 0)["stamp_ns"]
    work += [(stamp - evaluation, stamp) for stamp in evaluated]
    return length(clip(work, 0, end)) / end


def _measured_server_share(run: RunDir) -> float | None:
    closes = run.telemetry.frame("agg_round", "phases")
    work, wait = (float(closes.select(phase(name).sum()).item()) for name in ("work", "wait"))
    return work / (work + wait) if work + wait else None


# ---- Engagements: how long a selected client is tied up, in stamps.
#
# An engagement begins when the client is selected. It ends when the client is free again
# (`flame.analysis.costs.job_timelines`). A selector that keeps its cohort (`select.every`) gives a
# client one assignment after another, and these are one engagement. The time for which a client is
# online is a session (`flame.analysis.sessions`).


def engagements(condition: Condition, jobs: Iterable[TimedJob], end: int) -> pl.DataFrame:
    """Return a row per engagement: client, begin_ns, end_ns, and whether it was `unfinished` at
    the stamp `end`.
    """
    starts, phases = zip(*sorted(stored_by_cycle(condition).items()), strict=True)
    kept_for = [then.select.every if then.select.type == "random" else None for then in phases]
    rows = list[tuple[str, int, int | None]]()
    latest = dict[str, tuple[int | None, int, int]]()  # each client's turn, last cycle and row
    for job in sorted((job for job in jobs if job.ending != "asked"), key=attrgetter("id")):
        turn = _turn(kept_for[bisect(starts, job.at.cycle) - 1], job.at)
        last_turn, last_cycle, row = latest.get(job.client, (None, 0, 0))
        if turn is not None and turn == last_turn and job.at.cycle <= last_cycle + 1:
            rows[row] = job.client, rows[row][1], job.freed
        else:
            row = len(rows)
            rows.append((job.client, job.sent, job.freed))  # no end if its client still waits
        latest[job.client] = turn, job.last_cycle, row
    schema = {"trainer": pl.String(), "begin_ns": pl.Int64(), "end_ns": pl.Int64()}
    joined = pl.DataFrame(rows, schema, orient="row").sort("trainer", maintain_order=True)
    return joined.filter(pl.col("begin_ns") < end).select(
        "trainer",
        "begin_ns",
        end_ns=pl.col("end_ns").fill_null(end).clip(upper_bound=end),
        unfinished=pl.col("end_ns").is_null() | (pl.col("end_ns") > end),
    )


def _turn(every: str | int | None, at: Progress) -> int | None:
    """Return what is equal for the assignments that follow from one choice of a cohort."""
    commits = 1 if every == "commit" else every
    if isinstance(commits, int):
        return at.model_version // commits
    return at.round if every == "round" else None
