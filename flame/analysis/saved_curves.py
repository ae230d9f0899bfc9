"""Writes a run's curve file, and reads one in place of the run.

The file has the values that `LearningRun` computes for tables and figures, so both give the same
numbers; only a task's further metrics are cut to four digits. Its size depends on the number of
evaluations, and hardly on clients, cycles or updates. It is meant to be published, so it has no
folder and no host of the machine that made it, and only a digest of the user's variables.

A file has about 8 kB, and 0.2 kB for each evaluation. It lacks the model and the records, so it
gives no resume, no figures of sessions or sweeps, and no `bins` in the family `variance`.
"""

import re
from dataclasses import asdict, dataclass, field, fields, replace
from hashlib import blake2b
from typing import Any, Literal

import orjson
import polars as pl
from pydantic import TypeAdapter

from flame.analysis.costs.time_breakdown import Activity
from flame.analysis.measures import COLUMN_TITLES
from flame.analysis.participation import Basis
from flame.analysis.run_metrics import CostSoFar, FirstLoss, LearningRun
from flame.analysis.score_meaning import ScoreMeaning
from flame.config.world import OWN_BROKERS
from flame.core.time import SECOND
from flame.cumulative_costs import ON_REQUEST
from flame.migrations.curve_files import server_means
from flame.policies.server_log import BUILT_IN, PREFIX
from flame.store.curve_file import FORMAT, MARK, UNFINISHED, CurveFile
from flame.store.files.cpu_time import cpu_seconds
from flame.store.files.kept_versions import kept_origin
from flame.store.files.run_marks import OF_SWEEP, is_of_sweep
from flame.store.reported_runs import KEY as INPUTS
from flame.store.reported_runs import published_inputs
from flame.store.rundir import STORED_FORMAT, RunDir, RunDirError, Verdict
from flame.store.variable_differences import KEY as VALUES
from flame.store.variable_differences import OF_READABLE, values_digest
from flame.tasks.task import UNASKED

PRIVATE_PLACE = re.compile(r"((?:/|~|\.\./|\w+://|[A-Za-z]:\\)(?:.*[/\\])?)(.*)", re.DOTALL)
"""A path that leads out of the project, or an address: all up to its last slash, and the rest."""
NOT_OF_THE_RESULT = {"broker_user", "broker_ca", "executor"}
OF_THE_ORIGIN = (
    *("data", "contents", "frozen", "init", "hosts", "modules", "extends", "flame", "baseline"),
    *("sites", "same_sources", "used", "used_clients", "sources", "counted", "packages"),
)
"""What a file may have of a run's `Origin`. None of it shows a value of the user's."""
NEEDED = {
    "curve": "commits uploads time_s wall_s score loss passes down_bytes up_bytes bytes compute_s",
    "laps": "lap commits uploads time_s wall_s",
    "variance": "iteration bins n low median high",
    "server": " ".join(BUILT_IN),
}
"""The columns that each table of the file must have."""


@dataclass(frozen=True, slots=True)
class SavedTable:
    columns: list[str]
    rows: list[list[int | float | None]]

    def __post_init__(self) -> None:
        if len(set(self.columns)) < len(self.columns):
            raise ValueError("two columns have one name")
        for number, row in enumerate(self.rows, 1):
            if len(row) != len(self.columns):
                raise ValueError(f"row {number} has {len(row)} values, not {len(self.columns)}")

    def frame(self) -> pl.DataFrame:
        def series(place: int, name: str) -> pl.Series:
            values = [row[place] for row in self.rows]
            is_whole = {type(value) for value in values} - {type(None)} == {int}
            return pl.Series(name, values, pl.Int64 if is_whole else pl.Float64, strict=False)

        return pl.DataFrame([series(*column) for column in enumerate(self.columns)])


@dataclass(frozen=True, slots=True)
class SavedValues:
    """The attributes of `LearningRun` of these names. metrics: the names of those columns."""

    score: str
    device: str
    end: int
    is_personal: bool
    has_bins: bool
    metrics: list[str]
    optional_costs: list[str]
    first_loss: FirstLoss
    whole_cost: CostSoFar
    traffic: dict[str, int]
    commits_by_rule: dict[str, int]
    thresholds: list[float]
    activity: Activity | None
    audit: str | None = None
    task_score: str | None = None
    sign: Literal[-1, 1] = 1
    basis: Basis | None = None
    answer_scores: dict[str, float] = field(default_factory=dict)
    meaning: ScoreMeaning | None = None
    final_row: dict[str, int | float | None] = field(default_factory=dict)
    server_means: dict[str, float | None] = field(default_factory=dict)
    first_cohorts: list[int] = field(default_factory=list)


_TABLE, _VALUES = TypeAdapter(SavedTable), TypeAdapter(SavedValues)


class SavedRun(LearningRun):
    """A run that is read from its curve file. What needs its records raises RunDirError."""

    def __init__(self, run: CurveFile) -> None:
        self.run, self._full = run, run.world.level == "full"
        saved = run.part("results", _VALUES)
        vars(self).update({each.name: getattr(saved, each.name) for each in fields(saved)})
        self.task_score = saved.task_score or saved.score
        self.optional_costs = frozenset(saved.optional_costs)
        unknown = (
            None if run.condition.kernels in UNASKED else f"{run.condition.kernels} or a fallback"
        )
        self.meaning = saved.meaning or ScoreMeaning(kernels=unknown)
        self.laps, self.variance = _table(run, "laps"), _table(run, "variance")
        curve = _table(run, "curve", *saved.metrics, *saved.optional_costs)
        if curve["commits"].null_count() or not curve["commits"].is_sorted():
            raise RunDirError(f"`{run.path}`: the rows of `curve` aren't in the order of commits")
        curve = curve.with_columns(
            pl.lit(None, pl.Int64).alias(name) for name in ON_REQUEST if name not in curve
        )
        stamp_ns = (pl.col("time_s") * SECOND).round().cast(pl.Int64)
        self.curve = curve.select(version="commits", stamp_ns=stamp_ns).hstack(curve)
        self.evaluations = self.curve.select("version", "stamp_ns", "score", "loss")
        self.metrics = curve.select(saved.metrics)
        if run.has("server"):  # files up to release 0.10 lack it
            self.server_columns = _table(run, "server")
            if self.server_columns.height != curve.height:
                raise RunDirError(f"`{run.path}`: `server` hasn't as many rows as `curve`")
            self.server_means = server_means(curve, self.server_columns) | saved.server_means
        else:
            del self.server_means


def _table(run: CurveFile, name: str, *more_columns: str) -> pl.DataFrame:
    table = run.part(name, _TABLE)
    for column in (*NEEDED[name].split(), *more_columns):
        if column not in table.columns:
            raise RunDirError(f"`{run.path}`: `{name}` has no column `{column}`")
    return table.frame()


def read_learning(run: RunDir) -> LearningRun:
    """Read a run's directory or its curve file. Raises TelemetryError."""
    return SavedRun(run) if isinstance(run, CurveFile) else LearningRun(run)


def curve_text(run: RunDir) -> str:
    """Return the curve file of a run, as far as that has come. Raises TelemetryError."""
    verdict = run.verdict  # first, or the records might be older than a verdict that came meanwhile
    learned = LearningRun(run)
    tables = {
        "curve": learned.curve.drop("version", "stamp_ns").with_columns(_shortened(learned)),
        "laps": learned.laps,
        "variance": learned.variance,
        "server": learned.server_columns,
    }
    content = {
        MARK: FORMAT,
        "run": run.label,
        "baseline": run.condition.name,
        "seed": run.condition.seed,
        "verdict": asdict(_ending(verdict, learned)),
        **({OF_SWEEP: True} if is_of_sweep(run) else {}),
        "cpu_s": cpu_seconds(run),
        "code": run.flame_version,
        **{name: {"columns": each.columns, "rows": each.rows()} for name, each in tables.items()},
        "results": asdict(_values(learned)),
        **_without_places(_what_was_run(run)),
    }
    return _layout(content) + "\n"


def _shortened(learned: LearningRun) -> pl.Expr:
    """A task's further metrics, such as the recall of each class, would make most of the file."""
    exact = {"score", "loss", "epsilon", learned.score, *COLUMN_TITLES}
    exact |= {name for name in learned.metrics.columns if name.startswith(PREFIX)}
    further = (set(learned.metrics.columns) & set(learned.curve.columns)) - exact
    return pl.col(sorted(further - set(NEEDED["curve"].split()))).round_sig_figs(4)


def _ending(verdict: Verdict | None, learned: LearningRun) -> Verdict:
    if verdict is None:
        closes, commits = learned.rounds, sum(learned.commits_by_rule.values())
        accepts, wall_s = closes.select("accepts", "wall_s").row(-1) if len(closes) else (0, 0.0)
        reason, virtual_s = "still running, or killed", learned.end / SECOND
        return Verdict(UNFINISHED, reason, len(closes), commits, accepts, wall_s or 0.0, virtual_s)
    may_name_places = verdict.verdict in ("CRASH", "INTERRUPTED")
    return replace(verdict, reason="") if may_name_places else verdict


def _values(learned: LearningRun) -> SavedValues:
    caveats = ["`".join(_without_places(text.split("`"))) for text in learned.meaning.caveats]
    return replace(
        SavedValues(*(getattr(learned, each.name) for each in fields(SavedValues))),
        metrics=[name for name in learned.metrics.columns if name in learned.curve.columns],
        optional_costs=sorted(learned.optional_costs),
        meaning=replace(learned.meaning, caveats=caveats),
    )


def _what_was_run(run: RunDir) -> dict[str, Any]:
    world = run.world.model_dump(mode="json", exclude=NOT_OF_THE_RESULT)
    origin = asdict(kept_origin(run))
    if run.world.broker not in OWN_BROKERS:
        world["broker"] = f"host-{_digest(run.world.broker)}:1883"
    return {
        **STORED_FORMAT,
        **run.stored_corrections(),
        "condition": run.condition.model_dump(mode="json"),
        **({"lineages": run.lineages} if run.lineages else {}),
        "world": world,
        "run_fp": run.run_fp,
        "condition_fp": run.condition_fp,
        "parent": run.parent and asdict(run.parent),
        "libraries": run.libraries,
        "origin": {name: origin[name] for name in OF_THE_ORIGIN},
        VALUES: values_digest(run),
        OF_READABLE: values_digest(run, OF_READABLE),
        **({INPUTS: read} if (read := published_inputs(run)) else {}),
        "data_digests": run.data_digests,
    }


def _without_places(value: Any) -> Any:
    """Replace each private folder by a digest, so that different ones still differ."""
    if isinstance(value, dict):
        return {_without_places(key): _without_places(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [*map(_without_places, value)]
    place = PRIVATE_PLACE.fullmatch(value) if isinstance(value, str) else None
    if place is None:
        return value
    folder, name = place.groups()
    return (
        f"host-{_digest(value)}" if folder.endswith("://") else f"folder-{_digest(folder)}/{name}"
    )


def _digest(text: str) -> str:
    return blake2b(text.encode(), digest_size=4).hexdigest()


def _layout(value: Any, depth: int = 0) -> str:
    """Write JSON with a line for each row of a table, so that a growing run gives a short diff."""
    if isinstance(value, dict) and value and depth < 2:
        lines = [f"{_layout(key)}: {_layout(each, depth + 1)}" for key, each in value.items()]
        opening, closing = "{}"
    elif isinstance(value, list) and value and isinstance(value[0], tuple):
        lines, (opening, closing) = [*map(_layout, value)], "[]"
    else:
        return orjson.dumps(value, default=sorted).decode()
    indent = "\n" + " " * (depth + 1)
    return f"{opening}{indent}{f',{indent}'.join(lines)}{indent[:-1]}{closing}"
