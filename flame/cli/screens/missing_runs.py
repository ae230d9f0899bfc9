"""`flame figs`: says which runs of a figs.yaml are missing, and makes them if the user agrees.

An arm without `seeds` can be drawn from any seeds of its experiment. If only further seeds of such
arms are missing, nobody is asked, but `--yes` makes them too. It also checks the data of the runs
that are there, and whether the winners of a tuning are still the best.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Literal

from flame.analysis.finished_runs import own
from flame.cli import consoles
from flame.cli.consoles import say
from flame.cli.screens.confirmation import Made, MakingFlags
from flame.cli.screens.study import make_runs
from flame.cli.screens.tuning import show_tuning
from flame.config.experiments import Experiments, Resolved, RunSet
from flame.config.files.sweeps import Point
from flame.config.files.tuning_grids import SUFFIX
from flame.config.plug_in_code import code_with_values
from flame.config.world import World
from flame.data.corpora.sources import IN_WHEEL
from flame.data.corpora.storage import prepare, present
from flame.data.text_files import saying_text
from flame.errors import ConfigError
from flame.figures.arms import ArmSet, Given
from flame.figures.figs_file import Arm, Figs
from flame.folders import data_folder
from flame.launch.preflight.run_plan import RunPlan
from flame.launch.resumption.reuse_decision import (
    UNCHECKED,
    Decision,
    judge,
    opening_task,
    with_uncompared,
)
from flame.launch.resumption.run_request import RunRequest
from flame.store.files.kept_versions import kept_origin
from flame.store.files.run_marks import is_of_sweep
from flame.store.identity import compare
from flame.store.provenance import origin_of_code
from flame.study.planned_runs import PlannedRun
from flame.system.call_cache import one_call
from flame.tasks import Text

Tuned = Mapping[str, Mapping[str, Point]]
"""The best point of each baseline, by experiment."""
WrittenArm = tuple[Arm, RunSet, str]
"""An arm of a figs.yaml, with its experiment and its baseline."""


@dataclass(frozen=True, slots=True)
class MissingSeeds:
    """The seeds of a baseline that have no finished run.

    is_needed: whether the figures can't be drawn without them.
    """

    run_set: str
    baseline: str
    world: Literal["sim", "real"]
    seeds: tuple[int, ...]
    is_needed: bool

    def __str__(self) -> str:
        seeds = f"seed{'s' if len(self.seeds) > 1 else ''} {', '.join(map(str, self.seeds))}"
        return f"{self.baseline} of `{self.run_set}`, {seeds}, {self.world}"


@one_call()
def make_missing_runs(
    figs: Figs, runs: Path, replaced: Given, *, yes: bool, rerun_outdated: bool = False
) -> None:
    """Offer to make the runs that the arms lack.

    replaced: the arms whose runs are named on the command line.
    rerun_outdated: a run that other code of flame made is missing too.

    Raises ConfigError if the user declines, or if the runs can't be made.
    """
    if (registry := figs.registry) is None:
        return
    flags = MakingFlags(yes=yes, is_offer=not rerun_outdated, rerun_outdated=rerun_outdated)
    arms = [*_arms_of_run_sets(figs, registry, replaced)]
    look = partial(_find_missing, arms, registry, runs, flags)
    missing = look()
    plans = _plans(missing, registry, runs, {})
    if missing:
        or_outdated = ", or are outdated" if yes else ""
        if rerun_outdated:
            or_outdated = ", or were made with other code"
        say(f"These runs of {figs.path.name} aren't in `{runs}`{or_outdated}:")
        for entry in missing:
            say(f"  {entry}")
    if not yes and not any(entry.is_needed for entry in missing):
        if missing:
            say("The figures show the other seeds; --yes makes these first.")
        return

    for plan in plans:
        _prepare_demo_data(plan)
    commands = " and ".join(f"`{_command(plan)}`" for plan in plans) or "`flame run`"
    names = [plan.run_set for plan in plans] or [run_set.name for _, run_set, _ in arms]
    run_sets = " and ".join(f"`{name}`" for name in dict.fromkeys(names))
    made = _winners(arms, missing, registry, runs, flags)
    if not isinstance(made, Made):
        plans = _plans(look() if made else missing, registry, runs, made)
        made = make_runs(plans, flags, consoles.err())  # stdout lists only the files of the figures
    if made is Made.REFUSED_BY_CHECK:
        raise ConfigError(
            f"the runs of {run_sets} can't be started",
            f"follow the hints above, or make them with {commands}",
        )
    if made is Made.NOT_ALL:
        raise ConfigError(
            f"not all runs of {run_sets} ended well, so no figure was drawn",
            "the same command goes on with the runs that are still missing",
        )
    if made is Made.ALL:
        return
    try:
        ArmSet(figs, runs, replaced, blind=False)
    except ConfigError as error:  # it also says why a run with the right name doesn't count
        raise ConfigError(error.what, f"--yes makes all missing runs, as does {commands}") from None


def _arms_of_run_sets(figs: Figs, registry: Experiments, replaced: Given) -> Iterator[WrittenArm]:
    """Yield the arms that an experiment describes. Drawing reports all other faults."""
    for key, arm in figs.arms.items():
        run_set = registry.run_sets.get((arm.run_set or "").replace("_", "-"))
        if key not in replaced and run_set and (arm.baseline or key) in run_set.baselines:
            yield arm, run_set, arm.baseline or key


def _find_missing(
    arms: Sequence[WrittenArm],
    registry: Experiments,
    runs: Path,
    flags: MakingFlags,
) -> list[MissingSeeds]:
    found, stored = [], [_stored(*each, registry, runs) for each in arms]
    if flags.yes or flags.rerun_outdated:  # else figures need no data
        _judge_all([*chain(*stored)], runs, flags)
    else:
        _name_other_values([*chain(*stored)])
    for (arm, run_set, baseline), planned in zip(arms, stored, strict=True):
        by_seed = {each.condition.seed: each.done for each in planned if each.done}
        swept = {seed for seed in by_seed if arm.seeds is None and is_of_sweep(by_seed[seed])}
        wanted = arm.seeds or [*dict.fromkeys([*run_set.seeds, *sorted(by_seed.keys() - swept)])]
        outdated = {each.condition.seed for each in planned if not each.decision.kept}
        if seeds := tuple(seed for seed in wanted if seed not in by_seed or seed in outdated):
            is_needed = arm.seeds is not None or not by_seed or bool(outdated)
            # Beside its own runs, those of a sweep count only once the run-set has asked for them.
            seeds = tuple(seed for seed in wanted if seed in seeds or seed in swept)
            found.append(MissingSeeds(run_set.name, baseline, arm.world, seeds, is_needed))
    return found


def _name_other_values(stored: Sequence[PlannedRun]) -> None:
    """Without `--yes`, the figures show the stored runs all the same."""
    found = (
        compare(kept_origin(each.done), origin_of_code(code_with_values(each.condition)))
        for each in stored
        if each.done and each.condition.external
    )
    for other in dict.fromkeys(str(each) for each in found if each.inputs):
        say(f"warning: the figures show runs that had {other}; --yes makes them again")


def _judge_all(stored: Sequence[PlannedRun], runs: Path, flags: MakingFlags) -> None:
    """Decide whether each run is still kept. Making the others again says why they aren't."""
    for each in stored:
        assert each.done is not None
        request = RunRequest(
            each.condition, World(), each.resolved.run_set, runs, flags.rerun_outdated
        )
        each.decision = judge(each.done, each.decision, request, opening_task)
    for remark in dict.fromkeys(text for each in stored for text in each.decision.remarks):
        if UNCHECKED in remark:
            say(f"note: a run {remark}")
    if names := [name for each in stored for name in each.decision.uncompared]:
        say(with_uncompared("runs are kept", names))


def _stored(
    arm: Arm, run_set: RunSet, baseline: str, registry: Experiments, runs: Path
) -> list[PlannedRun]:
    """Return the runs that an arm would show, each with its condition as it is written today."""
    its, found = own(runs, run_set.name, registry, arm.world), []
    for (name, seed), run in (its.runs if arm.seeds is None else its.runs | its.swept).items():
        if name == baseline:
            condition = its.written[name].model_copy(update={"seed": seed})
            resolved, kept = Resolved(run_set.name, condition, {}), Decision.to_use("keep", run)
            found.append(PlannedRun({}, resolved, done=run, decision=kept))
    return found


def _winners(
    arms: Sequence[WrittenArm],
    missing: Sequence[MissingSeeds],
    registry: Experiments,
    runs: Path,
    flags: MakingFlags,
) -> Tuned | Made:
    """Tune the arms' baselines, but none that has all its runs and whose grid was deleted."""
    lacking = {(entry.run_set, entry.baseline) for entry in missing}
    baselines = defaultdict[str, list[str]](list)
    for _, run_set, baseline in arms:
        has_grid = any(runs.glob(f"*_{run_set.name}{SUFFIX}_*_sim"))
        if run_set.tune and (has_grid or (run_set.name, baseline) in lacking):
            baselines[run_set.name].append(baseline)
    for entry in missing:
        if section := registry.run_set(entry.run_set).tune:
            section.check_fresh(entry.seeds)
    found = {}
    for name, only in baselines.items():
        chosen = show_tuning(registry.searches(name, only, gridless=True), World(), runs, flags)
        if not isinstance(chosen, dict):
            return chosen
        found[name] = chosen
    return found


def _plans(
    missing: Sequence[MissingSeeds], registry: Experiments, runs: Path, tuned: Tuned
) -> list[RunPlan]:
    """Return a plan for each group of baselines that lack the same seeds."""
    # Several arms may name one baseline.
    seeds_of = defaultdict[tuple[str, Literal["sim", "real"], str], set[int]](set)
    for entry in missing:
        seeds_of[entry.run_set, entry.world, entry.baseline].update(entry.seeds)
    groups = defaultdict[tuple[str, Literal["sim", "real"], tuple[int, ...]], list[str]](list)
    for (run_set, kind, baseline), seeds in seeds_of.items():
        groups[run_set, kind, tuple(sorted(seeds))].append(baseline)

    plans = []
    for (run_set, kind, ordered_seeds), baselines in groups.items():
        points = tuned.get(run_set, {})
        resolved = registry.resolve(run_set, only=baselines, seeds=ordered_seeds, tuned=points)
        world = World(pool="auto") if kind == "sim" else World(kind="real")
        plans.append(RunPlan(run_set, resolved, [world], runs, resume=True))
    return plans


def _command(plan: RunPlan) -> str:
    only, seeds = ",".join(plan.baselines), ",".join(map(str, plan.seeds))
    return f"flame run {plan.run_set} --only {only} --seeds {seeds} --mode {plan.worlds[0].kind}"


def _prepare_demo_data(plan: RunPlan) -> None:
    """Download the small data sets that the plan needs, unless they are there."""
    tasks = [condition.task for condition in plan.conditions]
    for name in sorted({task.data for task in tasks if isinstance(task, Text)}):
        if name in IN_WHEEL and name not in present(data_folder()):
            prepare(name, say=saying_text(say))
