"""`flame.experiment`: several algorithms and seeds from Python, side by side and perhaps tuned."""

import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from flame.analysis.choosing import choose
from flame.analysis.results import Results, in_given_order
from flame.config.arguments import arguments_of, as_lists, condition_at
from flame.config.experiments import Resolved
from flame.config.files.sweeps import Point
from flame.config.files.tune import Search, parse_tune
from flame.config.fingerprint import run_fp
from flame.config.world import World
from flame.errors import ComparisonWarning, ConfigError, plain_values
from flame.launch.preflight.checks.before_run import check_possible
from flame.launch.preflight.estimates.holding import bytes_held, room_for_runs
from flame.launch.preflight.estimates.measure import machine, measure
from flame.launch.preflight.gpu_lanes import gpu_lanes
from flame.launch.results.notebook import count_runs
from flame.launch.sweeping.arms import Arm, find, trial_arms, tuning_world
from flame.launch.sweeping.crew import Crew, End
from flame.launch.sweeping.places import Processes
from flame.launch.sweeping.relay import Report
from flame.launch.sweeping.reuse import drop_outdated
from flame.launch.ui import Ui
from flame.system.quoting import name_part
from flame.system.warning import warn_user
from flame.tasks.generators import keep_generators
from flame.tasks.grad_mode import with_gradients
from flame.tasks.task import TaskWarning
from flame.telemetry.sweep_mark import mark


@keep_generators()
@with_gradients()
def experiment(
    algorithms: Sequence[Any],
    *,
    seeds: Iterable[int] = (1, 2, 3),
    tune: Mapping[str, Any] | None = None,
    world: World | str = "sim",
    run_set: str = "custom",
    runs: Path | str = "runs",
    rerun_outdated: bool = False,
    **settings: Any,
) -> Results:
    """Run each algorithm with each seed, on all cores, and return the results of just these runs.

    Finished runs are kept and interrupted ones resumed, so a second call computes only what is new.

    algorithms: each is the name of a baseline, a method or its class, or a dict of settings.
    seeds: those of the reported runs.
    tune: what a run-set's [section](../experiments.md#tuning) of this name has. Each algorithm
        then runs at the best point of its grid. In `override`, it has the name of its table row.
    world: `"sim"`, `"real"`, or a `World`. Real runs go one after another, and tuning is simulated.
    run_set: part of the directories' names.
    runs: the folder for run directories.
    rerun_outdated: use no earlier run that other code of flame made.
    settings: the arguments of a `Condition` that all algorithms share. Their own ones win.

    Raises ConfigError for an invalid setting, and if a run has crashed or was stopped; the others
    are finished first. Ctrl-C and TERM act as in `flame.run`.
    """
    world = World.model_validate({"kind": world}) if isinstance(world, str) else world
    if isinstance(algorithms, str | Mapping | BaseModel) or not isinstance(algorithms, Iterable):
        algorithms = [algorithms]
    if not isinstance(seeds, Iterable):
        raise ConfigError(f"`seeds` is `{seeds}`", "give a list, such as `seeds=[1, 2, 3]`")
    every, seeds = [arguments_of(each, settings) for each in algorithms], [*seeds]
    name, folder = name_part(run_set).replace("_", "-"), Path(runs)
    make = partial(_make_missing, runs=folder, rerun_outdated=rerun_outdated)

    def arms_at(points: Sequence[Point]) -> list[Arm]:
        return [
            Arm({}, Resolved(name, condition_at(arguments, point, seed), {}), is_reported=True)
            for arguments, point in zip(every, points, strict=True)
            for seed in seeds
        ]

    arms = arms_at([{}] * len(every))
    _check(arms, world)
    if tune is not None:
        names = [arm.condition.name for arm in arms[:: len(seeds)]]
        section = parse_tune(as_lists(plain_values(tune)), names, "tune")
        section.check_fresh(seeds)
        searches = [
            section.search(name, baseline, partial(condition_at, arguments))
            for baseline, arguments in zip(names, every, strict=True)
        ]
        grids = [trial_arms(search) if search else [] for search in searches]
        _check(trials := [*chain(*grids)], tuning_world(world))
        make(trials, tuning_world(world))
        arms = arms_at([*map(partial(_winner, runs=folder), searches, grids)])
    make(arms, world)
    for path in _paths(arms):
        mark(path, is_of_sweep=False)
    return in_given_order(_paths(arms))


def _winner(search: Search | None, trials: Sequence[Arm], runs: Path) -> Point:
    if search is None:
        return {}
    point, winner = choose(search, _paths(trials))
    winner.write(runs)
    for doubt in winner.doubts:
        warn_user(doubt, ComparisonWarning)
    return point


def _check(arms: Sequence[Arm], world: World) -> None:
    """Raise what can be known before any run starts."""
    if not arms:
        raise ConfigError("the experiment has no runs", "give at least one algorithm and one seed")
    first_of: dict[str, Arm] = {}
    for arm in arms:
        if first_of.setdefault(run_fp(arm.condition), arm) is not arm:
            raise ConfigError(
                f"the experiment has `{arm}` twice", "list each algorithm and seed once"
            )
        check_possible(arm.condition, world)


def _paths(arms: Sequence[Arm]) -> list[Path]:
    return [arm.done.path for arm in arms if arm.done]


def _make_missing(arms: Sequence[Arm], world: World, runs: Path, rerun_outdated: bool) -> None:
    """Give each arm its finished run. Raises ConfigError if one has none in the end."""
    for arm in arms:
        arm.rerun_outdated = rerun_outdated
    find(arms, world, runs)
    for note in drop_outdated(arms, world, runs):
        warn_user(note, TaskWarning)
    waiting = [arm for arm in arms if arm.free]
    ends = {id(arm): end for arm, end in _carry_out(waiting, world, runs)} if waiting else {}
    find(arms, world, runs)
    if missing := [arm for arm in arms if arm.done is None]:
        end = ends.get(id(missing[0]), "another process is running it")
        why = end if isinstance(end, str) else f"{end.verdict}: {end.reason} (`{end.path}`)"
        raise ConfigError(
            f"{len(missing)} of {len(arms)} runs haven't finished, such as `{missing[0]}`: {why}",
            "remove the cause and repeat the call, which keeps the finished runs",
        )


def _carry_out(arms: Sequence[Arm], world: World, runs: Path) -> Iterator[tuple[Arm, End]]:
    """Make runs side by side if there is room for that, and else in this process."""
    place = _side_by_side(arms, world)
    if place is None:
        for arm in arms:
            yield arm, arm.job(world, runs).run_here()
        return

    if "pool" not in world.model_fields_set:  # these processes are flame's own, so they may fork
        world = world.model_copy(update={"pool": "auto"})
    crew, said = Crew(place, lambda text: None), _Warnings()
    ends = crew.carry_out(arms, lambda arm: crew.run(arm.job(world, runs), said))
    for ended in count_runs(ends, len(arms)):
        while said.warnings:  # here, since only this thread has the user's line below it
            warn_user(*said.warnings.pop(0))
        yield ended
    crew.pass_signals_on()


def _side_by_side(arms: Sequence[Arm], world: World) -> Processes | None:
    """Return as many processes as cores, memory and GPUs allow. The first run stands for all."""
    if len(arms) < 2 or world.kind == "real" or world.executor not in (None, "stacked"):
        return None
    conditions, facts = [arm.condition for arm in arms], measure(arms[0].condition, world)
    if facts.fault is not None:
        raise facts.fault
    held = max(bytes_held(each, facts.vector) for each in conditions) + facts.cached
    room = room_for_runs(conditions, replace(machine(0, broker=False), held=held))
    gpus = gpu_lanes(world, [facts])
    at_once = min(room, len(gpus) or room)
    return Processes(at_once, _relay_warnings, gpus, len(arms)) if at_once > 1 else None


class _Warnings(Ui):
    """Collects the warnings of all runs."""

    def __init__(self) -> None:
        self.warnings: list[tuple[str, type[Warning]]] = []

    def warned(self, text: str, category: type[Warning]) -> None:
        self.warnings.append((text, category))


def _relay_warnings(send: Callable[[Report], None]) -> Ui:
    """Let a run warn as it would in the user's program, but through that, which repeats nothing."""

    def show(message: Warning | str, category: type[Warning], *_: Any, **__: Any) -> None:
        # The caller may not be able to import a class that other code has defined.
        known = (
            kind for kind in category.mro() if kind.__module__.startswith(("flame.", "builtins"))
        )
        send(Report("", "warned", (str(message), next(known))))

    warnings.showwarning = show
    return Ui()
