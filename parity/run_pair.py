"""The two runs of a pair, and the window in which they are compared.

Two runs may end at different points, so only their common beginning is compared:

- the cycles that both closed;
- for statistics per bin, the bins that both completed. An unfinished bin would look like a short
  one.

The window also ends at the first intrusion (something from outside that changed a run, such as
Ctrl-C or a lost worker) unless the simulation repeats it, and at `--max-bin`. The report says what
was left out, and why.
"""

from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from typing import Any, Literal

import polars as pl

from flame.config import Condition
from flame.config.free_runs import is_free
from flame.config.wording.terms import cycle_name, cycle_word
from flame.errors import public_reason
from flame.migrations.end_reasons import comparable_reason
from flame.store.replay_outcomes import Replayer
from flame.store.rundir import GOOD, RunDir, RunDirError, Verdict
from flame.telemetry.columns import KINDS, columns, level
from flame.telemetry.records import LEVELS

Side = Literal["real", "sim"]
SIDES: tuple[Side, Side] = ("real", "sim")
CLOCK = "agg_round.clock"
"""A need: the run's own clock at the end of each cycle."""

SOMETIMES = ("withheld", "abandoned", "straggler", "settled")
"""Kinds of records that exist only when clients are away, late or early."""

AT_A_BOUND = ("COMPLETED", "DID_NOT_CONVERGE")
"""Verdicts of a run that reached one of its limits."""
BY_RULES = (*GOOD, "STALLED", "DID_NOT_CONVERGE", "STARVED", "DIVERGED")
"""Verdicts of runs that ended by their own stop rules.

Both runs of an exact pair must reach them in the same cycle.
"""
STOPPED = ("INTERRUPTED", "WALL_CEILING")
"""Verdicts of runs that were ended from outside, in good order."""


class Run:
    """One side of a pair.

    may_train: whether a replay may compute the updates that the run hasn't stored.
    """

    def __init__(self, side: Side, dir: RunDir) -> None:
        self.side, self.dir = side, dir
        self.may_train = False
        self._derived: dict[Callable[[Run], Any], Any] = {}
        self._lacks: dict[str, str | None] = {}

    def derived[Made](self, make: "Callable[[Run], Made]") -> Made:
        """Return `make(run)`, computed once for all rungs that need it."""
        if make not in self._derived:
            self._derived[make] = make(self)
        made: Made = self._derived[make]
        return made

    @property
    def condition(self) -> Condition:
        """The condition that the run stored, with the parent for a class that changes nothing."""
        return self.dir.acting

    @cached_property
    def replayer(self) -> Replayer:
        """What replays its journals. Ask `why_not_runnable` first."""
        from flame.runtime import (
            replay,  # without it, journals are skipped and all else is compared
        )

        return replay

    @cached_property
    def why_not_runnable(self) -> str | None:
        """Why its state machines can't be created here, as when a plug-in is gone; else None."""
        try:
            self.dir.check_code_at_hand()
            _ = self.dir.repeatable, self.replayer
        except (RunDirError, ModuleNotFoundError) as error:
            return str(error)
        return None

    @cached_property
    def verdict(self) -> Verdict | None:
        """How the run ended; None while it is running, or if it crashed.

        Reports are made for others, so it has only the type of an error.
        """
        end = self.dir.verdict
        return end and replace(end, reason=public_reason(end.verdict, end.reason))

    @property
    def ending(self) -> tuple[str, str] | None:
        """Verdict and reason, in a form that can be compared with those of any release."""
        end = self.dir.verdict
        return None if end is None else (end.verdict, comparable_reason(end.reason))

    @cached_property
    def word(self) -> str:
        """What messages call its cycles: `round` or `cycle`."""
        return cycle_word(self.condition, self.rounds["committed"])

    def name_of(self, cycle: int) -> str:
        """Name a cycle for a message, as `round 3` or `cycle 2`."""
        return cycle_name(self.word, cycle)

    @property
    def level(self) -> str:
        """The telemetry level."""
        return self.dir.world.level

    def writes(self, kind: str) -> bool:
        """Whether its telemetry level includes the records of `kind`."""
        return LEVELS.index(level(kind)) <= LEVELS.index(self.level)

    def frame(self, kind: str, *names: str) -> pl.DataFrame:
        """The records of `kind`.

        names: read only these columns, which saves memory for kinds with a record per update.
        """
        return self.dir.telemetry.frame(kind, *names)

    @cached_property
    def rounds(self) -> pl.DataFrame:
        """The closed cycles, in their order."""
        return self.frame("agg_round").sort("cycle", maintain_order=True)

    def accepts(self, *names: str) -> pl.DataFrame:
        """Return `cycle` and the columns `names` of the accepted updates, in release order."""
        taken = (
            self.frame("accepted", "accepted", "_seq", "cycle", *names)
            .filter("accepted")
            .sort("_seq")
        )
        return taken.select("cycle", *names)

    @cached_property
    def members(self) -> pl.DataFrame:
        """The contributors of the closed cycles, in commit order: cycle, _seq and _t_ns of the
        record, place, and the fields of a cohort.

        Raises ValueError for a cycle without its cohort.
        """
        if self.rounds["cohort"].null_count():
            raise ValueError("a closed cycle has no cohort")
        cohorts = self.rounds.select("cycle", "_seq", "_t_ns", "cohort").filter(
            pl.col("cohort").list.len() > 0
        )
        placed = cohorts.with_columns(place=pl.int_ranges(pl.col("cohort").list.len()))
        return placed.explode("cohort", "place").unnest("cohort")

    @property
    def clock(self) -> Literal["wall_s", "vclock_ns"]:
        """The column of agg_round with the run's own clock."""
        return "wall_s" if self.dir.world.kind == "real" else "vclock_ns"

    @cached_property
    def lost_clients(self) -> bool:
        """Whether it lost any that wasn't planned to leave."""
        return bool(self.frame("intrusion", "change")["change"].count())

    def lacks(self, need: str) -> str | None:
        """Return why the field `need` (kind.column) is missing; None if it is there."""
        if need not in self._lacks:
            self._lacks[need] = self._lack(need)
        return self._lacks[need]

    def _lack(self, need: str) -> str | None:
        if need == CLOCK:
            need = f"agg_round.{self.clock}"
        kind, _, name = need.partition(".")
        if kind == "verdict":
            verdict = self.verdict
            absent = verdict is None or getattr(verdict, name) is None
            return f"{self.side} has no `{need}`" if absent else None
        if not self.writes(kind):
            return (
                f"{self.side} has telemetry level `{self.level}`, and `{need}` needs level"
                f" `{level(kind)}`"
            )
        column = self.frame(kind, name)[name]
        if not column.len():
            return f"{self.side} has no `{need}`: no {kind} record"
        return f"{self.side} has no `{need}`" if column.null_count() == column.len() else None


@dataclass(slots=True)
class Pair:
    """A real run and its simulated twin."""

    real: Run
    sim: Run

    @property
    def runs(self) -> tuple[Run, Run]:
        """Both, real first."""
        return self.real, self.sim

    @property
    def condition(self) -> Condition:
        """The condition of both runs, or that of the real run if they differ."""
        return self.real.condition

    @property
    def word(self) -> str:
        """What messages call the cycles of both runs: `round` or `cycle`."""
        return self.real.word if self.real.word == self.sim.word else "cycle"

    def name_of(self, cycle: int) -> str:
        """Name a cycle for a message, as `round 3` or `cycle 2`."""
        return cycle_name(self.word, cycle)

    @property
    def exact(self) -> bool:
        """Whether LOGICAL rungs demand equality."""
        return self.is_twin or all(run.condition.tier == "exact" for run in self.runs)

    @property
    def spans_first_release(self) -> bool:
        """Whether version 0.1 wrote only a part of it. That version encoded messages in another
        way, and had another digest of the ledger.
        """
        if not any(run.dir.is_of_first_release for run in self.runs):
            return False
        codes = [code for run in self.runs for code in run.frame("run_meta")["code"]]
        return not all(str(code).startswith("0.1.") for code in codes)

    @property
    def is_twin(self) -> bool:
        """Whether the simulation repeats what happened in this real run (`flame.twin`)."""
        return self.sim.dir.world.twin_of == self.real.dir.run

    @property
    def follows_order(self) -> bool:
        """Whether it is a twin that took the order and the times of updates from the real run."""
        return self.is_twin and self.sim.dir.has_order

    @property
    def repeats_stop(self) -> bool:
        """Whether the real run was stopped from outside, and its twin went exactly as far."""
        real, sim = (run.verdict for run in self.runs)
        if not self.follows_order or real is None or sim is None or real.verdict not in STOPPED:
            return False
        return (real.verdict, real.reason, real.cycles) == (sim.verdict, sim.reason, sim.cycles)

    @property
    def is_forecast(self) -> bool:
        """Whether the real run is free, and the simulation has its times from a calibration."""
        return is_free(self.real.condition) and self.sim.dir.world.latency is not None

    @property
    def why_untimed(self) -> str | None:
        """Why the wall time of the real run says nothing about the simulation; None if it does."""
        if self.follows_order:
            return "a twin takes its times from the real run"
        return None if self.real.dir.world.wait else "the real run didn't wait for modelled delays"

    @property
    def tier(self) -> Literal["exact", "fidelity"]:
        """`exact` or `fidelity`."""
        return "exact" if self.exact else "fidelity"

    @property
    def is_held_up(self) -> bool:
        """Whether the real run waited for restarts and repetitions that take no simulated time."""
        planned = self.real.dir.world.faults or (self.exact and self.condition.faults)
        return bool((planned and self.real.frame("fault").height) or self.real.lost_clients)

    def lacking(self, needs: tuple[str, ...], reads: tuple[str, ...] = ()) -> str | None:
        """Return why the first missing field is missing; None if all are there.

        needs: fields, as kind.column.
        reads: further kinds of records. They may be empty, but not incomplete.
        """
        holes = [
            f"{run.side}:{kind}.{c.name}"
            for run in self.runs
            for kind in reads
            if kind in SOMETIMES and run.frame(kind, "_seq").height
            for c in columns(kind)
            if c.path[0] == "record"
        ]
        for need in (*holes, *needs):
            sides, _, field = need.rpartition(":")
            for run in self.runs:
                reason = run.lacks(field) if sides in ("", run.side) else None
                if reason:
                    return reason
        return None


@dataclass(frozen=True, slots=True)
class Window:
    """The part of both runs that is compared.

    cycles: number of cycles that both closed.
    bins: number of bins that both completed.
    bin_cycles: number of cycles that these bins took in each run.
    last: (round, bin) of the last common bin.
    cut: the intrusion that ended the window.
    limited: whether an intrusion or `--max-bin` made the window shorter than the runs.
    asked: whether it ends at `--max-bin`, which both runs have reached undisturbed.
    word: what to call the cycles (`Pair.word`).
    """

    cycles: int
    bins: int
    bin_cycles: dict[Side, int]
    last: tuple[int, int] | None
    cut: str | None = None
    limited: bool = False
    asked: bool = False
    word: str = "cycle"

    def __str__(self) -> str:
        cut = f"; {self.cut}" if self.cut else ""
        if self.word == "round":
            return f"{self.cycles} rounds{cut}"
        bins = {0: "no completed bin", 1: "bin 0"}.get(self.bins, f"bins 0-{self.bins - 1}")
        return f"{bins}, {self.cycles} cycles{cut}"

    def is_empty(self, over: str) -> bool:
        """Return whether the window has no `cycles` or no `bins`, whichever `over` names."""
        return {"run": False, "cycles": self.cycles == 0, "bins": self.bins == 0}[over]

    def in_cycles(self, frame: pl.DataFrame) -> pl.DataFrame:
        """Return the rows of `frame` that belong to the common cycles."""
        return frame.filter(pl.col("cycle") < self.cycles)

    def in_bins(self, run: Run, frame: pl.DataFrame) -> pl.DataFrame:
        """Return the rows of `frame`, a table of `run`, that belong to the common bins."""
        return frame.filter(pl.col("cycle") < self.bin_cycles[run.side])


def window_of(pair: Pair, max_bin: int | None = None) -> Window:
    """Return the window in which the pair can be compared.

    max_bin: last bin to compare, counted from 0 over all rounds.
    """
    limit, cut = _intrusion(pair)
    limited, asked = cut is not None, False
    commits = {run.side: _commits(run, limit) for run in pair.runs}
    bins = min(map(len, commits.values()))
    cycles = min(limit, *(_closes(run) for run in pair.runs))
    if max_bin is not None and bins > max_bin:
        bins, limited, asked = max_bin + 1, True, True
        cycles = min(cycles, *(ends[max_bin] + 1 for ends in commits.values()))
    ends: dict[Side, int] = {side: commits[side][bins - 1] + 1 if bins else 0 for side in SIDES}
    last = _bin(pair.real, ends["real"] - 1) if bins else None
    return Window(cycles, bins, ends, last, cut, limited, asked, pair.word)


def _closes(run: Run) -> int:
    """The number of closed cycles, including any whose record is missing."""
    last = run.rounds["cycle"].max()
    return last + 1 if isinstance(last, int) else 0


def _commits(run: Run, limit: int) -> list[int]:
    """The cycles before `limit` that completed a bin."""
    committed = run.rounds.filter(pl.col("committed") & (pl.col("cycle") < limit))
    return committed["cycle"].to_list()


def _bin(run: Run, cycle: int) -> tuple[int, int]:
    row = run.rounds.filter(pl.col("cycle") == cycle).row(0, named=True)
    return row["round"], row["bin"]


def _intrusion(pair: Pair) -> tuple[int, str | None]:
    """Return the first cycle that an intrusion affected, and what it was."""
    found = sorted(_intrusions(pair))
    if not found:
        return 1 << 62, None
    cycle, side, what = found[0]
    return cycle, f"cut at {pair.name_of(cycle)} by an intrusion in {side}: {what}"


def _intrusions(pair: Pair) -> Iterator[tuple[int, Side, str]]:
    """Yield the intrusions, except for those that a twin repeats."""
    real, sim = (
        run.frame("intrusion", "cycle", "what", "change").drop_nulls("cycle").rows()
        for run in pair.runs
    )
    repeated = [asdict(each) for each in pair.sim.dir.world.unplanned]
    is_twin = repeated == [change for *_, change in real if change is not None]
    for side, rows in zip(SIDES, (real, sim), strict=True):
        yield from (
            (cycle, side, what)
            for cycle, what, change in rows
            if not (is_twin if change else pair.repeats_stop)
        )


def kinds_of(needs: tuple[str, ...]) -> set[str]:
    """Return the kinds of records that `needs` name."""
    return {need.rpartition(":")[2].partition(".")[0] for need in needs} & KINDS.keys()
