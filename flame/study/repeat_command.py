"""`flame repeat FOLDER`: finds the arms whose results an edit of flame has changed.

One outdated run of each arm is simulated again. All outdated runs of that arm keep the finding,
which the notes on other code then report. Runs of one arm that were made with different code are
repeated separately.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal, NamedTuple

from flame.analysis.run_reader import runs_in
from flame.errors import ConfigError, TelemetryError
from flame.launch.lifecycle import run_set_of
from flame.launch.preflight.estimates.measurements import machine, measure
from flame.launch.preflight.estimates.memory import bytes_held, room_for_runs
from flame.launch.progress_ui import Ui
from flame.launch.repeat import judge, simulate_again, world_for
from flame.launch.results.live.callback_runner import Log
from flame.launch.run_result import Run
from flame.store.arms import arm_of, is_finished, is_whole
from flame.store.files.run_marks import RepeatedArm, repeated_arm
from flame.store.flame_code import todays_code
from flame.store.provenance import flame_edits, origin_of
from flame.store.reported_runs import list_run, report
from flame.store.rundir import RunDir
from flame.store.tuning_winners import Winners
from flame.study.local_processes import Processes
from flame.study.run_queue import End, QueuedRun, RunQueue, describe_failure


class ArmFinding(NamedTuple):
    """What became of an arm, and a sentence on why."""

    arm: str
    outcome: Literal["unchanged", "changed", "unknown"]
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RepeatJob(QueuedRun):
    """Simulates the first of the outdated runs of an arm again."""

    outdated: Sequence[Path]

    def make(self, ui: Ui | None = None, log: Log = None) -> Run:
        return simulate_again(RunDir(self.outdated[0]), self.world, self.runs, ui or Ui())


def outdated_arms(folder: Path, say: Callable[[str], None]) -> list[list[RunDir]]:
    """Return the outdated runs that tables would show, by arm. Raises ConfigError without runs."""
    by_run_set = defaultdict[str, list[RunDir]](list)
    for path in filter(Path.is_dir, runs_in(folder)):
        try:
            origin_of(run := RunDir(path))
            by_run_set[run_set_of(run)].append(run)
        except TelemetryError as error:
            say(f"left out: {error}")
    if not by_run_set:
        raise ConfigError(f"`{folder}` has no run that can be repeated", "give a folder of runs")
    arms, winners = defaultdict[Hashable, list[RunDir]](list), Winners(folder)
    for run_set, runs in by_run_set.items():
        present = (run for run in runs if is_whole(run) and not winners.has_replaced(run))
        listed = {list_run(run, is_named=True): run for run in present}
        left_out = report(listed).left_out
        for run in filter(flame_edits, (listed[each] for each in listed if each not in left_out)):
            codes = (code.marks or code.version for code in origin_of(run).flame)
            arms[run_set, arm_of(run), *codes].append(run)
    return [*arms.values()]


def repeat_arms(
    arms: Sequence[Sequence[RunDir]], runs: Path, device: str | None, say: Callable[[str], None]
) -> Iterator[ArmFinding]:
    """Yield the finding of each arm as soon as it is known. runs: gets the new runs."""
    jobs = []
    for arm in arms:
        run, paths = arm[0], [each.path for each in arm]
        if all(known := [*map(repeated_arm, paths)]) and known[0]:
            why = "it has already been repeated with today's code"
            yield ArmFinding(_name(run), "unchanged" if known[0].is_same else "changed", why)
            continue
        try:
            world = world_for(run, device)
            jobs.append(RepeatJob(run.repeatable, world, run_set_of(run), runs, outdated=paths))
        except (ConfigError, TelemetryError) as error:
            yield ArmFinding(_name(run), "unknown", describe_failure(error))
    if not jobs:
        return
    place = _place_for(jobs)
    say(f"repeating one run of each outdated arm: {len(jobs)} in all, {place.at_once} at a time")
    run_queue = RunQueue(place, say)
    for job, end in run_queue.carry_out(jobs, lambda job: run_queue.run(job, Ui())):
        yield _conclude(job.outdated, end)
    run_queue.pass_signals_on()


def _place_for(jobs: Sequence[QueuedRun]) -> Processes:
    """Return as many processes as the largest of the runs allows."""
    facts = [measure(job.condition, job.world) for job in jobs]
    held = max(
        bytes_held(job.condition, each.vector) + each.cached
        for job, each in zip(jobs, facts, strict=True)
    )
    here = replace(machine(0, broker=False), held=held)
    room = room_for_runs([job.condition for job in jobs], here)
    is_on_cpu = all(job.world.device == "cpu" for job in jobs)  # a run stays on its own GPU
    return Processes(room if is_on_cpu else 1, runs=len(jobs))


def _conclude(outdated: Sequence[Path], end: End) -> ArmFinding:
    """Compare the new run with the old one, and let the arm's runs keep the finding."""
    run = RunDir(outdated[0])
    name = _name(run)
    if isinstance(end, str):
        return ArmFinding(name, "unknown", end)
    if not is_finished(again := RunDir(end.path)):
        return ArmFinding(name, "unknown", f"`{again.label}` ended as {end.verdict}: {end.reason}")
    is_same, why = judge(run, again)
    if is_same and any(file.startswith("flame/real/") for file in flame_edits(run).files):
        return ArmFinding(name, "unknown", "only a real run shows what an edit of flame/real does")
    codes = [*origin_of(again).flame, todays_code(run.world.kind)]
    try:
        for path in outdated:
            RepeatedArm(name, is_same, [*dict.fromkeys(codes)]).write(path)
    except OSError as error:
        why += f"; the runs can't keep this finding: {error}"
    return ArmFinding(name, "unchanged" if is_same else "changed", why)


def _name(run: RunDir) -> str:
    return f"{run_set_of(run)}/{run.condition.name}"
