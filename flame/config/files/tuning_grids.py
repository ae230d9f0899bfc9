"""The section `tune` of an experiment: the grid of each baseline, and how its winner is chosen.

grid: a list of values to try for each setting, such as `{method.lr: [0.01, 0.1]}`. A setting that a
    flag gives isn't tuned.
override: more of the grid for single baselines, such as `{fedprox: {method.mu: [0.01, 0.1]}}`. A
    list replaces the grid's, and `null` removes it.
seeds: the seeds of the tuning runs, by default `[0]`. They must differ from the reported seeds.
by: `score`, the default, or a metric with a direction (docs/tasks.md#loss-and-score), for the
    best mean at the end; or `rounds`, `time`, `traffic`, `energy`, `work` or `memory` for the
    lowest mean until `target`. The score decides between equal costs, and the loss between equal
    scores.
target: the score until which a cost counts.
window: the evaluations in a row that must reach the target, by default 1.
every: the rounds between two evaluations of the tuning runs, if these should save time; by default
    `eval.every`. Their last round is then scored too, as by `eval.final`. It is refused where
    evaluations decide something: with `target`, `stop.target`, `stop.rule`, `eval.blocks` or a `by`
    of `flame.log`, and with `stop.stall` if `eval.validation: 0` leaves no validation data.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from hashlib import blake2b
from itertools import combinations
from math import isfinite, prod
from typing import Any

from flame.config.condition import Condition
from flame.config.files.sweeps import Point, check_apart, grid_axes, limit_runs, points_of, repeated
from flame.config.fingerprint import run_fp
from flame.core.metric_direction import declared_directions, how_to_declare, is_error
from flame.cumulative_costs import ON_REQUEST, OPTIONAL, TARGET_COLUMNS
from flame.data.images.benchmarks import benchmark_of
from flame.errors import ConfigError, check_mapping, shown, unknown
from flame.policies.plugins import outside
from flame.policies.server_log import is_logged, logged_directions
from flame.policies.setting_aliases import stored_path
from flame.tasks.images import Images
from flame.tasks.surrogate import Surrogate

KEYS = ("by", "every", "grid", "override", "seeds", "target", "window")
COST_COLUMNS = {"rounds": "commits"} | TARGET_COLUMNS
"""The costs by which an experiment can be tuned, and their columns of the curve."""
SUFFIX = "-tuning"
"""Follows the name of an experiment in the names of its tuning runs."""

Grid = Mapping[str, Sequence[Any]]


@dataclass(frozen=True, slots=True)
class Tune:
    """A section `tune`.

    where: its place, for messages.
    grids: the values of each setting, for each baseline.
    reported: the seeds of the experiment itself.
    is_one_job: it is a call with a single seed, which adds to other such calls.
    """

    where: str
    grids: Mapping[str, Grid]
    seeds: Sequence[int]
    by: str
    target: float | None
    window: int
    reported: Sequence[int] = ()
    is_one_job: bool = False
    every: int | None = None

    @property
    def metric(self) -> str:
        """What is compared at the end, or has to reach the target."""
        return self.by if self.target is None else "score"

    def reporting(self, seeds: Sequence[int], *, is_one_job: bool = False) -> "Tune":
        """Return the section of an experiment with these seeds. Raises ConfigError."""
        self.check_fresh(seeds)
        return replace(self, reported=[*map(int, seeds)], is_one_job=is_one_job)

    def check_fresh(self, reported: Collection[int]) -> None:
        """Raise ConfigError if a seed would both choose the settings and judge them."""
        if both := [seed for seed in self.seeds if seed in reported]:
            raise ConfigError(
                f"seed {both[0]} is in `{self.where}.seeds` and is also to be reported, where it"
                " would flatter the settings that it has chosen",
                "tune on other seeds than you report",
            )

    def search(
        self,
        run_set: str,
        baseline: str,
        condition_at: Callable[[Point, int], Condition],
        fixed: Collection[str] = (),
    ) -> "Search":
        """Return the tuning of a baseline, whose grid may be empty. Raises ConfigError.

        condition_at: makes the baseline's condition for a point and a seed.
        fixed: settings that a flag has given, and that are therefore not tuned.
        """
        grid = {
            name: values
            for name, values in self.grids[baseline].items()
            if stored_path(name) not in fixed
        }
        points = points_of(grid_axes(grid, self.where), self.where) if grid else ()
        of_all = sum(prod(map(len, each.values())) for each in self.grids.values() if each)
        limit_runs(self.where, of_all * len(self.seeds) if points else 0)
        trials = [(point, condition_at(point, seed)) for point in points for seed in self.seeds]
        check_apart(self.where, trials)
        for _, condition in trials:
            self._check_measured(condition)
            self._check_every(condition, grid)
            self._check_fine_tuning(condition, grid)
        return Search(run_set, baseline, self, grid, condition_at({}, self.seeds[0]), trials)

    def _check_every(self, condition: Condition, grid: Grid) -> None:
        evaluation, stop = condition.eval, condition.stop
        needs_evaluations = {
            f"{self.where}.target": self.target is not None,
            f"{self.where}.by": is_logged(self.by),  # a mean since the previous evaluation
            "stop.target": stop.target,
            "stop.rule": stop.rule,
            "stop.stall": _blind_to_tests(_validated(condition)).stop.stall,
            "eval.blocks": evaluation.blocks and evaluation.seconds,
            f"{self.where}.grid": grid.keys() & {"eval", "eval.every", "eval.final"},
        }
        for name in (name for name, is_set in needs_evaluations.items() if is_set and self.every):
            raise ConfigError(
                f"`{self.where}.every` skips evaluations on which `{name}` depends, so another"
                " point might win",
                f"remove `{self.where}.every`",
            )

    def _check_fine_tuning(self, condition: Condition, grid: Grid) -> None:
        is_varied = any(name.startswith("fine_tune.") for name in grid)
        if is_varied and not condition.fine_tunes_all and self.by != "unseen":
            what = f"`{self.where}.grid` varies a `fine_tune` that only unseen clients do"
            raise ConfigError(f"{what}, so `{self.by}` can't choose", "give `by: unseen`")

    def _check_measured(self, condition: Condition) -> None:
        column = COST_COLUMNS.get(self.by)
        declared = logged_directions(outside(condition))
        declared |= declared_directions(condition.task, condition.method)
        if column and self.target is None and self.by not in declared:
            raise _lacks_target(self.by, self.where)
        known = ["score", *COST_COLUMNS, *declared, *(["unseen"] if condition.eval.unseen else [])]
        if self.by not in known and not is_error(self.by):
            error = unknown("measure", self.by, known, f" in {self.where}.by")
            raise ConfigError(
                f"{error.what}, or a metric whose direction `{condition.name}` doesn't declare",
                f"give one of {', '.join(dict.fromkeys(known))}; the task's first metric is"
                f" `score`. For another, {how_to_declare(self.by)}",
            )
        if not condition.eval.every:
            what = f"`{self.where}` needs scores, but `{condition.name}` has `eval.every: 0`"
            raise ConfigError(what, "remove that")
        has_watts = condition.hardware or getattr(condition.system_model, "watts", None)
        is_counted = has_watts if column == "joules" else condition.counts_work
        if column in OPTIONAL and not is_counted:
            what = f"`{self.where}.by` is `{self.by}`, which needs {OPTIONAL[column]}"
            raise ConfigError(what, "set that, or tune by `time`")


@dataclass(frozen=True, slots=True)
class Search:
    """The tuning of one baseline.

    untuned: its condition without any point of the grid.
    written: its condition at each point, for each tuning seed.
    """

    run_set: str
    baseline: str
    tune: Tune
    grid: Grid
    untuned: Condition
    written: Sequence[tuple[Point, Condition]]

    @property
    def trials(self) -> list[tuple[Point, Condition]]:
        """The conditions that are run."""
        validated = [(point, _validated(condition)) for point, condition in self.written]
        blind = [(point, _blind_to_tests(condition)) for point, condition in validated]
        is_apart = len({run_fp(condition) for _, condition in blind}) == len(blind)
        trials = blind if is_apart else validated  # the grid is one of these very rules
        if (every := self.tune.every) is None:
            return trials
        return [(point, _with(each, "eval", every=every, final=True)) for point, each in trials]

    @property
    def key(self) -> str:
        """A fingerprint of all that decides the winner, apart from the data."""
        tune, runs = self.tune, [run_fp(condition) for _, condition in self.written]
        if tune.every:
            runs.append(f"every {tune.every}")
        text = repr([self.run_set, self.baseline, tune.by, tune.target, tune.window, runs])
        return blake2b(text.encode(), digest_size=6).hexdigest()


def _validated(condition: Condition) -> Condition:
    """Let the clients of a tuning run keep samples aside, or else the test set would choose."""
    task, is_written = condition.task, "validation" in condition.eval.model_fields_set
    has_own = callable(getattr(task, "validation", None))
    needs_none = isinstance(task, Surrogate) or (has_own and not condition.has_personal_scores)
    if is_written or needs_none:
        return condition
    return _with(condition, "eval", validation="auto")


def _with(condition: Condition, section: str, **settings: Any) -> Condition:
    changed = getattr(condition, section).model_copy(update=settings)
    return condition.model_copy(update={section: changed})


def _blind_to_tests(condition: Condition) -> Condition:
    """Return a condition that no test row can end, if it may have validation rows.

    A target and `stop.rule` move to these rows. Where they may lack the metric, the run goes on to
    its limit.
    The stall guard, which every target brings along, reads only test rows, so it is dropped.
    """
    stop, target, task = condition.stop, condition.stop.target, condition.task
    has_rows = condition.has_validation_rows
    may_have_rows = has_rows or (isinstance(task, Images) and not benchmark_of(task.data))
    if not may_have_rows or not (target or stop.stall or stop.rule):
        return condition
    metric = (target and target.metric) or "score"
    can_move = has_rows and condition.scores_as_usual
    if target and can_move and metric in ("score", "loss"):
        target = target.model_copy(update={"metric": f"validation_{metric}"})
    elif not metric.startswith(("validation_", "train_")):
        target = None
    blind: dict[str, Any] = {"target": target, "stall": None}
    if stop.rule and stop.rule_reads == "test":
        blind |= {"rule_reads": "validation"} if can_move else {"rule": None}
    return _with(condition, "stop", **blind)


def overwritten_differences(searches: Sequence[Search]) -> Iterator[str]:
    """Warn of baselines that differ only in what their grids set, as an ablation may."""

    def nameless(condition: Condition) -> str:
        return run_fp(condition.model_copy(update={"baseline": ""}))

    tried = [(each, {nameless(condition) for _, condition in each.written}) for each in searches]
    for (one, its), (other, theirs) in combinations(tried, 2):
        if its and its == theirs:
            yield (
                f"the grid makes `{one.baseline}` and `{other.baseline}` the same algorithm; to"
                f" keep a setting of one, give it `null` in `{one.tune.where}.override`"
            )


def parse_tune(section: Any, baselines: Sequence[str], where: str) -> Tune:
    """Parse the section of an experiment with these baselines. Raises ConfigError."""
    block = check_mapping(section, where)
    for key in block.keys() - KEYS:
        raise unknown("key", key, KEYS, f" in {where}")
    shared = check_mapping(block.get("grid") or {}, f"{where}.grid")
    override = check_mapping(block.get("override") or {}, f"{where}.override")
    for name in override.keys() - baselines:
        raise unknown("baseline", name, baselines, f" in {where}.override")
    _check_grid(shared, f"{where}.grid")
    grids = {}
    for name in baselines:
        own = check_mapping(override.get(name) or {}, f"{where}.override.{name}")
        spelled = {stored_path(key): key for key in own}
        below = {spelled.get(stored_path(key), key): values for key, values in shared.items()}
        grid = {key: values for key, values in {**below, **own}.items() if values is not None}
        _check_grid(grid, f"{where}.override.{name}")
        grids[name] = grid
    if not any(grids.values()):
        hint = "give it one, such as `grid: {method.lr: [0.01, 0.03, 0.1]}`"
        raise ConfigError(f"`{where}` has no `grid`", hint)
    seeds, window = _seeds(block.get("seeds", [0]), where), block.get("window", 1)
    if type(window) is not int or window < 1:
        raise ConfigError(f"`{where}.window` is {shown(window)}", "give a number of evaluations")
    if (every := block.get("every")) is not None and (type(every) is not int or every < 1):
        raise ConfigError(f"`{where}.every` is {shown(every)}", "give a number of rounds")
    return Tune(where, grids, seeds, *_goal(block, where), window, every=every)


def _check_grid(grid: Mapping[str, Any], where: str) -> None:
    for name in grid.keys() & {"seed", "baseline"}:
        raise ConfigError(f"`{where}` has `{name}`, which can't be tuned", "remove it")
    if grid:
        grid_axes(grid, where)


def _seeds(seeds: Any, where: str) -> list[int]:
    is_list = isinstance(seeds, list) and all(type(seed) is int and seed >= 0 for seed in seeds)
    if not (is_list and seeds) or repeated(seeds) is not None:
        hint = "list different integers from 0 on, such as `seeds: [0]`"
        raise ConfigError(f"`{where}.seeds` is {shown(seeds)}", hint)
    return list(seeds)


def _lacks_target(cost: str, where: str) -> ConfigError:
    what = f"`{where}.by` is `{cost}`, which needs a score to reach"
    return ConfigError(what, "add one, such as `target: 0.8`")


def _goal(block: Mapping[str, Any], where: str) -> tuple[str, float | None]:
    by, target = str(block.get("by", "score")).removeprefix("validation_"), block.get("target")
    may_be_own = by not in COST_COLUMNS or COST_COLUMNS[by] in ON_REQUEST
    if may_be_own and target is None:  # only a condition knows the user's metrics
        return by, None
    if by not in (known := ["score", *COST_COLUMNS]):
        error = unknown("measure", by, known, f" in {where}.by")
        raise ConfigError(
            f"{error.what}: a `target` needs a cost",
            f"{error.hint}. To tune by a metric, remove `target`",
        )
    if target is None:
        raise _lacks_target(by, where)
    if isinstance(target, bool) or not isinstance(target, int | float) or not isfinite(target):
        raise ConfigError(f"`{where}.target` is {shown(target)}", "give a score, such as 0.8")
    return by, float(target)
