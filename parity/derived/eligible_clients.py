"""Which clients were eligible at each selection.

Their names would take too much space in the telemetry, which has only their number and a
fingerprint. So the names are reconstructed from the assignments, the traces and a rule's
answers. The rung `known_availability` compares the result with the fingerprint.

A client is eligible when it has joined, hasn't left, has no open assignment, isn't held back, and
is believed available at the stamp of the selection.
"""

from dataclasses import dataclass
from hashlib import blake2b
from typing import Any

import numpy as np
import polars as pl
from numpy.typing import NDArray

from flame.config.rounds import frees_client_at_arrival
from flame.fleet.availability import traces
from parity.derived.assignment_ledger import ledger_of
from parity.derived.availability import available_at, by_rule
from parity.derived.round_rules import holds
from parity.run_pair import Run, Window

MOST = 5_000_000
"""Largest number of clients times selections. It limits the memory of `Pools.free`."""


@dataclass(frozen=True, slots=True)
class Pools:
    """The eligible clients at each selection of a run.

    table: one row for each selection, in order:
        cycle, stamp_ns.
        candidates, eligible, written: as recorded; `written` is the fingerprint of the pool.
        size, fingerprint: of the reconstructed pool.
    nodes: the clients, in the order of the columns of `free`.
    free: whether each client was eligible, shape (selections, nodes).
    """

    table: pl.DataFrame
    nodes: list[str]
    free: NDArray[np.bool_]


def pools(run: Run, window: Window) -> Pools:
    """Return the pools of the cycles in `window`; no rows if there are more than `MOST` cells."""
    known = run.derived(all_pools)
    common = known.table["cycle"] < window.cycles
    return Pools(known.table.filter(common), known.nodes, known.free[common.to_numpy()])


def durations(run: Run) -> dict[str, float]:
    """Return the modelled duration of an assignment for each client, in seconds. Cached."""
    return {node: delay / 1e9 for node, delay in run.dir.delays.items()}


def selections(run: Run, window: Window, *names: str) -> pl.DataFrame:
    """Return `cycle` and the columns `names` of the selections in `window`, in order."""
    return (
        window.in_cycles(run.frame("selection", "_seq", "cycle", *names)).sort("_seq").drop("_seq")
    )


def _mark(node: str) -> int:
    return int.from_bytes(blake2b(node.encode(), digest_size=8).digest(), "big")


def all_pools(run: Run) -> Pools:
    """Return the pools of the whole run. Cached."""
    columns = ("cycle", "_seq", "stamp_ns", "_stamp_ns", "candidates", "eligible", "eligible_fp")
    frame = run.frame("selection", *columns).drop_nulls("cycle").sort("_seq")
    if frame.height * run.condition.clients > MOST:
        frame = frame.clear()
    stamped = _with_stamps(run, frame)
    moves = _moves(run).partition_by("node", as_dict=True, maintain_order=True)
    nodes = list(dict.fromkeys([*run.condition.nodes, *(str(node) for (node,) in moves)]))
    table = stamped.select(
        "cycle", "candidates", "eligible", stamp_ns=pl.col("at").cum_max(), written="eligible_fp"
    )
    free = np.empty((table.height, len(nodes)), np.bool_)
    noticed = np.maximum(0, table["stamp_ns"].to_numpy() - run.condition.notice_ns)
    believed = (
        {}
        if run.condition.awareness == "none" or run.condition.availability.trace == "syn_0"
        else traces(run.condition, until=int(noticed.max(initial=0)))
    )
    selected_at = stamped["_seq"].to_numpy()
    for place, node in enumerate(nodes if table.height else ()):
        at_first = node in run.condition.nodes and node not in run.condition.population.joins
        free[:, place] = _free(moves.get((node,)), selected_at, at_first)
        if node in believed:
            free[:, place] &= available_at(believed[node], noticed)
    marks = np.array([_mark(node) for node in nodes], np.uint64)
    prints = np.bitwise_xor.reduce(np.where(free, marks, np.uint64(0)), axis=1)
    added: dict[str, Any] = {
        "size": free.sum(axis=1),
        "fingerprint": pl.Series([f"{each:016x}" for each in prints.tolist()], dtype=pl.String),
    }
    return Pools(table.with_columns(**added), nodes, free)


def _free(
    moves: pl.DataFrame | None, selections: NDArray[np.int64], at_first: bool
) -> NDArray[np.bool_]:
    """Return whether a client is free at each selection: its last change before it decides."""
    if moves is None:
        return np.full(selections.size, at_first)
    last = np.searchsorted(moves["seq"].to_numpy(), selections, side="left")
    return np.append([at_first], moves["free"].to_numpy())[last].astype(np.bool_)


def _with_stamps(run: Run, frame: pl.DataFrame) -> pl.DataFrame:
    """Add the stamp of each selection as `at`.

    That is the stamp of its first dispatch, or the one that it recorded if it dispatched nothing.
    Runs of 0.3 and earlier have only the stamp with which the selection's step ended.
    """
    first = (
        run.frame("dispatch", "_seq", "stamp_ns")
        .sort("_seq")
        .select("_seq", at="stamp_ns", assign="_seq")
    )
    joined = frame.join_asof(first, on="_seq", strategy="forward", allow_exact_matches=False)
    own = pl.col("assign") < pl.col("_seq").shift(-1, fill_value=1 << 62)
    stamp = pl.coalesce(pl.when(own).then("at"), "stamp_ns", "_stamp_ns").fill_null(0)
    return joined.with_columns(at=stamp)


def _moves(run: Run) -> pl.DataFrame:
    """Return each change of a client, in order: seq, node, and whether it is free from then on."""
    rows = run.derived(ledger_of).rows
    freed = "free_seq" if frees_client_at_arrival(run.condition) else "end_seq"
    changes = [
        _comings(run).rename({"free": "present"}),
        rows.select("seq", node="trainer", idle=False),
        holds(run),
        run.derived(by_rule),
        rows.drop_nulls(freed).select(seq=freed, node="trainer", idle=True),
    ]
    flags = pl.col("present", "idle", "allowed", "online")
    states = flags.forward_fill().over("node").fill_null(True)
    later = pl.DataFrame({"node": [*run.condition.population.joins]}, {"node": pl.String})
    changes.append(later.with_columns(seq=pl.lit(-1, pl.Int64), present=False))
    ordered = pl.concat(changes, how="diagonal").sort("seq", maintain_order=True)
    return ordered.select("seq", "node", free=pl.all_horizontal(states))


def _comings(run: Run) -> pl.DataFrame:
    """Return changes that no assignment causes: seq, node, free.

    These are joins and departures, and clients that were chosen but got no assignment.
    """
    planned = run.frame("peer").filter("planned").select(seq="_seq", node="node", free="up")
    unplanned = run.frame("intrusion", "_seq", "change").drop_nulls().unnest("change")
    chosen = run.frame("selection", "_seq", "chosen").sort("_seq").with_columns(number="_seq")
    assigns = run.frame("dispatch", "_seq", "trainer").sort("_seq")
    answered = assigns.join_asof(chosen.select("_seq", "number"), on="_seq").select(
        "number", node="trainer"
    )
    asked = (
        chosen.filter(pl.col("chosen").list.len() > 0)
        .select("number", node="chosen")
        .explode("node")
    )
    silent = asked.join(answered, on=["number", "node"], how="anti", maintain_order="left")
    return pl.concat(
        [
            planned,
            unplanned.select(seq="_seq", node="node", free="up"),
            silent.select(seq="number", node="node", free=pl.lit(False)),
        ]
    )
