"""Makes the runs of a study, for `flame run`, `sweep`, `figs` and `flame.experiment`.

    1. Decide for each run whether a stored one is reused (`flame.launch.resumption`).
    2. Make the pre-flight check, which also says how many runs fit on this machine.
    3. Make the missing runs: in this process, in several, or on a cluster. Other jobs with the same
       command take their share (`run_order`).

`tune` does that for grids, and records their winners. Nothing here prints or asks: the study calls
a `StudyUi` for that. Only pairs are made elsewhere (`flame.launch.pair`).
"""

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from dataclasses import replace
from itertools import chain, product, takewhile
from pathlib import Path
from time import sleep

from flame.analysis.tuning.winner_choice import check_direction, choose
from flame.config.files.sweeps import Point
from flame.config.files.tuning_grids import Search, overwritten_differences
from flame.config.world import World
from flame.errors import ComparisonWarning, ConfigError
from flame.launch.folder.stop_requests import LOOK_S
from flame.launch.policy_guards import own_policies
from flame.launch.preflight.checks.trial_findings import unseen_personal_models
from flame.launch.preflight.estimates.memory import memory_of_run
from flame.launch.preflight.findings import Findings, examine
from flame.launch.preflight.preparation import counted_trials, sharing_trials
from flame.launch.progress_ui import Ui
from flame.launch.results.live.callback_runner import VARIABLE as LOG_VARIABLE
from flame.launch.resumption.reuse_decision import decide, notice_of, with_uncompared
from flame.launch.run import launching
from flame.policies.plugins import is_external
from flame.runtime.compute.task_setting import device_for
from flame.store.files.caveats import add_caveat
from flame.store.files.run_marks import mark
from flame.store.run_differences import Shown, notes_on_code
from flame.store.tuning_winners import Winner, Winners
from flame.study.local_processes import MakeUi, Processes
from flame.study.planned_runs import IN_ONE_PROCESS, PlannedRun, RunBatch, trial_arms
from flame.study.run_order import ArmTurns
from flame.study.run_queue import End, Relay, RunHost, RunQueue, describe_failure
from flame.system.call_cache import one_call
from flame.system.tracebacks import CRASHES, ShortErrors
from flame.system.warning import Notice, heard_by, tell, warn_user
from flame.tasks.task import TaskWarning
from flame.tasks.torch_mode import OUT_OF_MEMORY
from flame.user_code.inputs.access_hooks import monitoring
from flame.user_code.module_values import LostValues, changed_by_runs, named

OTHER_INPUTS = (
    "a host of Ray had other data or weights than the launcher; copy them there, and repeat the"
    " command"
)
Checked = Sequence[tuple[RunBatch, Findings]]


class StudyUi:
    """Shows a study's progress, and may refuse to start it. This base class shows nothing."""

    keeps_signals = False
    """Whether Ctrl-C and TERM end only the runs, and not the program too."""

    def on_notice(self, notice: Notice) -> None:
        """Show a message, or pass it on to the next listener."""
        tell(notice)

    def signalled(self, text: str) -> None:
        """Show that a signal, such as Ctrl-C, is ending the runs in other processes."""

    def vouches(self) -> bool:
        """Whether the user confirms that the change that was just reported affects no result."""
        return False

    def looked_up(self, batch: RunBatch) -> None:
        """Show which runs of a batch are kept, resumed or computed, once that is decided."""

    def check(self, batch: RunBatch) -> Findings:
        """Make the pre-flight check of a batch's runs."""
        return examine(*batch.plans)

    def approve(self, checked: Checked) -> None:
        """Raise an error if the pre-flight check's findings forbid starting the missing runs."""

    def relay(self) -> MakeUi:
        """Return the factory of the `Ui` with which another process reports a run's progress."""
        return Relay

    def display(self, arm: PlannedRun, *, is_here: bool) -> Ui:
        """Return the `Ui` that shows one run. is_here: whether this process makes the run."""
        return Ui()

    def following(self, batch: RunBatch) -> AbstractContextManager[None]:
        """Return a context that is open while the missing runs of a batch are made."""
        return nullcontext()

    def ended(self, batch: RunBatch, arm: PlannedRun) -> None:
        """Show that one run of a batch has ended, or has failed to start."""

    def finished(self, batch: RunBatch) -> bool:
        """Show that a batch has ended. Returns whether the next batch may start."""
        return True


def finish(batches: Sequence[RunBatch], ui: StudyUi, searches: Sequence[Search] = ()) -> bool:
    """Reuse or make all runs of the batches. Returns False if `ui` has stopped after a batch.

    searches: the tunings whose grids these batches are, if any.
    """
    has_code = any(arm.condition.external for batch in batches for arm in batch.arms)
    held = monitoring() if has_code else nullcontext()  # once, and not for each run
    with one_call(), heard_by(ui.on_notice), sharing_trials() as shared, held:
        for batch in batches:
            if batch.reuses:
                _look_up(batch, ui)
            ui.looked_up(batch)
        checked = [(batch, ui.check(batch)) for batch in batches if batch.plans]
        for (_, found), search in product(checked, searches):
            # Each baseline may have its own task, and an algorithm a score of its own.
            if search.baseline in found.measured and not search.untuned.has_users_method:
                check_direction(search, found.measured[search.baseline].score)
        ui.approve(checked)
        for batch in batches:
            for arm in batch.arms:
                if arm.done is not None:
                    batch.request_for(arm).show_instead_of_others(arm.done.path)
        for batch, found in checked:
            for run_set in {arm.tunes for arm in batch.arms if arm.tunes}:
                Winners.announce(batch.runs, run_set)
            for arm in batch.kept:
                _adopt(arm)
            make_missing = _with_cluster if batch.cluster else _on_this_host
            with ui.following(batch):
                make_missing(batch, found, ui, shared.close)
            if not ui.finished(batch):
                return False
    return True


def _look_up(batch: RunBatch, ui: StudyUi) -> None:
    """Decide for each run whether a stored one is reused, and report each reason once."""
    said = Counter[tuple[type[Warning] | None, str]]()
    changed = defaultdict[str, list[PlannedRun]](list)
    for arm in batch.arms:
        arm.follow(decide(batch.request_for(arm)))
        if arm.decision.mark:
            changed[arm.decision.reason].append(arm)
    for arms in changed.values():
        tell(notice_of(_each_of(len(arms)), [arm.decision for arm in arms]))
        for arm in arms if ui.vouches() else ():
            (request := batch.request_for(arm)).marks.add(arm.decision.mark)
            arm.follow(decide(request))
    for arm in batch.arms:
        decision = arm.decision
        if decision.run and not (decision.kept or decision.mark):
            reason = with_uncompared(decision.reason, decision.uncompared)
            said[TaskWarning if decision.is_unexpected else None, reason] += 1
        elif batch.is_only_on_cluster and not decision.run:
            shorter = replace(batch.request_for(arm), may_extend=True).shorter_runs()
            said.update((TaskWarning, "begins again, as Ray extends no grid") for _ in shorter[:1])
        said.update((TaskWarning, text) for text in (*decision.doubts, *decision.remarks))
    for text in notes_on_code([Shown.of(arm.done) for arm in batch.arms if arm.done]):
        warn_user(text, TaskWarning)
    for (category, text), count in said.items():
        tell(Notice(f"{_each_of(count)} {text}", category))


def _each_of(count: int) -> str:
    return "one run" if count == 1 else f"each of {count} runs"


def tune(
    searches: Sequence[Search],
    asked: World,
    runs: Path,
    ui: StudyUi,
    *,
    resume: bool = True,
    rerun_outdated: bool = False,
    dry_run: bool = False,
) -> list[tuple[Point, Winner]]:
    """Run each search's grid, and record and return its best point.

    asked: the world of the experiment's own runs. Tuning is simulated, with the telemetry of costs.

    Raises UnfinishedRuns and ConfigError.
    """
    for search in searches:
        _check_stop_rule(search)
    for text in overwritten_differences(searches):
        ui.on_notice(Notice(text, ComparisonWarning))
    grids = [*map(trial_arms, searches)]
    by_point = defaultdict[str, list[PlannedRun]](
        list
    )  # the pre-flight compares those of one point
    for arm in chain(*grids):
        by_point[arm.place].append(arm)
    simulated = asked if asked.kind == "sim" else World(device=asked.device)
    world = simulated.model_copy(update={"level": "full"})
    batch = RunBatch([*chain(*by_point.values())], world, runs, rerun_outdated, resume=resume)
    finish([batch] if batch.arms else [], ui, searches)
    for grid in grids:
        has_all = all(arm.done or arm.crash for arm in grid)
        if grid and not (has_all and any(arm.done for arm in grid)):
            batch.check_finished()

    chosen = []
    for search, grid in zip(searches, grids, strict=True):
        point, winner = choose(search, [arm.done or arm.crash for arm in grid])
        if not dry_run:
            Winners(runs).elect(winner, next((arm.done for arm in grid if arm.done), None))
        chosen.append((point, winner))
    return chosen


def _check_stop_rule(search: Search) -> None:
    """Raise ConfigError before a tuning if its winner's stop rule would be refused after it."""
    conditions = [condition for _, condition in search.written] or [search.untuned]
    first, *others = map(unseen_personal_models, conditions)
    if first and all(others):
        raise ConfigError(f"{search.baseline}: {first.what}", first.remedy)


def _on_this_host(
    batch: RunBatch, found: Findings, ui: StudyUi, close_task: Callable[[], None]
) -> None:
    """Make a batch's missing runs on this machine, in this process or in several others.

    close_task: frees the model and data that the pre-flight check has loaded.
    """
    waiting = batch.waiting
    at_once = min(batch.jobs or found.at_once, len(waiting))
    if at_once < 2 and not batch.is_sweep:
        needs_processes = _here(batch, waiting, ui, may_leave=not batch.jobs)
        if not needs_processes:
            return
    elif found.is_short and not (batch.is_sweep or batch.jobs or _may_inherit(batch, close_task)):
        _here(batch, waiting, ui)
        return
    if rest := [arm for arm in waiting if not arm.end]:
        close_task()
        _elsewhere(batch, rest, Processes(at_once, ui.relay(), found.gpus, len(rest)), ui)


def _modules(batch: RunBatch) -> set[str]:
    return {name for arm in batch.waiting for name in batch.request_for(arm).code.modules}


def _may_inherit(batch: RunBatch, close_task: Callable[[], None]) -> bool:
    """Whether runs in one process could pass state on, through a module, a policy or a model."""
    if _modules(batch) or any(own_policies(arm.condition) for arm in batch.waiting):
        return True
    own = [batch.job_for(arm) for arm in batch.waiting if is_external(arm.condition.task)]
    for job in {repr(each.condition.task): each for each in own}.values():
        close_task()  # a second model shows what it shares with that of the pre-flight
        opening = launching(job.condition, job.world, Ui(), may_keep=True)
        with suppress(ConfigError), opening as launch:
            if not launch.prepared.is_open or launch.learner.task.shares_weights:
                return True
    return False


def _with_cluster(
    batch: RunBatch, found: Findings, ui: StudyUi, close_task: Callable[[], None]
) -> None:
    """Make a batch's missing runs on Ray. A single or resumed run sends it only its jobs."""
    from flame.runtime.compute.ray_executor import check_device
    from flame.study.ray_sweep import Cluster

    waiting, asked, where = batch.waiting, batch.asked, str(batch.cluster)
    may_stay = not batch.is_only_on_cluster
    is_single = sum(arm.decision.action == "compute" for arm in waiting) < 2
    is_logged = batch.log or os.environ.get(LOG_VARIABLE)
    if may_stay and (is_single or is_logged):  # live logs are written here
        _here(batch, waiting, ui)
        return
    try:
        for device in {device_for(arm.condition, asked.device) for arm in waiting}:
            check_device(where, device, asked.gpus)
        jobs = None if may_stay else batch.jobs
        cluster = Cluster(where, memory_of_run(found.machine), jobs, asked.gpus)
    except ConfigError:  # its hosts may still have room for a client
        if not may_stay:
            raise
        _here(batch, waiting, ui)
        return
    close_task()
    _elsewhere(batch, waiting, cluster, ui)
    for arm in waiting:  # each host reads its own copy of the data
        if (made := arm.done) and not (decision := decide(batch.request_for(arm))).kept:
            arm.follow(decision)
            add_caveat(made.path, OTHER_INPUTS)
            warn_user(f"`{made.label}` is left out: {OTHER_INPUTS}", ComparisonWarning)


def _adopt(arm: PlannedRun) -> None:
    """Count a run that a sweep has made as the experiment's own, once that asks for it."""
    if arm.done is not None and arm.is_reported:
        mark(arm.done.path, is_of_sweep=False)


def _here(
    batch: RunBatch, arms: Sequence[PlannedRun], ui: StudyUi, *, may_leave: bool = False
) -> bool:
    """Make runs one after another in this process.

    If a run or a trial changes a user's variable, the next would begin with that. With `may_leave`,
    this function then stops and returns True; else it warns. Other state isn't seen, such as a
    cache that draws random numbers only when it is filled.
    """
    modules = _modules(batch) if len(arms) > 1 and batch.world.kind == "sim" else set()
    if (before := changed_by_runs(modules)) and may_leave:
        return True
    with closing(ArmTurns(batch, arms)) as turns:
        for arm in turns:
            if arm is None:
                sleep(LOOK_S)
                continue
            if not arm.end:
                job = batch.job_for(arm)
                with _keeping_error(batch, arm), closing(ui.display(arm, is_here=True)) as shown:
                    arm.take(job.make(shown))
            turns.release(arm)
            _adopt(arm)
            ui.ended(batch, arm)
            if arm.has_quit or (arm.is_interrupted and ui.keeps_signals):
                return False
            if may_leave and changed_by_runs(modules):
                return True
    if names := sorted({name for name, _ in changed_by_runs(modules) - before}):
        warn_user(
            f"the runs have shared one process, so each began with what the last had left in"
            f" {named(names)}; unless that is only a log or a cache of data, make it in your class",
            ComparisonWarning,
        )
    return False


@contextmanager
def _keeping_error(batch: RunBatch, arm: PlannedRun) -> Iterator[None]:
    """Store the error at which a run fails in its `arm`, so that the other runs can go on."""
    crashes = list[Exception]()
    try:
        # A whole traceback would keep model and data in memory.
        with CRASHES.set(crashes), ShortErrors():
            yield
    except Warning:  # the user's filters have made it an error
        raise
    except Exception as error:  # the other runs go on
        arm.end, arm.error = describe_failure(error), error
    # The frames of an error hold model and data, whose memory the next runs may need.
    if crashes and OUT_OF_MEMORY not in arm.crash and not any(each.error for each in batch.arms):
        arm.error = crashes[0]


def _elsewhere(batch: RunBatch, waiting: Sequence[PlannedRun], place: RunHost, ui: StudyUi) -> None:
    may_stay = batch.cluster is not None and not batch.is_only_on_cluster

    def make(arm: PlannedRun) -> End:
        if arm.end:
            return arm.end
        job = batch.job_for(arm)
        if may_stay and job.decision:
            return ""
        if may_stay:
            job = replace(job, world=job.world.model_copy(update=IN_ONE_PROCESS))
        elif "pool" not in job.world.model_fields_set:  # flame's own processes may fork
            job = replace(job, world=job.world.model_copy(update={"pool": "auto"}))
        job = replace(job, trials=counted_trials(job.condition))
        try:
            return run_queue.run(job, ui.display(arm, is_here=False))
        except LostValues as lost:
            refusals.append(str(lost))
            raise

    run_queue, refusals = RunQueue(place, ui.signalled), list[str]()
    with closing(ArmTurns(batch, waiting)) as turns:
        for arm, end in run_queue.carry_out(takewhile(lambda _: not refusals, turns), make):
            turns.release(arm)
            if end in refusals:
                continue
            if may_stay and isinstance(end, str) and not arm.end:
                if end:  # the hosts may lack a file that only the server reads
                    text = f"a run stays here, and Ray gets its clients, since it failed {end}"
                    warn_user(text, TaskWarning)
                continue
            arm.take(end)
            if arm.is_interrupted and ui.keeps_signals and not batch.is_sweep:
                run_queue.may_start = False
            _adopt(arm)
            ui.ended(batch, arm)
    if not ui.keeps_signals:
        run_queue.pass_signals_on()
    if refusals and run_queue.may_start:
        warn_user(f"the runs stay in one process: {refusals[0]}", TaskWarning)
        batch.world = batch.world.model_copy(update={"pool": 0})
    if (refusals or may_stay) and run_queue.may_start:
        _here(batch, [arm for arm in waiting if not arm.end], ui)
