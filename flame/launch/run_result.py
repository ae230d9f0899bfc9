"""`flame.Run`: what `flame.run` returns."""

from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import polars as pl

from flame.analysis.costs.job_table import job_table
from flame.analysis.learning_curve import with_plain_names
from flame.analysis.run_metrics import LearningRun, blanked
from flame.config.baselines import AlgorithmWarning
from flame.core.metric_direction import MACRO
from flame.cumulative_costs import TRAFFIC
from flame.errors import ConfigError, unknown
from flame.launch.results.export_command import server_model_caveat, trained_module
from flame.launch.results.generated_answers import answers, score_answers
from flame.launch.results.notebook import run_as_html
from flame.runtime.storage.trained_model import SERVER_STATE
from flame.store.rundir import RunDir
from flame.system.attribute_hints import ListsMembers
from flame.system.warning import warn_user
from flame.tasks.generators import keep_generators
from flame.tasks.task import TaskWarning
from flame.telemetry.checksums import intact
from flame.telemetry.columns import KINDS
from flame.telemetry.reader import Telemetry

if TYPE_CHECKING:
    from torch import nn


@dataclass(frozen=True)
class Run(ListsMembers):
    """A finished run: its directory, and how it ended.

    path: its directory.
    accepts: the number of accepted updates; None if the server died.
    sim_rate: the seconds that it simulated in a second of wall time.
    verdict: how it ended, such as `"COMPLETED"` or `"CRASH"`.
    reason: the cause of that, in words.
    cycles: how often the server collected updates. For FedAvg and its relatives, these are the
        rounds.
    commits: another name of `rounds`.
    wall_s: the seconds that it took on your machine.
    virtual_s: the simulated seconds that it took on the modelled devices.
    """

    path: Path
    verdict: str
    reason: str
    cycles: int
    commits: int
    accepts: int | None
    wall_s: float
    virtual_s: float
    sim_rate: float | None

    @property
    def rounds(self) -> int:
        """How often the server made a new model. It is what `stop.rounds` limits."""
        return self.commits

    @cached_property
    def _telemetry(self) -> Telemetry:
        return Telemetry(self.path / "telemetry")

    def __repr__(self) -> str:
        cycles = ["cycles"] if self.cycles != self.rounds else []
        names = ["path", "verdict", "reason", "rounds", *cycles, "accepts", "wall_s", "virtual_s"]
        return f"Run({', '.join(f'{name}={getattr(self, name)!r}' for name in names)})"

    def _repr_html_(self) -> str:
        return run_as_html(self.path)

    def frame(self, kind: str) -> pl.DataFrame:
        """Return the telemetry records of one kind, such as `agg_round`, as a polars frame.

        kind: one of those in docs/reference/telemetry.md, or `job` for the table of jobs
            (docs/reference/measures.md#the-table-of-jobs).

        Raises KeyError for an unknown kind.
        """
        if kind == "job":
            run = RunDir(self.path)
            if run.world.level != "full":
                what = f"a run at the recording level `{run.world.level}` has no table of jobs"
                raise ConfigError(what, "run it again at the level `full`")
            return job_table(run)
        if kind not in KINDS:
            hint = unknown("kind", kind, [*KINDS, "job"], "").hint
            raise KeyError(f"no records are `{kind}`. {hint}")
        # `write_csv` refuses lists
        return self._telemetry.frame(kind).drop("spans", "watts", strict=False)

    def curve(self) -> pl.DataFrame:
        """Return the learning curve as a polars frame, with a row per evaluation.

        Columns: rounds, time, score, loss, other metrics, and the costs so far, such as traffic and
        energy. The frame also has their stored names (docs/reference/glossary.md#stored-words).
        """
        learned = LearningRun(RunDir(self.path))
        curve = learned.curve if learned.is_federated else blanked(learned.curve, TRAFFIC)
        curve = with_plain_names(curve, learned.optional_costs)
        # `pl.concat` of a classifier's old and new runs needs the same columns in the same order.
        # An old run doesn't say if it had several labels per sample, so new ones get them too:
        # as NaN, or `drop_nulls()` would empty their curves.
        if "recall_0" in curve:
            is_old = learned.run.release < (0, 10)
            unknown_value = pl.lit(None if is_old else float("nan"), pl.Float64)
            lacking = [name for name in MACRO if name not in curve]
            curve = curve.with_columns(**dict.fromkeys(lacking, unknown_value))
        return curve.select(pl.exclude(MACRO), *(name for name in MACRO if name in curve))

    def held_out(self) -> float | None:
        """Return the final mean score of the clients' models on the samples that they keep
        aside.
        """
        learned = LearningRun(RunDir(self.path))
        last = learned.curve["held_out"].last() if "held_out" in learned.curve else None
        return cast("float | None", learned.final_row.get("held_out", last))

    def client_scores(self) -> pl.DataFrame:
        """Return the score of each client on its own test set, as a polars frame with the columns
        `commits`, `trainer` and `score`. A shared model needs `eval.per_client`.
        """
        return LearningRun(RunDir(self.path)).client_scores()

    @keep_generators()
    def model(self, client: int | str | None = None) -> "nn.Module":
        """Return the trained model, a `torch.nn.Module`. Raises ConfigError if the run has none.

        client: the number or name of a client, for its personal model instead of the server's.
        """
        module = trained_module(self.path, client)
        if client is None and (caveat := server_model_caveat(self.path)):
            warn_user(caveat, AlgorithmWarning)
        return cast("nn.Module", module)

    def server_state(self) -> dict[str, Any]:
        """Return the last `server.state` of a `flame.Algorithm`: torch tensors by name."""
        from flame.methods.algorithm.tensor_conversion import read_tensors

        files = intact(self.path, SERVER_STATE)
        return read_tensors(files[0]) if files else {}

    @keep_generators()
    def answers(self, count: int = 3) -> list[dict[str, str]]:
        """Return what a generative model writes: `prompt`, `reference`, `before` and `after` of
        some test rows.

        count: the number of rows.
        """
        if caveat := server_model_caveat(self.path):
            warn_user(caveat, AlgorithmWarning)
        return answers(self.path, count)

    @keep_generators()
    def score_answers(self) -> dict[str, float]:
        """Return SQuAD's `exact_match` and `f1`, `strict_match` and `rouge_l` of what the last
        model writes for the evaluated rows. They are kept with the run, so tables show them.
        """
        return score_answers(self.path, lambda text: warn_user(text, TaskWarning))
