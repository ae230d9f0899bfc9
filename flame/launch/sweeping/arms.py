"""The runs that a study needs, and the stored ones for each, found by fingerprint."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby, product
from pathlib import Path

from flame.config.condition import Condition
from flame.config.experiments import Resolved
from flame.config.files.sweeps import Point, describe_point
from flame.config.files.tune import SUFFIX, Search
from flame.config.plug_in_code import run_fps
from flame.config.stops import Stall
from flame.config.world import RAY, World
from flame.errors import ConfigError, TelemetryError
from flame.launch.carrying_out import run_set_of
from flame.launch.earlier import Earlier, continued_in, with_stop
from flame.launch.folder.listing import run_paths
from flame.launch.preflight.plan import Plan
from flame.launch.sweeping.crew import KILLED, End, Job
from flame.telemetry.rundir import CUT_SHORT, GOOD, RunDir

UNSTALLED = ("CONVERGED", "DID_NOT_CONVERGE", "DIVERGED", "STARVED")


@dataclass(slots=True)
class Arm(Earlier):
    """One run of a study, with its earlier runs of any run-set.

    last: verdict of its newest run.
    outdated: the name of a run that had other data. Neither it nor an older one counts.
    is_reported: it is no point of a grid, but a run of the experiment itself. Then only the runs
        of that run-set count, since tables keep run-sets apart.
    tunes: the experiment whose grid it belongs to.
    draw: that of its world, if it is a replicate.
    end: how the attempt to make it has ended. error: what that has raised in this process.
    """

    point: Point
    resolved: Resolved
    last: str | None = None
    outdated: str = ""
    is_reported: bool = False
    tunes: str = ""
    draw: int = 0
    end: End = ""
    error: Exception | None = None

    @property
    def condition(self) -> Condition:
        return self.resolved.condition

    @property
    def well(self) -> bool:
        """Whether its run ended as it should."""
        return self.last in GOOD

    @property
    def free(self) -> bool:
        """Whether it still has to be run."""
        return self.done is None and not self.going

    @property
    def place(self) -> str:
        """Its point, as `a.b=1 c=2`."""
        return describe_point(self.point)

    @property
    def is_interrupted(self) -> bool:
        return not isinstance(self.end, str) and self.end.verdict == "INTERRUPTED"

    @property
    def crash(self) -> str:
        """The error that has ended the attempt. A kill is none: it depends on the machine."""
        if isinstance(self.end, str):
            return "" if self.going or self.end.startswith(KILLED) else self.end
        return self.end.reason if self.end.verdict == "CRASH" else ""

    def take(self, end: End) -> None:
        """Keep the end of the attempt to make its run."""
        self.end = end
        if not isinstance(end, str):
            self.last = end.verdict
            self.done = None if end.verdict in CUT_SHORT else RunDir(end.path)

    def job(self, world: World, runs: Path) -> Job:
        """Return what makes its run. That resumes or extends an earlier one, if it can."""
        run_set = self.resolved.run_set
        if self.begun is not None and not self.is_reported:
            world, run_set = continued_in(self.begun.world, world), run_set_of(self.begun)
        resumes = self.begun is not None or not self.outdated
        return Job(
            self.condition, world, run_set, runs, resumes, self.rerun_outdated, not self.is_reported
        )

    def __str__(self) -> str:
        return f"{self.place} {self.condition.name} seed {self.condition.seed}".lstrip()


def trial_arms(search: Search) -> list[Arm]:
    """Return the runs that tune a baseline."""
    run_set = search.run_set + SUFFIX
    return [
        Arm(point, Resolved(run_set, each, {}), tunes=search.run_set)
        for point, each in search.trials
    ]


def find(arms: Sequence[Arm], world: World, runs: Path) -> None:
    """Update the earlier runs of the arms from the folder of runs, which is read once."""
    for each in arms:
        each.done, each.begun, each.last, each.going = None, None, None, None
    wanted = {fingerprint: arm for arm in arms for fingerprint in run_fps(arm.condition)}
    guarded = {fingerprint: arm for arm in arms for fingerprint in _with_stall_guard(arm)}
    for path in run_paths(runs):
        with suppress(TelemetryError):
            run = RunDir(path)
            arm = wanted.get(run.run_fp)
            if run.run_fp in guarded and run.verdict and run.verdict.verdict in UNSTALLED:
                arm = arm or guarded[run.run_fp]
            if arm is None or path.name <= arm.outdated:
                continue
            if arm.is_reported and run_set_of(run) != arm.resolved.run_set:
                continue
            arm.add(run, world)
            if arm.may_use(run, world) and (verdict := (arm.done or run).verdict) is not None:
                arm.last = verdict.verdict


def _with_stall_guard(arm: Arm) -> set[str]:
    """Return the fingerprints of a trial with the usual guard, as release 0.7 has made it."""
    if not (arm.tunes and arm.condition.stop.target) or arm.condition.stop.stall:
        return set()
    stop = arm.condition.stop.model_copy(update={"stall": Stall()})
    return run_fps(with_stop(arm.condition, stop))


def plans_of(arms: Sequence[Arm], world: World, runs: Path) -> list[Plan]:
    """Return what would be run at each point."""
    plans = []
    for place, group in groupby(arms, lambda arm: arm.place):
        resolved = [arm.resolved for arm in group]
        plan = Plan(resolved[0].run_set, resolved, [world], runs, point=place)
        plans.append(replace(plan, may_crash=bool(arms[0].tunes)))
    return plans


class UnfinishedRuns(ConfigError):
    """Some runs of a study have crashed, were stopped, or are another process's."""


@dataclass
class RunBatch:
    """Runs that are checked and made together.

    asked: how they are carried out.
    jobs: how many go side by side; by default as the pre-flight check says.
    is_sweep: each run gets a process of its own, so that the others survive its end.
    plan: that of the command whose runs they are. Its check also weighs a pool against them.
    """

    arms: Sequence[Arm]
    asked: World
    runs: Path
    rerun_outdated: bool = False
    jobs: int | None = None
    is_sweep: bool = False
    plan: Plan | None = None

    def __post_init__(self) -> None:
        for arm in self.arms:
            arm.rerun_outdated = self.rerun_outdated
        asked = self.world = self.asked
        is_on_ray = re.fullmatch(RAY, asked.executor or "") is not None
        is_grid = not any(arm.is_reported for arm in self.arms)
        self.cluster = asked.executor if is_on_ray and is_grid else None
        """Where Ray makes whole runs. Otherwise it computes the clients of one."""
        has_own_pool = "pool" in asked.model_fields_set and asked.pool != "auto"
        if self.is_sweep or self.cluster:
            self.world = asked.model_copy(update={"executor": None, "gpus": 0.0, "pool": 0})
        elif has_own_pool or asked.kind == "real" or asked.executor not in (None, "stacked"):
            self.jobs = 1

    @classmethod
    def of(cls, plan: Plan) -> "RunBatch":
        """Return the runs of a plan whose worlds differ at most in their `draw`."""
        every = product(plan.resolved, plan.worlds)
        arms = [Arm({}, each, is_reported=True, draw=world.draw) for each, world in every]
        return cls(arms, plan.worlds[0], plan.runs, plan.rerun_outdated, plan=plan)

    @property
    def reuses(self) -> bool:
        return self.plan is None or self.plan.resume

    @property
    def kept(self) -> list[Arm]:
        return [arm for arm in self.arms if arm.done is not None and not arm.end]

    @property
    def waiting(self) -> list[Arm]:
        """The arms to make. Of an experiment's own, also those that another process has begun."""
        return [arm for arm in self.arms if arm.free or (arm.is_reported and arm.done is None)]

    @property
    def plans(self) -> list[Plan]:
        """What the pre-flight checks: a comparison as a whole, and of a grid what is missing."""
        if self.plan is not None:
            return [self.plan]
        if self.arms[0].is_reported:
            [plan] = plans_of(self.arms, self.world, self.runs)
            return [replace(plan, resume=True, rerun_outdated=self.rerun_outdated)]
        # A point that has worked tells a crash of another from a fault of its whole baseline.
        lacking = {arm.condition.name for arm in self.waiting if arm.tunes}
        worked = {arm.condition.name: arm for arm in self.kept if arm.condition.name in lacking}
        return plans_of([*worked.values(), *self.waiting], self.world, self.runs)

    def job_for(self, arm: Arm) -> Job | None:
        """Return what makes an arm's run; None if another process has taken it meanwhile."""
        if not self.reuses:
            world = self.world.model_copy(update={"draw": arm.draw} if arm.draw else {})
            return Job(arm.condition, world, arm.resolved.run_set, self.runs)
        find([arm], self.world, self.runs)
        if arm.free:
            return arm.job(self.world, self.runs)
        arm.end = "has already been run" if arm.done else "is being run by another process"
        return None

    def check_finished(self) -> None:
        """Raise UnfinishedRuns unless each arm has its run."""
        if missing := [arm for arm in self.arms if arm.done is None]:
            arm = missing[0]
            end = arm.end or ("another process is running it" if arm.going else "it wasn't begun")
            why = end if isinstance(end, str) else f"{end.verdict}: {end.reason} (`{end.path}`)"
            raise UnfinishedRuns(
                f"{len(missing)} of {len(self.arms)} runs haven't finished, such as `{arm}`: {why}",
                "remove the cause and repeat the call, which keeps the finished runs",
            ) from arm.error
