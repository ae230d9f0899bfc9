"""`flame figs`: says which runs of a figs.yaml are missing, and makes them if the user agrees.

An arm without `seeds` can be drawn from any seeds of its run-set. If only further seeds of such
arms are missing, nobody is asked, but `--yes` makes them too.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from flame.analysis.finished import own, tuned_points
from flame.cli import consoles
from flame.cli.consoles import say
from flame.config.experiments import Experiments
from flame.config.files.sweeps import Point
from flame.config.world import World
from flame.data.prepared import prepare, present
from flame.data.sources import IN_WHEEL
from flame.errors import ConfigError
from flame.figures.arms import ArmSet, Given
from flame.figures.spec import Figs
from flame.folders import data_folder
from flame.launch.preflight.plan import Plan
from flame.tasks import Text
from flame.telemetry.origin import flame_edits
from flame.telemetry.sweep_mark import is_of_sweep

if TYPE_CHECKING:
    from flame.cli.screens.making import Made, MakingFlags

Tuned = Mapping[str, Mapping[str, Point]]
"""The best point of each baseline, by run-set."""


@dataclass(frozen=True, slots=True)
class Missing:
    """The seeds of a baseline that have no finished run.

    is_needed: whether the figures can't be drawn without them.
    """

    run_set: str
    baseline: str
    world: Literal["sim", "real"]
    seeds: tuple[int, ...]
    is_needed: bool

    def __str__(self) -> str:
        seeds = f"seed{'s' * (len(self.seeds) > 1)} {', '.join(map(str, self.seeds))}"
        return f"{self.baseline} of `{self.run_set}`, {seeds}, {self.world}"


def make_missing_runs(
    figs: Figs, runs: Path, replaced: Given, *, yes: bool, rerun_outdated: bool = False
) -> None:
    """Offer to make the runs that the arms lack.

    replaced: the arms whose runs are named on the command line.
    rerun_outdated: a run that other code of flame made is missing too.

    Raises ConfigError if the user declines, or if the runs can't be made.
    """
    missing = find_missing(figs, runs, replaced, rerun_outdated=rerun_outdated)
    if not missing or figs.registry is None:
        return
    or_outdated = ", or were made with other code" if rerun_outdated else ""
    say(f"These runs of {figs.path.name} aren't in `{runs}`{or_outdated}:")
    for entry in missing:
        say(f"  {entry}")
    if not yes and not any(entry.is_needed for entry in missing):
        say("The figures show the other seeds; --yes makes these first.")
        return

    from flame.cli.screens.making import Made, MakingFlags, make_runs

    plans = _plans(missing, figs.registry, runs, {})
    flags = MakingFlags(yes=yes, is_offer=not rerun_outdated, rerun_outdated=rerun_outdated)
    for plan in plans:
        _prepare_demo_data(plan)
    commands = " and ".join(f"`{_command(plan)}`" for plan in plans)
    run_sets = " and ".join(dict.fromkeys(f"`{plan.run_set}`" for plan in plans))
    made = _winners(plans, figs.registry, flags)
    if not isinstance(made, Made):
        # stdout lists the files of the figures, and nothing else
        made = make_runs(_plans(missing, figs.registry, runs, made), flags, consoles.err())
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


def find_missing(
    figs: Figs, runs: Path, replaced: Collection[str] = (), *, rerun_outdated: bool = False
) -> list[Missing]:
    """Return the missing runs that a run-set describes. Drawing reports all other faults."""
    found = []
    for key, arm in figs.arms.items():
        if key in replaced or arm.run_set is None or figs.registry is None:
            continue
        run_set = figs.registry.run_sets.get(arm.run_set.replace("_", "-"))
        baseline = arm.baseline or key
        if run_set is None or baseline not in run_set.baselines:
            continue
        its = own(runs, run_set.name, figs.registry, arm.world)
        finished = its.runs if arm.seeds is None else its.runs | its.swept
        by_seed = {seed: run for (name, seed), run in finished.items() if name == baseline}
        swept = {seed for seed in by_seed if arm.seeds is None and is_of_sweep(by_seed[seed])}
        wanted = arm.seeds or [*dict.fromkeys([*run_set.seeds, *sorted(by_seed.keys() - swept)])]
        outdated = {seed for seed in by_seed if rerun_outdated and flame_edits(by_seed[seed])}
        if seeds := tuple(seed for seed in wanted if seed not in by_seed or seed in outdated):
            is_needed = arm.seeds is not None or not by_seed or bool(outdated)
            # Beside its own runs, those of a sweep count only once the run-set has asked for them.
            seeds = tuple(seed for seed in wanted if seed in seeds or seed in swept)
            found.append(Missing(run_set.name, baseline, arm.world, seeds, is_needed))
    return found


def _winners(plans: Sequence[Plan], registry: Experiments, flags: "MakingFlags") -> "Tuned | Made":
    """Return the best points of the plans' baselines. Those that have none yet are tuned first."""
    from flame.cli.screens.tuning import tune

    found = defaultdict[str, dict[str, Point]](dict)
    for plan in plans:
        if (section := registry.run_set(plan.run_set).tune) is None:
            continue
        section.check_fresh(plan.seeds)
        known = tuned_points(plan.runs, plan.run_set, registry)
        found[plan.run_set] |= {name: point for name, point in known.items() if point}
        is_open = {name: flags.rerun_outdated or not point for name, point in known.items()}
        if untuned := [name for name in plan.baselines if is_open.get(name)]:
            chosen = tune(registry.searches(plan.run_set, untuned), World(), plan.runs, flags)
            if not isinstance(chosen, dict):
                return chosen
            found[plan.run_set] |= chosen
    return found


def _plans(
    missing: Sequence[Missing], registry: Experiments, runs: Path, tuned: Tuned
) -> list[Plan]:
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
        plans.append(Plan(run_set, resolved, [world], runs, resume=True))
    return plans


def _command(plan: Plan) -> str:
    only, seeds = ",".join(plan.baselines), ",".join(map(str, plan.seeds))
    return f"flame run {plan.run_set} --only {only} --seeds {seeds} --mode {plan.worlds[0].kind}"


def _prepare_demo_data(plan: Plan) -> None:
    """Download the small data sets that the plan needs, unless they are there."""
    tasks = [condition.task for condition in plan.conditions]
    for name in sorted({task.data for task in tasks if isinstance(task, Text)}):
        if name in IN_WHEEL and name not in present(data_folder()):
            prepare(name, say=say)
