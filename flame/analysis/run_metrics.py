"""What one run has learned, and at which cost (`flame.analysis.costs.ledger`)."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal
from zlib import crc32

import orjson
import polars as pl

from flame.analysis import learning_curve
from flame.analysis.costs.ledger import KINDS, CostLedger
from flame.analysis.costs.time_breakdown import Activity, activity
from flame.analysis.learning_curve import built_in_columns, logged_columns
from flame.analysis.participation import Basis, basis_of
from flame.analysis.personal_model_scores import SCORED_SHARE, last_scores, over_clients
from flame.analysis.score_meaning import ScoreMeaning, meaning_of
from flame.analysis.targets_and_budgets import LIMITED, ObservedRun, ObservedTarget
from flame.analysis.variance_decay import drawn_decay
from flame.config.wording.descriptions import may_schedule
from flame.config.wording.terms import is_in_rounds
from flame.core.metric_direction import MACRO, SERVER_SCORE, SERVER_VALIDATION, sign_of
from flame.core.time import SECOND
from flame.cumulative_costs import COSTS, OPTIONAL, PLAIN_NAMES, TARGET_COLUMNS
from flame.errors import ConfigError
from flame.methods.baselines.centralized import Centralized
from flame.methods.baselines.fedbn import FedBn
from flame.methods.baselines.local_only import LocalOnly
from flame.policies.plugins import is_external
from flame.policies.server_log import BUILT_IN
from flame.store.curve_file import UNFINISHED, CurveFile
from flame.store.files.cost_audit import doubts_on_costs
from flame.store.files.final_scores import read_answer_scores, with_final
from flame.store.parent_classes import declares_personal_layers
from flame.store.rundir import RunDir


@dataclass(frozen=True, slots=True)
class CostSoFar:
    """The cost up to a certain time; None if unknown. compute_s: measured."""

    passes: int | None
    down: int | None
    up: int | None
    compute_s: float | None = None
    between_servers: int = 0

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> "CostSoFar":
        """Take the costs from a row of a curve."""
        amounts = row["passes"], row["down_bytes"], row["up_bytes"], row["compute_s"]
        return cls(*amounts, row.get("server_bytes", 0))

    @property
    def both(self) -> int | None:
        """Bytes in both directions, and those that an algorithm has charged to its servers."""
        if self.down is None or self.up is None:
            return None
        return self.down + self.up + self.between_servers


@dataclass(frozen=True, slots=True)
class FirstLoss:
    """The loss from which a run's loss drop starts. source: a key of `LOSS_SOURCES`."""

    loss: float | None
    source: Literal["first_model", "clients", "first_evaluation"]


LOSS_SOURCES = {
    "first_model": "the first model's test loss",
    "clients": "an estimate, the first model's loss on the clients' first batches",
    "first_evaluation": "the first evaluation after training began, which flatters slow learners",
}
GRADIENT_METHODS = ("backprop", "fedsgd", "forward_gradient")
"""Their clients report the loss of the model as it was sent, since they take no steps."""
NORMS = ("step_norm", "model_norm")
PRIVACY = ("epsilon", "sampling_rate")
IN_EVERY_CURVE = (
    *("version", "stamp_ns", "commits", "uploads", "time_s", "wall_s"),
    *(cost.column for cost in COSTS if not cost.is_optional),
)
NOTHING = CostSoFar(None, None, None)
COUNTED_EPSILON = pl.when(pl.col("sampling_rate").is_not_null()).then("epsilon")
"""The releases that recorded no sampling rate counted too little."""


OF_THE_SHARED_MODEL = re.compile(
    r"(validation_|train_set_)?(score|loss)|peak|sustained|\w+_to_peak|loss_drop\w*|unseen_before"
    rf"|mcc|recall_\d+|{'|'.join(MACRO)}"
)
"""The columns and measures that score the server's model, besides the task's own name for that."""


def apart_from_costs(metrics: pl.DataFrame, costs: Collection[str]) -> pl.DataFrame:
    """Put `task_` before the metrics that have either name of one of these costs."""
    taken = [*costs, *(name for name, column in PLAIN_NAMES.items() if column in costs)]
    return metrics.rename({name: f"task_{name}" for name in taken}, strict=False)


def _as_column(metric: str) -> str:
    """Polars would read `*` and `^...$` as patterns, and control signs would steer a terminal."""
    return re.sub(r"^(?=\*$|\^.*\$$)", "task_", re.sub(r"[\x00-\x1f\x7f-\x9f]", " ", metric))


def loss_drop_note(runs: Iterable["LearningRun"]) -> str | None:
    """Say where the loss drop starts in runs that haven't evaluated their first model."""
    sources = sorted({run.first_loss.source for run in runs} - {"first_model"})
    starts = ", or from ".join(LOSS_SOURCES[source] for source in sources)
    return f"without `eval.initial: true`, the loss drop starts from {starts}" if sources else None


class RunWithCurve:
    """What a `LearningRun` and an `OpenedRun` have in common."""

    if TYPE_CHECKING:  # a dataclass would take real properties for the defaults of its fields

        @property
        def curve(self) -> pl.DataFrame: ...
        @property
        def task_score(self) -> str: ...
        @property
        def is_personal(self) -> bool: ...
        @property
        def has_personal_layers(self) -> bool: ...

    def lacks_shared_model(self, name: str) -> bool:
        """Whether a score is of a server's model whose personal layers were never trained."""
        return self.has_personal_layers and (
            name == self.task_score or bool(OF_THE_SHARED_MODEL.fullmatch(name))
        )


def main_metric(runs: Sequence[RunWithCurve]) -> str:
    """Return the column that a target is about: that of personal models, if there are any."""
    scored = ("held_out" in run.curve.columns for run in runs if run.curve.height)
    has_personal = any(run.is_personal and run.curve.height for run in runs)
    return "held_out" if has_personal and all(scored) else "score"


def whose_scores(runs: Sequence[RunWithCurve]) -> str:
    """Say which models the `main_metric` is of; nothing if all runs have only the server's."""
    if main_metric(runs) != "score":
        return (
            "all scores are the clients' held-out ones, since some models are personal;"
            " of those, only clients that have trained count"
        )
    if not any(run.is_personal and run.curve.height for run in runs):
        return ""
    return "scores are of the server's model; personal ones need `eval.held_out` in all runs"


def not_recorded(run: str, column: str) -> ConfigError:
    """Return the error for a run that lacks an optional cost."""
    return ConfigError(
        f"`{run}` hasn't recorded `{column}`, which needs {OPTIONAL[column]}",
        "show another cost, or leave out runs without it",
    )


def is_federated(run: RunDir) -> bool:
    """False for the references whose messages only serve the simulation."""
    return not isinstance(run.inherited.method, Centralized | LocalOnly)


def may_have_personal_layers(run: RunDir) -> bool:
    """Whether its method keeps some layers from the server. It reads no records."""
    if (lineage := run.lineages.get(run.condition.method.type)) and lineage["type"] == "algorithm":
        are_named = {"personal", "personal_layers"} <= {*lineage["members"]}
        return lineage.get("personal_layers", are_named)
    return declares_personal_layers(run.inherited.method)


def blanked(curve: pl.DataFrame, names: Collection[str]) -> pl.DataFrame:
    """Return the curve with nulls in these columns."""
    return curve.with_columns(each.clear(len(each)) for each in curve if each.name in names)


def wrong_cost(run: str, column: str) -> ConfigError:
    """Return the error for a cost that is withheld."""
    return ConfigError(
        f"`{column}` of `{run}` is known to be wrong; the notes of its table say why",
        "mend that and run it again, or use another cost, such as `rounds`",
    )


class LearningRun(RunWithCurve):
    """A run with its learning curve and costs, as far as it has come."""

    window = 1
    """Evaluations in a row after which a score counts as reached."""
    wants_costs = True
    """Without them, the curve has no traffic, work and energy, and far fewer records are read."""

    def __init__(self, run: RunDir) -> None:
        self.run = run
        run.telemetry.load("agg_round", "agg_eval", "run_meta", "run_end", *KINDS)
        self.evaluations = learning_curve.in_sequence(run.telemetry.frame("agg_eval"))
        self._full = run.world.level == "full"
        if not (run.condition.eval.final and run.condition.eval.rows):
            self.evaluations = with_final(run, self.evaluations)

    @cached_property
    def final_row(self) -> dict[str, Any]:
        """The row of `eval.final` if `curve` lacks it, as that has fewer test rows; else empty."""
        settings = self.run.condition.eval
        if not (settings.final and settings.rows):
            return {}
        other = LearningRun(self.run)
        other.evaluations = with_final(self.run, self.evaluations)
        return {} if other.evaluations is self.evaluations else other.curve.row(-1, named=True)

    @cached_property
    def rounds(self) -> pl.DataFrame:
        """The records `agg_round`, in order."""
        return learning_curve.in_sequence(self.run.telemetry.frame("agg_round"))

    @cached_property
    def first_cohorts(self) -> list[int]:
        """A checksum of the clients of each of its first five cycles."""
        cohorts = self.rounds["cohort"].head(5).to_list()
        names = (sorted(member["trainer"] for member in cohort) for cohort in cohorts)
        return [crc32(" ".join(each).encode()) for each in names]

    @cached_property
    def end(self) -> int:
        """Stamp of the last close or evaluation, in ns."""
        stamps: list[int] = [*self.rounds["stamp_ns"], *self.evaluations["stamp_ns"]]
        return max(stamps, default=0)

    @cached_property
    def device(self) -> str:
        """Device of its clients: `cpu`, `cuda:0`."""
        return ", ".join(sorted(set(self.run.telemetry.frame("run_meta")["device"]))) or "-"

    @cached_property
    def score(self) -> str:
        """Name of its score: that of the task's, or `score` if an algorithm has its own."""
        is_own = not self.evaluations.height and SERVER_SCORE in self.final_row
        return "score" if is_own or self.task_score in self._recorded_metrics else self.task_score

    @cached_property
    def task_score(self) -> str:
        """Name of the task's score, in which validation data and clients are scored."""
        names = filter(None, self.run.telemetry.frame("run_meta")["score"])
        return _as_column(next(names, "accuracy"))

    @cached_property
    def sign(self) -> int:
        """-1 if a lower score is better, and else 1."""
        declared = self.run.telemetry.frame("run_meta")["lower_is_better"]
        return sign_of(next(iter(declared.drop_nulls()), None), self.task_score)

    @cached_property
    def meaning(self) -> ScoreMeaning:
        """The directions of its metrics, its kernels, and the warnings about its scores."""
        return meaning_of(self.run)

    @cached_property
    def basis(self) -> Basis | None:
        """What its result rests on; None before its first round."""
        return basis_of(self.run)

    @cached_property
    def metrics(self) -> pl.DataFrame:
        """Score, loss and other metrics of each evaluation, and the scores of the clients' own
        models, if there are any. A metric with the name of a cost that the run has gets `task_`
        before it.
        """
        others, own = self._recorded_metrics, self.evaluations["score", "loss"]
        of_server = logged_columns(self.rounds, self.evaluations["version"])
        columns = [pl.Series(name, others[name], pl.Float64) for name in others if name not in own]
        columns += [] if "held_out" in others else self._held_out
        derived = (*self._personal_validation, *self._logged, *of_server)
        columns += [each for each in derived if each.name not in others]
        if self.score not in (*own.columns, *others):
            columns.append(own["score"].alias(self.score))
        return apart_from_costs(own.hstack(columns), [*IN_EVERY_CURVE, *self.optional_costs])

    @cached_property
    def _recorded_metrics(self) -> dict[str, list[float | None]]:
        parsed = [orjson.loads(each or "{}") for each in self.evaluations["metrics"]]
        names = dict.fromkeys(name for each in parsed for name in each)
        return {_as_column(name): [each.get(name) for each in parsed] for name in names}

    @cached_property
    def is_personal(self) -> bool:
        """Whether its clients score models of their own, which may be fine-tuned copies."""
        return self.run.condition.fine_tunes_all or self.keeps_personal_models

    @cached_property
    def keeps_personal_models(self) -> bool:
        """Only the records show that of a user's method, whose class isn't loaded."""
        method = self.run.condition.method
        if not is_external(method):
            return method.has_personal_models
        work = self.run.telemetry.frame("trainer_round", "scored", "validation")
        return bool((work["scored"] == "personal").any() or work["validation"].count())

    @cached_property
    def has_personal_layers(self) -> bool:
        """Whether its server never gets some layers of the clients' models, unlike Ditto's."""
        if isinstance(self.run.inherited.method, FedBn):  # without norms it needs no such scores
            return "held_out" in self.curve
        return may_have_personal_layers(self.run)

    @cached_property
    def ignores_goal(self) -> bool:
        """Whether a scheduler has made rounds of another size than `clients_per_round`."""
        condition, curve = self.run.condition, self.curve
        rounds = curve["commits"][-1] if curve.height else 0
        if not rounds or not is_external(condition.method):
            return False
        if curve["uploads"][-1] // rounds == condition.buffer_size:
            return False
        if isinstance(self.run, CurveFile) or self.run.world.level != "full":
            return may_schedule(condition)
        return bool(self.run.telemetry.frame("scheduled", "cycle").height)

    @cached_property
    def initial(self) -> dict[str, float | None]:
        """The `metrics` of the model before the first round; empty without `eval.initial`."""
        first = self.metrics.filter(self.evaluations["version"] == 0)
        return first.row(0, named=True) if first.height else {}

    @cached_property
    def answer_scores(self) -> dict[str, float]:
        """The scores of what its last model has written; empty if that wasn't scored."""
        return read_answer_scores(self.run).scores

    @cached_property
    def audit(self) -> str | None:
        """How its costs are wrong or only bounds; None if neither audit nor run has shown that."""
        return ". Also, ".join(doubts_on_costs(self.run)) or None

    @cached_property
    def optional_costs(self) -> frozenset[str]:
        """The columns of the optional costs that this run has recorded."""
        return frozenset(self._totals.columns).intersection(OPTIONAL)

    @property
    def _logged(self) -> list[pl.Series]:
        """`train_<name>`: the mean of a method's number in the updates of each commit."""
        work = self._merged_work("metrics")
        if not work.height:
            return []
        rows = [
            {"version": version} | {f"train_{k}": x for k, x in orjson.loads(text).items()}
            for version, text in work.sort("id").select("at", "metrics").rows()
        ]
        means = pl.DataFrame(rows, infer_schema_length=None).group_by("version").mean()
        versions = self.evaluations.select("version")
        return versions.join(means, "version", "left", maintain_order="left").get_columns()[1:]

    @property
    def _held_out(self) -> list[pl.Series]:
        """Columns of `over_clients`, if any client has a score."""
        sizes = ["held_out_samples"] if self.run.condition.eval.per_client else []
        scores = self._merged_work("held_out", *sizes)
        if not scores.height:  # the copies of `fine_tune` may all have diverged
            empty = pl.Series("held_out", [None] * self.evaluations.height, pl.Float64)
            return [empty] * self.run.condition.fine_tunes_all
        columns = over_clients(scores, self.evaluations["version"], self._task_sign)
        share = columns.drop_in_place("count") / self.run.condition.clients
        return [*self._until_diverged(columns), share.alias(SCORED_SHARE)]

    def _until_diverged(self, columns: pl.DataFrame) -> pl.DataFrame:
        """Once a fine-tuned personal model has, the mean of the others would flatter the rate."""
        if not self.run.condition.fine_tunes_all:
            return columns
        work = self._merged_work("scored", "held_out")
        if not (lost := work.filter(pl.col("held_out").is_null())).height:
            return columns
        return columns.select(pl.when(self.evaluations["version"] < lost["at"][0]).then(pl.all()))

    @property
    def _task_sign(self) -> int:
        """The `sign` of the task's score, which an algorithm's own score needn't share."""
        of_task = sign_of(self.meaning.directions.get(self.task_score), self.task_score)
        return self.sign if self.score == self.task_score else of_task

    def scored_by(self, metric: str) -> "LearningRun":
        """Return this run with a `main_metric` as its score, and so in its peak and targets."""
        if metric == "score" or not self.curve.height:
            return self
        other = copy(self)
        curve = self.curve.drop(SERVER_VALIDATION, strict=False)  # it vouches for the own score
        other.curve, other.sign = curve.with_columns(score=metric), self._task_sign
        other.evaluations = self.evaluations.with_columns(score=self.curve[metric])
        return other

    @property
    def _personal_validation(self) -> list[pl.Series]:
        """The mean score of personal models on their clients' validation samples."""
        if not self.run.condition.eval.validation:
            return []
        scores = self._merged_work("validation").rename({"validation": "held_out"})
        if not scores.height:
            return []
        means = self._until_diverged(over_clients(scores, self.evaluations["version"]))["held_out"]
        return [means.alias("personal_validation")]

    def client_scores(self) -> pl.DataFrame:
        """Return commits, client and score: a row for each evaluation and each client that has a
        score on its own test set. Raises ConfigError if the run has recorded none.
        """
        nodes = self.run.condition.nodes
        scored = with_final(self.run, self.evaluations) if self.final_row else self.evaluations
        shared = scored.select(commits="version", score="client_scores").drop_nulls()
        if shared.height:
            every = shared.explode("score").with_columns(trainer=pl.Series([*nodes] * len(shared)))
            return every.select("commits", "trainer", "score").drop_nulls()
        own = self._merged_work("held_out")
        if not own.height or "held_out" in self._recorded_metrics:
            raise ConfigError(
                f"`{self.run.label}` hasn't recorded the scores of single clients",
                "set `eval.per_client: true`; personal models also need the telemetry level `full`",
            )
        last = last_scores(own, self.evaluations["version"])
        in_order = last.sort("at", pl.col("trainer").cast(pl.Enum([*nodes])))
        return in_order.select(commits="at", trainer="trainer", score="held_out").drop_nulls()

    def _merged_work(self, column: str, *others: str) -> pl.DataFrame:
        """Return the work that has a value in this column, in the order of its acceptance.

        `at` is the version that its update went into. Work that came later, or never counted, must
        not change a row of the curve: that would then depend on whether the run went on.
        """
        frame = self.run.telemetry.frame
        work = frame("trainer_round", "id", "trainer", column, *others)
        if work[column].null_count() == work.height:
            return work.head(0)
        accepted = frame("accepted", "id", "accepted", "model_version").filter("accepted")
        merged = accepted.select("id", at=pl.col("model_version") + 1)
        return merged.join(work.drop_nulls(column).unique("id"), "id", maintain_order="left")

    @cached_property
    def curve(self) -> pl.DataFrame:
        """The learning curve, with a row per evaluation: commits, uploads, time_s, wall_s, costs,
        score, loss, and `NORMS` if the run has recorded them and the task has no such metrics.
        """
        versions, stamps = self.evaluations["version"], self.evaluations["stamp_ns"]
        commits = self._at_commits(self.rounds["accepts", "wall_s", *PRIVACY, *NORMS])
        is_first = versions == 0
        held = commits.select(
            version=versions,
            stamp_ns=stamps,
            commits=versions,
            uploads=pl.when(is_first).then(0).otherwise("accepts"),
            time_s=pl.lit(stamps) / SECOND,
            wall_s=pl.when(is_first).then(0).otherwise("wall_s"),
            epsilon=COUNTED_EPSILON,
        )
        epsilon = held.drop_in_place("epsilon")
        norms = [each for each in commits[NORMS] if each.count() and each.name not in self.metrics]
        costs = self._at_commits(self._totals)
        # The first model has cost nothing.
        known = [each.name for each in self._totals if not each.null_count()]
        if lacking := [name for name in known if costs[name].null_count()]:
            costs = costs.with_columns(pl.col(lacking).fill_null(0))
        curve = held.hstack(self.metrics).hstack(costs).hstack(norms)
        if not epsilon.count():
            return curve
        return apart_from_costs(curve, ["epsilon"]).hstack([epsilon])

    @cached_property
    def server_columns(self) -> pl.DataFrame:
        """The columns `BUILT_IN`, for each row of `curve`."""
        return built_in_columns(self.rounds, self.evaluations["version"])

    @cached_property
    def server_means(self) -> dict[str, float | None]:
        """The means of `BUILT_IN` over all commits, also those after the last evaluation."""
        last = pl.Series([self.rounds["committed"].sum()], dtype=pl.Int64)
        return built_in_columns(self.rounds, last).row(0, named=True)

    def curve_with(self, column: str) -> pl.DataFrame:
        """Return `curve`, with this column added if it is one of `BUILT_IN` and no metric."""
        is_added = column in BUILT_IN and column not in self.curve
        return self.curve.hstack([self.server_columns[column]]) if is_added else self.curve

    def _at_commits(self, by_round: pl.DataFrame) -> pl.DataFrame:
        """Return for each evaluation the row of the round that made its model, or nulls."""
        closes = enumerate(self.rounds["model_version", "committed"].iter_rows())
        made_in = {version + 1: row for row, (version, committed) in closes if committed}
        return by_round[
            pl.Series([*map(made_in.get, self.evaluations["version"])], dtype=pl.UInt32)
        ]

    @cached_property
    def _totals(self) -> pl.DataFrame:
        """The costs so far, for each row of `rounds`."""
        return CostLedger(self.run, self.rounds).totals(are_wanted=self.wants_costs)

    @property
    def last_cost(self) -> CostSoFar:
        """The cost of the last model that was evaluated; of the whole run if none was."""
        if self._full and self.curve.height:
            return CostSoFar.of(self.curve.row(-1, named=True))
        return self.whole_cost

    @property
    def last_row(self) -> Mapping[str, Any]:
        """The last evaluation of a trained model; empty if there is none."""
        curve = learning_curve.trained(self.curve)
        return self.final_row or (curve.row(-1, named=True) if curve.height else {})

    @cached_property
    def whole_cost(self) -> CostSoFar:
        """The cost of all closed cycles."""
        if not self._full:
            return NOTHING
        totals = self._totals
        return CostSoFar.of(totals.row(-1, named=True)) if len(totals) else CostSoFar(0, 0, 0, 0.0)

    @cached_property
    def traffic(self) -> dict[str, int]:
        """The bytes of `last_cost`, by what was sent. Empty below telemetry `full`."""
        if self.last_cost.both is None:
            return {}
        version, made = self.evaluations["version"].max(), self.rounds["model_version"]
        cycles = len(made if version is None else made.filter(made < version))
        return CostLedger(self.run, self.rounds).traffic(cycles)

    @cached_property
    def activity(self) -> Activity | None:
        """How clients and server spent their time. None below telemetry `full`."""
        return activity(self.run, self.end) if self._full else None

    @cached_property
    def variance(self) -> pl.DataFrame:
        """How V falls within a bin (`drawn_decay`)."""
        return drawn_decay(self.rounds)

    @cached_property
    def thresholds(self) -> list[float]:
        """Those of its variance gate."""
        return self.rounds["threshold"].drop_nulls().unique().sort().to_list()

    @cached_property
    def commits_by_rule(self) -> dict[str, int]:
        """The number of commits for each `reason`."""
        return dict(sorted(Counter(self.rounds.filter("committed")["reason"]).items()))

    @cached_property
    def has_bins(self) -> bool:
        """Whether a lap has several commits."""
        return bool((self.rounds["bin"] > 0).any())

    @property
    def observed(self) -> ObservedRun:
        """What it has observed, and what it hasn't."""
        ending, condition = self.run.verdict, self.run.condition
        verdict, commits = (ending.verdict, ending.commits) if ending else (UNFINISHED, 0)
        limits = {name: getattr(condition.stop, name) for name in LIMITED}
        return ObservedRun(
            self.curve, verdict, commits, limits, bool(self.final_row), is_in_rounds(condition)
        )

    def reaching(self, score: float, metric: str = "score") -> ObservedTarget:
        """Return what it has observed of a target of a `main_metric`."""
        sign = self.sign if metric == "score" else self._task_sign
        return self.observed.of_target(score, metric, sign, self.window)

    def to_reach(self, score: float, cost: str, metric: str = "score") -> float | None:
        """Return one cost until `score` was first reached: `time` in seconds, or an axis of
        `flame.cumulative_costs`. None if it never was, or if the run's telemetry is too little for
        it.
        """
        self.check_recorded(TARGET_COLUMNS[cost])
        return self.reaching(score, metric).row.get(TARGET_COLUMNS[cost])

    @property
    def is_federated(self) -> bool:
        return is_federated(self.run)

    def check_recorded(self, column: str) -> None:
        """Raise ConfigError for an optional cost that this run doesn't have, or a wrong one."""
        if column in OPTIONAL and column not in self.optional_costs:
            raise not_recorded(self.run.label, column)
        if column in self.meaning.wrong_costs:
            raise wrong_cost(self.run.label, column)

    def sustained(self) -> float | None:
        """Return the mean score of the evaluations of the last commits."""
        return learning_curve.sustained_score(self.evaluations)

    def peak(self) -> float | None:
        """Return the best score."""
        return learning_curve.peak(self.evaluations, self.sign)

    def at_best_validation(self) -> float | None:
        """Return the test score of the earliest trained evaluation with the best validation score.

        It is None unless both are of one model. So personal models have `personal_validation` and
        `held_out`, and an algorithm with its own score needs its own `validation_score`.
        """
        curve, chosen_by, tested = learning_curve.trained(self.curve), "validation_score", "score"
        if self.is_personal and self.score == self.task_score:
            chosen_by, tested = "personal_validation", "held_out"
        elif self.score != self.task_score or SERVER_SCORE in curve:
            chosen_by = chosen_by if SERVER_VALIDATION in curve else ""
        if chosen_by not in curve or tested not in curve:
            return None
        rows = curve.drop_nulls(chosen_by).select(chosen_by, tested).rows()
        score: float | None = max(rows, key=lambda row: self.sign * row[0])[1] if rows else None
        return score

    def loss_drop(self, wide: int = 1) -> float | None:
        """Return by how much the loss fell, from `first_loss` to the last `wide` evaluations."""
        is_measured_apart = self.first_loss.source == "clients"
        start = self.first_loss.loss if is_measured_apart else None
        return learning_curve.loss_drop(self.evaluations, wide, start)

    @cached_property
    def first_loss(self) -> FirstLoss:
        """The loss before training, or without `eval.initial` the nearest that was recorded."""
        if self.initial:
            return FirstLoss(self.initial["loss"], "first_model")
        if self.run.inherited.method.type in GRADIENT_METHODS:
            work = self._merged_work("loss", "samples")
            first = work.filter(at=1).unique("trainer", maintain_order=True) if len(work) else work
            if samples := first["samples"].sum():
                total = (first["loss"] * first["samples"]).sum()
                return FirstLoss(float(total) / float(samples), "clients")
        return FirstLoss(self.evaluations["loss"].first(), "first_evaluation")  # type: ignore[arg-type]

    @cached_property
    def laps(self) -> pl.DataFrame:
        """The last commit of each completed lap: commits, uploads, time_s, wall_s."""
        commits = self.rounds.filter("committed").select(
            lap="round",
            commits=pl.col("model_version") + 1,
            uploads="accepts",
            time_s=pl.col("stamp_ns") / SECOND,
            wall_s="wall_s",
        )
        ends = self.run.telemetry.frame("run_end")["round"]
        opened = ends[-1] if ends.len() else self.rounds["round"].max()
        return (
            commits.group_by("lap", maintain_order=True)
            .last()
            .filter(pl.col("lap") < (opened or 0))
        )
