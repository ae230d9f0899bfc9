"""`flame.experiment` runs several algorithms and seeds side by side, and may tune them first."""

import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from inspect import Signature, signature
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from pydantic import BaseModel

from flame.analysis.results import Results, in_given_order
from flame.analysis.tuning.winner_choice import joined_doubts
from flame.config.baselines import baseline_fields
from flame.config.checks.call_arguments import as_world
from flame.config.checks.degenerate_settings import check_namesakes
from flame.config.condition import Condition
from flame.config.experiment_arguments import arguments_of, as_lists, condition_at
from flame.config.experiments import Resolved
from flame.config.files.sweeps import Point, limit_runs
from flame.config.files.tuning_grids import Search, parse_tune
from flame.config.fingerprint import run_fp
from flame.config.layers import NOTHING
from flame.config.world import World
from flame.core.input_limits import MAX_RUNS
from flame.errors import ComparisonWarning, ConfigError, plain_values, without_flags
from flame.launch.final_warnings import log_endings
from flame.launch.preflight.checks.condition_and_world import check_possible
from flame.launch.preflight.checks.user_class_audit import warn_of_classes
from flame.launch.progress_ui import Ui
from flame.launch.results.live.callback_runner import Log, callbacks_of
from flame.launch.results.notebook import default_ui, run_counter
from flame.launch.resumption.reuse_decision import UNCHANGED
from flame.study import study
from flame.study.local_processes import MakeUi
from flame.study.planned_runs import PlannedRun, RunBatch, trial_arms, with_uncompared_of
from flame.study.run_queue import Relay, UiCall
from flame.system.call_cache import one_call
from flame.system.quoting import name_part
from flame.system.tracebacks import ShortErrors
from flame.system.warning import Notice, heard_by, inform, kind_of, tell, warn_user
from flame.tasks.generators import keep_generators
from flame.tasks.task import TaskWarning
from flame.tasks.torch_mode import with_gradients
from flame.user_code.code_copy import among_seeds

if TYPE_CHECKING:
    from flame.config.condition_arguments import ConditionArguments
else:
    ConditionArguments = dict


def experiment(
    algorithms: Sequence[Any],
    *,
    seeds: Iterable[int] = (1, 2, 3),
    tune: Mapping[str, Any] | None = None,
    world: World | str = "sim",
    run_set: str = "custom",
    runs: Path | str = "runs",
    log: Log = None,
    resume: bool = True,
    rerun_outdated: bool = False,
    **settings: Unpack[ConditionArguments],
) -> Results:
    """Run each algorithm with each seed, on all cores, and return the results of just these runs.

    Finished runs are kept and interrupted ones resumed, so a second call computes only what is new.
    Several jobs that make the same call share the runs.

    algorithms: each is the name of a baseline, a method or its class, or a dict of settings.
    seeds: those of the reported runs.
    tune: what an experiment's [section](../experiments.md#tuning) of this name has. Each algorithm
        then runs at the best point of its grid. In `override`, it has the name of its table row.
    world: `"sim"`, `"real"`, or a `World`. Real runs go one after another, and tuning is simulated.
    runs: the folder for run directories.
    log: as in `flame.run`, for each computed run but those of a tuning. With a `Callback` object,
        the runs go one after another in this process, so that it gets their calls.
    settings: the arguments of a `Condition` that all algorithms share. Their own ones win.
    run_set: the name of the experiment, which becomes part of the directories' names.
    resume: use the earlier runs in `runs`. With `False`, all are computed again, those of a tuning
        too, and take the earlier ones' place in tables.
    rerun_outdated: use no earlier run that another version of flame made.

    Raises ConfigError for an invalid setting, and if a run has crashed or was stopped; the others
    are finished first. Ctrl-C and TERM act as in `flame.run`.
    """
    with ShortErrors(), _called_by_script():
        world, folder, ui = as_world(world), Path(runs), _ScriptUi()
        algorithms, seeds = _listed(algorithms, seeds)
        callbacks_of(log)  # refuses a wrong one before any run
        shared = ConditionArguments(**settings)  # Jedi completes what this call takes
        every = [arguments_of(each, shared) for each in algorithms]
        name = name_part(run_set).replace("_", "-")

        def arms_at(points: Sequence[Point]) -> list[PlannedRun]:
            return [
                PlannedRun({}, _resolved(name, arguments, point, seed), is_reported=True)
                for arguments, point in zip(every, points, strict=True)
                for seed in seeds
            ]

        with among_seeds(len(seeds)):
            arms = arms_at([{}] * len(every))
            _check(arms, world)
            _check_shared([arm.resolved for arm in arms[:: len(seeds)]], algorithms, shared)
            if tune is not None:
                searches = _searches(tune, arms[:: len(seeds)], every, seeds)
                chosen = study.tune(
                    searches, world, folder, ui, resume=resume, rerun_outdated=rerun_outdated
                )
                for doubt in joined_doubts(winner for _, winner in chosen):
                    warn_user(doubt, ComparisonWarning)
                arms = arms_at([point for point, _ in chosen])
            batch = RunBatch(arms, world, folder, rerun_outdated, resume=resume, log=log)
            study.finish([batch], ui)
        if kept := sum(arm.decision.action == "keep" for arm in ui.arms):
            line = f"flame kept {kept} of {len(ui.arms)} runs from `{folder}`, which {UNCHANGED}"
            inform(with_uncompared_of(line, ui.arms))
        batch.check_finished()
        log_endings([arm.done for arm in arms if arm.done])
        return in_given_order([arm.done.path for arm in arms if arm.done])


@contextmanager
def _called_by_script() -> Iterator[None]:
    """Restore the script's random generators and torch's mode afterwards; repeat no warning."""
    with keep_generators(), with_gradients(), heard_by(tell, kind_of), one_call(), without_flags():
        yield


def _listed(algorithms: Any, seeds: Iterable[int]) -> tuple[list[Any], list[int]]:
    if isinstance(algorithms, str | Mapping | BaseModel) or not isinstance(algorithms, Iterable):
        algorithms = [algorithms]
    if not isinstance(seeds, Iterable):
        raise ConfigError(f"`seeds` is `{seeds}`", "give a list, such as `seeds=[1, 2, 3]`")
    algorithms, seeds = [*algorithms], [*islice(seeds, MAX_RUNS + 1)]
    limit_runs("flame.experiment", len(algorithms) * len(seeds))
    return algorithms, seeds


def _searches(
    tune: Mapping[str, Any],
    arms: Sequence[PlannedRun],
    every: Sequence[Mapping[str, Any]],
    seeds: Sequence[int],
) -> list[Search]:
    """Return the tuning grid of each algorithm. arms, every: a run and the arguments of each."""
    names = [arm.condition.name for arm in arms]
    section = parse_tune(as_lists(plain_values(tune)), names, "tune")
    section = section.reporting(seeds, is_one_job=len(seeds) == 1)
    searches = [
        section.search(arm.resolved.run_set, arm.condition.name, partial(condition_at, arguments))
        for arm, arguments in zip(arms, every, strict=True)
    ]
    _check([arm for search in searches for arm in trial_arms(search)], World())
    return searches


def _signature() -> Signature:
    """Return a signature that lists each setting, for `help()` and notebooks."""
    *own, others = signature(experiment).parameters.values()
    _, *settings, _ = signature(Condition.__init__).parameters.values()
    shared = [each for each in settings if each.name != "seed"]
    return signature(experiment).replace(parameters=[*own, *shared, others])


experiment.__signature__ = _signature()  # type: ignore[attr-defined]


def _resolved(run_set: str, arguments: Mapping[str, Any], point: Point, seed: int) -> Resolved:
    condition, own = condition_at(arguments, point, seed), NOTHING
    with suppress(ConfigError):  # a whole condition needs no experiments.yaml
        own = baseline_fields(condition.baseline)
    return Resolved(run_set, condition, {}, own=own, given={*arguments})


def _check(arms: Sequence[PlannedRun], world: World) -> None:
    """Raise ConfigError for the mistakes in an experiment that show before any run starts."""
    if not arms:
        raise ConfigError("the experiment has no runs", "give at least one algorithm and one seed")
    first_of: dict[str, PlannedRun] = {}
    for arm in arms:
        if first_of.setdefault(run_fp(arm.condition), arm) is not arm:
            remedy = "list each algorithm and seed once"
            raise ConfigError(f"the experiment has `{arm}` twice", remedy)
        check_possible(arm.condition, world)
        warn_of_classes(arm.condition)


def _check_shared(
    each_once: Sequence[Resolved], algorithms: Sequence[Any], shared: Mapping[str, Any]
) -> None:
    if len({each.condition.name for each in each_once}) > 1:
        for each, algorithm in zip(each_once, algorithms, strict=True):
            own = arguments_of(algorithm, NOTHING)
            check_namesakes(each.condition, each.own, arguments_of(NOTHING, shared), [own])


class _ScriptUi(study.StudyUi):
    """Shows an experiment in a script, and only warns where `flame run` would ask or refuse.

    arms: all runs of the experiment, with those of its tuning.
    """

    def __init__(self) -> None:
        self.arms: list[PlannedRun] = []
        self._relayed = _Warnings()

    def on_notice(self, notice: Notice) -> None:
        is_unfair = (notice.topic, notice.category) == ("settings", ComparisonWarning)
        if not is_unfair and notice.topic != "verdict":  # `approve` and `log_endings` say these
            tell(notice)

    def looked_up(self, batch: RunBatch) -> None:
        self.arms += batch.arms

    def approve(self, checked: study.Checked) -> None:
        for batch, found in checked:
            if found.faults and batch.waiting:
                raise found.faults[0]
            if found.lacking_disk and batch.waiting:
                warn_user(
                    f"the runs may fill this disk: {found.lacking_disk}; give `runs` a folder on"
                    " another one, or store no tensors for replays, with `flame.World(blobs=0)`",
                    TaskWarning,
                )
            for text in found.unfair:
                warn_user(text, ComparisonWarning)
            for text in found.notes:
                inform(text)

    def relay(self) -> MakeUi:
        return _relay_warnings

    def display(self, arm: PlannedRun, *, is_here: bool) -> Ui:
        return default_ui(arm.condition) if is_here else self._relayed

    @contextmanager
    def following(self, batch: RunBatch) -> Iterator[None]:
        self._count_run = run_counter(len(batch.waiting))
        yield

    def ended(self, batch: RunBatch, arm: PlannedRun) -> None:
        self._count_run()
        while self._relayed.warnings:  # only this thread can name the user's line
            tell(self._relayed.warnings.pop(0))


class _Warnings(Ui):
    """Collects the warnings of the runs that other processes make."""

    def __init__(self) -> None:
        self.warnings: list[Notice] = []

    def on_notice(self, notice: Notice) -> None:
        take = self.warnings.append if notice.category else tell
        take(notice)


def _relay_warnings(send: Callable[[UiCall], None]) -> Ui:
    """Send the warnings of a run's process to the user's program, which shows each only once."""

    def show(message: Warning | str, category: type[Warning], *_: Any, **__: Any) -> None:
        # The caller may not be able to import a class that other code has defined.
        known = (
            kind for kind in category.mro() if kind.__module__.startswith(("flame.", "builtins"))
        )
        Relay(send).on_notice(Notice(str(message), next(known)))

    warnings.showwarning = show
    return Relay(send)
