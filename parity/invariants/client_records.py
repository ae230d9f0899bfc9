"""Invariants that compare the records of the clients with those of the server.

The clocks of two processes are never exactly equal: a worker's clock starts at its first
assignment, which is late by one transfer. So times of different processes are compared with a
tolerance. It also covers a process that loses its CPU core for a moment.
"""

from collections.abc import Iterator

import polars as pl

from flame.config.rounds import all_stay, waits_for_all
from flame.policies.plugins import is_external
from parity.derived.assignment_ledger import ledger_of
from parity.derived.availability import has_rule
from parity.derived.durations import LIFE, answered_jobs
from parity.derived.round_rules import straggler_ids
from parity.measures.statistics import ALPHA, quantile_share
from parity.run_pair import Run
from parity.rungs.lags import JITTER_S
from parity.single_run_checks import CheckResult

SHARE = 0.01
"""Share of the updates that may miss their time by more than the jitter."""


def check_alternation(run: Run) -> CheckResult:
    """Check that each client answers one assignment before it receives the next."""
    both = [
        run.frame(kind, "trainer", "_incarnation", "_seq", "id").with_columns(kind=pl.lit(kind))
        for kind in ("task_recv", "task_send")
    ]
    frame = pl.concat(both).sort("trainer", "_incarnation", "_seq")
    voided = {task for some in run.frame("intrusion")["voided"].drop_nulls() for task in some}
    voided |= straggler_ids(run, dropped=True)
    faults, open_id = [], dict[tuple[str, str], int | None]()
    for client, life, _, task, kind in frame.iter_rows():
        expected = open_id.get((client, life))
        if kind == "task_recv" and expected is not None and expected not in voided:
            faults.append(f"`{client}` received id {task} before it had answered {expected}")
        if kind == "task_send" and expected != task:
            faults.append(
                f"`{client}` sent id {task}, it had"
                f" {'nothing' if expected is None else f'id {expected}'} to answer"
            )
        open_id[client, life] = task if kind == "task_recv" else None
    return CheckResult(frame.height, faults)


def check_send_times(run: Run) -> CheckResult:
    """Check that each update is sent as soon as it is finished and due, within the jitter."""
    if not run.dir.world.wait or run.dir.has_order:  # these don't keep to the modelled times
        return CheckResult(0)
    return _sent_in_sim(run) if run.side == "sim" else _sent_for_real(run)


def _sent_in_sim(run: Run) -> CheckResult:
    rows = run.frame("task_send", "id", "_t_ns", "stamp_ns").drop_nulls()
    # After a round that was settled, the clock may be past a due when the assignment is sent. So
    # it may if a client came online while the server waited for an update in order to settle it.
    may_settle = is_external(run.dir.condition.method) and waits_for_all(run.condition)
    come_late = has_rule(run) or not all_stay(run.condition) or run.condition.population.joins
    since = 0 if may_settle and come_late else run.frame("settled", "_t_ns")["_t_ns"].min()
    received = run.frame("task_recv", "id", "_t_ns").select("id", received="_t_ns").unique("id")
    behind = pl.when(pl.col("received") >= pl.lit(since, pl.Int64)).then("received")
    rows = rows.join(received, on="id", how="left", maintain_order="left")
    rows = rows.select("id", "_t_ns", stamp_ns=pl.max_horizontal("stamp_ns", behind))
    late = (pl.col("_t_ns") - pl.col("stamp_ns")) / 1e9
    may_be_late = run.dir.world.latency is not None  # it was asked to be as late as a real run
    wrong = rows.filter(late < 0 if may_be_late else (late < 0) | (late > JITTER_S))
    return CheckResult(
        rows.height,
        [
            f"id {key} was sent at {at / 1e9:.9f}, due at {due / 1e9:.9f}"
            for key, at, due in wrong.iter_rows()
        ],
    )


def _sent_for_real(run: Run) -> CheckResult:
    if (run.frame("fault", "what")["what"] == "planned").any():
        return CheckResult(0, note="planned faults hide when its assignments were due")
    sends = slacks(run)
    early = [*_beyond(sends.filter(pl.col("slack_s") < 0), "before it was due")]
    return CheckResult(sends.height, early, late=[*_beyond(sends, "after it could be")])


def _beyond(sends: pl.DataFrame, how: str) -> Iterator[str]:
    """Yield updates that miss their time by more than the jitter, if there are too many of them."""
    sign = -1 if how.startswith("before") else 1
    off = sends.select("id", "trainer", off=sign * pl.col("slack_s")).filter(
        pl.col("off") > JITTER_S
    )
    if off.height and quantile_share(sign * sends["slack_s"], JITTER_S, SHARE)[1] <= ALPHA:
        yield from (
            f"`{client}` sent id {key} {by:.3f} s {how}" for key, client, by in off.iter_rows()
        )


def slacks(run: Run) -> pl.DataFrame:
    """Return id, client and slack_s: how long after max(finished, due) each update was sent.

    slack_s is in seconds on the worker's clock. Updates without complete measurements are left out,
    and so are assignments that were sent twice, whose due doesn't count from the dispatch.
    """
    began = run.frame("selection", "_seq", "_t_ns").sort("_seq")
    dispatched = (
        run.frame("dispatch", "_seq", "id", "stamp_ns")
        .sort("_seq")
        .unique("id", maintain_order=True)
    )
    stepped = dispatched.join_asof(began, on="_seq").select(
        "id", origin="stamp_ns" if run.condition.pacing == "relative" else "_t_ns"
    )
    took = pl.sum_horizontal(pl.col(IN_COMPUTE).fill_null(0.0))
    resent = run.frame("comm", "id", "payload").filter(payload="resend")
    jobs = answered_jobs(run).join(stepped, on="id").join(resent, on="id", how="anti")
    may_leave = pl.max_horizontal(
        pl.col("recv") + pl.col("due_ns") - pl.col("origin"),
        pl.col("recv") + took * 1e9,
    )
    return (
        jobs.select("id", "trainer", slack_s=(pl.col("sent") - may_leave) / 1e9)
        .drop_nulls()
        .sort("id")
    )


IN_COMPUTE = ("queue", "to_device", "compute", "to_host")
"""Phases of a job between its receipt and its result."""


def check_answers(run: Run) -> CheckResult:
    """Check that every released update was sent by its client."""
    released = run.frame("accepted", "id", "trainer").unique(maintain_order=True)
    unsent = released.join(
        run.frame("task_send", "id", "trainer"),
        on=["id", "trainer"],
        how="anti",
        maintain_order="left",
    )
    return CheckResult(
        released.height,
        [
            f"id {key} of `{client}` was released and never sent"
            for key, client in unsent.iter_rows()
        ],
    )


def check_lost_updates(run: Run) -> CheckResult:
    """Check that no sent update got lost.

    An update is lost if a later one of the same client was committed, or one that any client sent
    more than `limits.grace_s` later.
    """
    sent = run.frame("task_send", "id", "_t_ns", "stamp_ns").unique("id", keep="last")
    # In stamp order, an update waits for those that are due before it, however late they are.
    time = "stamp_ns" if run.condition.tier == "exact" else "_t_ns"
    sent = sent.select("id", _t_ns=time)
    rows = run.derived(ledger_of).rows.join(sent, on="id", maintain_order="left")
    committed = rows.filter("closed")
    last = committed["_t_ns"].max() or 0
    last_of = committed.group_by("trainer").agg(last_seq=pl.col("seq").max())
    missing = rows.filter((pl.col("ends") == 0) & (pl.col("accepts") == 0)).join(
        last_of, on="trainer", how="left", maintain_order="left"
    )
    overtaken = (pl.col("last_seq") > pl.col("seq")) | (
        pl.lit(last) - pl.col("_t_ns") > run.condition.limits.grace_s * 1e9
    )
    if not run.dir.world.wait:  # an update may then be sent long before its turn
        overtaken = pl.col("last_seq") > pl.col("seq")
    faults = [
        f"id {key} of `{client}` was sent at {at / 1e9:.3f} and never released"
        for key, client, at in (
            missing.filter(overtaken).select("id", "trainer", "_t_ns").iter_rows()
        )
    ]
    return CheckResult(sent.height, faults)


def check_duplicates(run: Run) -> CheckResult:
    """Check that no work is done twice.

    Each (client, version, bin, draw) is dispatched and committed at most once. It is answered at
    most once by each incarnation of its client.
    """
    key = ("trainer", "model_version", "bin", "round", "draw")
    rows = run.frame("dispatch", "id", *key).drop_nulls()
    twice = (
        rows.group_by(key, maintain_order=True)
        .agg(pl.col("id"))
        .filter(pl.col("id").list.len() > 1)
    )
    faults = [
        f"`{row['trainer']}` got the same draw in ids {row['id']}"
        for row in twice.iter_rows(named=True)
    ]
    for kind in ("trainer_round", "task_send"):
        faults += [
            f"`{client}` has {n} {kind} records of id {task}"
            for task, client, _, n in _repeats(run.frame(kind, *LIFE), LIFE)
        ]
    members = run.members.select("id")
    faults += [f"id {task} was counted {n} times" for task, n in _repeats(members, ["id"])]
    return CheckResult(rows.height, faults)


def _repeats(frame: pl.DataFrame, key: list[str]) -> list[tuple[object, ...]]:
    return (
        frame.drop_nulls(key)
        .group_by(key, maintain_order=True)
        .len()
        .filter(pl.col("len") > 1)
        .rows()
    )


# ---- A real run sends a message again only if something was lost or restarted.
#
# Comparisons and tables leave repetitions out, since a simulation has none. So without this law a
# server could send all weights with every job, and nothing would show it.


OF_ONE_CLIENT = ("planned", "lost")
"""Faults that explain the repetitions of the client that they name."""
OF_ALL = ("disconnected", "reconnected", "gone", "respawn", "refused")
"""Faults of a process or a connection, which may explain any."""


def check_repeats(run: Run) -> CheckResult:
    """Check that each client with a repeated message had a reason for that."""
    messages = run.frame("comm", "direction", "payload", "peer", "message_bytes", "_incarnation")
    faults = run.frame("fault", "what", "node")
    # A resumed server goes on in its own files, so only the workers' records show a new start.
    lives = messages.filter(direction="up")["_incarnation"].n_unique()
    if not lives:
        return CheckResult(0)
    was_resumed = lives > 1 or run.frame("run_meta", "_node")["_node"].is_duplicated().any()
    was_disturbed = run.lost_clients or faults["what"].is_in(OF_ALL).any()
    if was_resumed or was_disturbed or run.dir.parent is not None:
        return CheckResult(0, note="a process or a connection was disturbed, or started again")
    disturbed = [
        *faults.filter(pl.col("what").is_in(OF_ONE_CLIENT))["node"],
        *run.frame("peer", "node", "why").filter(why="announced again")["node"],
    ]
    checked = messages.filter(~pl.col("peer").is_in(disturbed))
    found = []
    for direction, what in (("down", "weights or jobs"), ("up", "uploads")):
        again = checked.filter(direction=direction, payload="resend")
        if again.height:
            size, first = again["message_bytes"].sum(), again["peer"][0]
            found.append(f"{what} were sent again ({again.height}, of {size} B; first `{first}`)")
    # The sender doesn't count a copy that its transport makes.
    twice = faults.filter(~pl.col("node").is_in(disturbed), what="duplicate")
    if twice.height and not found:
        found.append(f"uploads were sent again (first `{twice['node'][0]}`)")
    return CheckResult(
        checked.height, [f"{each}, though nothing was lost or restarted" for each in found]
    )
