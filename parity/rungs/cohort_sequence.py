"""The sequence of cohorts and models."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import polars as pl

from flame.system.quoting import shell_word
from flame.tensors.result_digests import mark_of
from parity.measures.exact_comparison import (
    all_equal,
    describe_difference,
    mismatch,
    not_equal,
    same,
)
from parity.plot_data import SequenceExhibit
from parity.run_pair import BY_RULES, Pair, Run, Window
from parity.rung import DIAG, EXACT, Finding, rung

Plain = dict[str, Any]

CADENCE = (
    "round",
    "bin",
    "iteration",
    "model_version",
    "goal",
    "concurrency",
    "committed",
    "reason",
)
ASSIGN = ("id", "staleness", "rate")
STAMPS = ("dispatched_ns", "stamp_ns")


def _if_recorded(digest: str | None) -> dict[str, str]:
    """Earlier releases and lower levels of telemetry have no such digest, or another kind."""
    return {} if digest is None else {f"digest{mark_of(digest)}": digest}


ASPECTS: dict[str, Callable[[Plain], object]] = {
    "clients": lambda row: sorted(member["trainer"] for member in row["cohort"]),
    "order": lambda row: [member["trainer"] for member in row["cohort"]],
    "assigns": lambda row: {
        member["trainer"]: {name: member[name] for name in ASSIGN} for member in row["cohort"]
    },
    "stamps": lambda row: (
        {member["trainer"]: [member[name] for name in STAMPS] for member in row["cohort"]}
        | {"the close": row["stamp_ns"]}
    ),
    "progress": lambda row: {name: row[name] for name in CADENCE},
    "uploads": lambda row: _if_recorded(row["sent"]),
    "variance": lambda row: row["variance"],
    "model": lambda row: row["model"],
    "server's memory": lambda row: _if_recorded(row["memory"]),
    "ledger": lambda row: row["state"],
}
"""What must be equal in a cycle, in the order in which a cycle goes wrong.

A mapping is compared where both have the key.
"""

DECISIONS = ("clients", "order", "assigns", "stamps", "progress")
"""Aspects that the server decides; the others are computed."""

LOOKED_AT = (
    "cycle",
    "cohort",
    "stamp_ns",
    "variance",
    "model",
    "sent",
    "memory",
    "state",
    *CADENCE,
)
"""Columns from which the aspects are computed."""

IN_TIME = ("stamps", "ledger")
"""Aspects that depend on measured times in the fidelity tier."""


@rung(
    "L1",
    "cohort_sequence",
    stage=6,
    tier=EXACT,
    needs="agg_round.cohort agg_round.model agg_round.reason agg_round.stamp_ns",
    upstream="S2 U5 R1 P0 I0 K6 U4",
    over="cycles",
    fidelity=DIAG,
)
def cohort_sequence(pair: Pair, window: Window) -> Finding:
    """Each cycle has the same clients, in the same order, and makes the same model.

    This is the claim of the exact tier. Job ids, staleness, rates, stamps, K, C, the reason of
    the close, the variance and the digests of uploads, model, server's memory and ledger must be
    equal too. Both runs must close the same number of cycles, unless something outside ended one.

    In the fidelity tier nothing is enforced, and the rung shows where the runs first differ.
    """
    parted = dict(parted_cycles(pair, timed=pair.exact, cycles=window.cycles))
    finding = _differing_cycles(pair, window, parted) if parted else _complete(pair, window)
    exhibit = SequenceExhibit("cycles", [cycle in parted for cycle in range(window.cycles)])
    return replace(finding, exhibit=exhibit, facts=_equal_cycles(pair, window, parted))


def parted_cycles(
    pair: Pair, *, timed: bool, cycles: int | None = None
) -> Iterator[tuple[int, list[str]]]:
    """Yield each cycle that differs, with the aspects in which it does.

    timed: whether the stamps must agree.
    cycles: how many to compare; None for all that either run has closed.
    """
    aspects = [name for name in ASPECTS if timed or name not in IN_TIME]
    aspects = [name for name in aspects if name != "ledger" or not pair.spans_first_release]
    real, sim = map(_closes, pair.runs)
    cycles = max(real.height, sim.height) if cycles is None else cycles
    for cycle, one, two in suspects(real, sim, cycles):
        if found := parted_aspects(one, two, aspects):
            yield cycle, found


def suspects(
    real: pl.DataFrame, sim: pl.DataFrame, cycles: int
) -> Iterator[tuple[int, Plain | None, Plain | None]]:
    """Yield each cycle whose rows differ in some column, with both rows, in order.

    They may still agree in every aspect.
    """
    both = pl.DataFrame({"cycle": range(cycles)}, schema={"cycle": pl.Int64})
    for name, side in (("real", real), ("sim", sim)):
        rows = side.select("cycle", pl.struct(LOOKED_AT).alias(name))
        both = both.join(rows, on="cycle", how="left", maintain_order="left")
    one, two = pl.col("real").struct, pl.col("sim").struct
    unlike = [one[name].ne_missing(two[name]) for name in LOOKED_AT]
    return both.filter(pl.any_horizontal(one["cohort"].is_null(), *unlike)).iter_rows()


def _closes(run: Run) -> pl.DataFrame:
    return run.rounds.unique("cycle", keep="last", maintain_order=True)


def close_of(run: Run, cycle: int) -> Plain | None:
    """Return the record of a cycle's close; None if the run has none."""
    return next(_closes(run).filter(cycle=cycle).iter_rows(named=True), None)


def _differing_cycles(pair: Pair, window: Window, parted: dict[int, list[str]]) -> Finding:
    first = min(parted)
    one, two = (close_of(run, first) for run in pair.runs)
    reason = (
        f"{mismatch(len(parted), window.cycles, 'cycles')}, first at"
        f" {_place(pair, first, one or two or {})}"
    )
    detail = [*_describe(one, two, parted[first]), _tally(parted, window.cycles), _hint(pair)]
    return not_equal(reason, len(parted) / window.cycles, window.cycles, detail)


def _equal_cycles(pair: Pair, window: Window, parted: dict[int, list[str]]) -> dict[str, int]:
    """Return how many cycles have the same decisions, and how many the same model.

    Cycles without a recorded digest don't count for the model.
    """
    closes = (window.in_cycles(_closes(run)) for run in pair.runs)
    one, two = (side.select("cycle", "model").drop_nulls() for side in closes)
    other = sum(bool({"presence", *DECISIONS} & {*found}) for found in parted.values())
    return {
        "cycles": window.cycles,
        "decisions": window.cycles - other,
        "digests": min(one.height, two.height),
        "models": one.join(two, on=["cycle", "model"]).height,
        "first": min(parted, default=window.cycles),
        "arrays": sum(bool({"uploads", "server's memory"} & {*found}) for found in parted.values()),
    }


def _complete(pair: Pair, window: Window) -> Finding:
    """Compare how many cycles the runs closed, and why they ended, after all cycles were equal.

    Differences are allowed if an intrusion or `--max-bin` limited the window.
    """
    real, sim = (run.rounds.height for run in pair.runs)
    by_rules = all(run.verdict is not None and run.verdict.verdict in BY_RULES for run in pair.runs)
    if by_rules and not window.limited:
        ends = [f"{run.side}: {_end(run)}" for run in pair.runs]
        if real != sim:
            reason = (
                f"real closed {real} {pair.word}s, sim {sim}; the first {window.cycles} are equal"
            )
            return not_equal(reason, 1.0, max(real, sim), [*ends, _hint(pair)])
        if pair.exact and pair.real.ending != pair.sim.ending:
            reason = f"the {pair.word}s are equal, and the runs ended for different reasons"
            return not_equal(reason, 1.0, window.cycles, ends)
    return all_equal(f"{window.cycles} {pair.word}s and their models are equal", window.cycles)


def parted_aspects(real: Plain | None, sim: Plain | None, aspects: list[str]) -> list[str]:
    """Return the aspects in which a cycle differs.

    Different sets of clients are always in a different order too, so only the sets are named.
    """
    if real is None or sim is None:
        return ["presence"]
    found = [name for name in aspects if _differs(ASPECTS[name](real), ASPECTS[name](sim))]
    return [name for name in found if name != "order" or "clients" not in found]


def _differs(one: object, two: object) -> bool:
    if isinstance(one, dict) and isinstance(two, dict):
        return any(one[key] != two[key] for key in one.keys() & two.keys())
    return not same(one, two)


def _place(pair: Pair, cycle: int, row: Plain) -> str:
    if pair.word == "round":
        return pair.name_of(cycle)
    return (
        f"cycle {cycle} (lap {row.get('round')}, bin {row.get('bin')}, iteration"
        f" {row.get('iteration')})"
    )


def _describe(real: Plain | None, sim: Plain | None, aspects: list[str]) -> list[str]:
    """Return both cohorts, and the other differences of that cycle."""
    if real is None or sim is None:
        return [f"{'real' if real is None else 'sim'} has no record of it"]
    sides = {name: describe_difference(of(real), of(sim)) for name, of in ASPECTS.items()}
    others = [f"{name}: {sides[name]}" for name in aspects if name not in ("clients", "order")]
    return [f"{sides['order']}   differs in: {', '.join(aspects)}", *others]


def _tally(parted: dict[int, list[str]], cycles: int) -> str:
    names = ["presence", *ASPECTS]
    counts = {name: sum(name in found for found in parted.values()) for name in names}
    return "over the window: " + ", ".join(
        f"{name} {count} of {cycles}" for name, count in counts.items() if count
    )


def _end(run: Run) -> str:
    verdict = run.verdict
    return f"{verdict.verdict} ({verdict.reason})" if verdict else "no verdict"


def _hint(pair: Pair) -> str:
    return f"hint: flame replay {shell_word(pair.real.dir.path)} --node aggregator"
