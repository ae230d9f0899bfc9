"""`flame parity --trace`: runs a pair again up to its first difference, and logs its calls."""

import os
from contextlib import ExitStack
from math import inf
from pathlib import Path
from tempfile import TemporaryDirectory
from warnings import catch_warnings

from flame.config.condition import Condition
from flame.config.plug_in_code import with_its_code
from flame.config.world import World
from flame.launch.policy_guards import PolicySnapshot
from flame.launch.preflight.preparation import sharing_trials
from flame.launch.progress_ui import Ui
from flame.launch.run import launching, start
from flame.runtime.call_log import CallLog
from flame.runtime.replay import replay
from flame.store.replay_outcomes import same_in_equal_cycles
from flame.store.rundir import RunDir
from flame.system.child_debugging import CALL_LOG
from flame.system.warning import heard_by
from parity.derived.journal_replay import replayed_if_readable
from parity.engine import Report
from parity.explainer.first_call import NO_CALL, first_call
from parity.verdict import PairVerdict

KEPT = {"kind", "device", "matmul_precision", "faults", "wait", "prefix_cache", "wire", "unplanned"}
"""What both runs keep of their worlds. The simulation stays in this process, which logs it."""
MARGIN = 2
"""Cycles after the first difference, and model versions before it, that are of interest."""
FURTHER = 4
ONLY_REPLAY = (
    "The two runs agree, and only a replay differs. It makes new policies from their settings, and"
    " takes the results of `fit` and `combine` from the records."
)


@sharing_trials()
def trace(report: Report, given: PolicySnapshot | None = None) -> str:
    """Return the findings. Raises TelemetryError if the code isn't trusted, and ConfigError.

    given: the policies as the pair got them, if this process has run it.
    """
    if report.verdict.passed:
        return "The runs agree, so there is nothing to trace.\n"
    if not report.pair.exact:
        return "The order of arrival never repeats; trace a pair with `commit_order: stamp`.\n"
    if report.verdict is PairVerdict.OUTDATED:
        return "The two runs agree, but their code has changed; `flame replay` shows the effect.\n"
    with (
        catch_warnings(action="ignore"),  # the pair has given them
        heard_by(lambda notice: None),
        TemporaryDirectory(prefix="flame-", ignore_cleanup_errors=True) as folder,
    ):
        if report.story and not report.story.has_parted:
            lines = _trace_replay(report, Path(folder), given)
        else:
            lines = _trace_pair(report, Path(folder))
    return "\n  ".join(lines) + "\n"


def _trace_pair(report: Report, folder: Path) -> list[str]:
    real, sim = (run.dir for run in report.pair.runs)
    cycle = report.story.cycle if report.story else report.window.cycles
    near, seen = _near_version(sim, cycle), list[str]()
    with with_its_code(real.runnable) as condition:
        # A difference by chance may come later this time, so a second try goes further.
        for attempt, cycles in enumerate((cycle + MARGIN, FURTHER * (cycle + MARGIN))):
            short = _up_to(condition, cycles)
            sim_log, real_log = folder / f"sim{attempt}", folder / f"real{attempt}"
            with PolicySnapshot(short).restored():
                simulated = _results(run_logged(short, _on_this_host(sim.world), sim_log, near))
            done = _results(run_logged(short, _on_this_host(real.world), real_log, near))
            lines = first_call(real_log, sim_log)
            if simulated != done:
                return lines
            seen = seen or [line for line in lines if not line.startswith(NO_CALL)]
    if seen:
        return ["Two more pairs had equal results, so this may not be the cause.", *seen]
    return [
        "The difference didn't come again in two tries, on this machine and with one process for"
        " the simulation. If it depends on chance, another try may show it."
    ]


def _trace_replay(report: Report, folder: Path, given: PolicySnapshot | None) -> list[str]:
    """Compare a simulation with its replay. A second one begins with what the first has left."""
    sim = report.pair.sim
    parted_at = [node.now for node in replayed_if_readable(sim) if node.now is not None]
    cycle = int((sim.rounds["vclock_ns"] <= min(parted_at, default=inf)).sum())
    near, world = _near_version(sim.dir, cycle), _on_this_host(sim.dir.world)
    given = given or PolicySnapshot(sim.dir.runnable)
    with given.restored(), with_its_code(given.condition) as condition:
        for attempt, name in enumerate(("the run", "a second run with the same policies")):
            run_log, replay_log = folder / f"run{attempt}", folder / f"replay{attempt}"
            run = run_logged(_up_to(condition, cycle + MARGIN), world, run_log, near)
            replay_log.mkdir()
            with CallLog(replay_log, near).following():
                nodes = replay(run.path)
            if any(node.difference for node in nodes):
                return [ONLY_REPLAY, *first_call(replay_log, run_log, ("the replay", name))]
    return [ONLY_REPLAY, "That didn't come again in two tries; `flame replay` shows where it was."]


def _near_version(sim: RunDir, cycle: int) -> int:
    return int(sim.telemetry.frame("agg_round")["committed"].head(cycle).sum()) - MARGIN


def run_logged(condition: Condition, world: World, folder: Path, near_version: int = 0) -> RunDir:
    """Make a run in a new folder, beside the logs of its calls."""
    folder.mkdir(parents=True)
    following = CallLog(folder, near_version).following if world.kind == "sim" else ExitStack
    with ExitStack() as stack:
        os.environ[CALL_LOG] = f"{near_version} {folder}"
        stack.callback(os.environ.pop, CALL_LOG)
        with following():
            launch = stack.enter_context(launching(condition, world, Ui()))
        notes = launch.prepared.try_out(is_claimed=True)
        notes.results.discard()  # or the log would lack the first jobs
        with following():
            return RunDir(start(launch, "trace", folder).path)


def _up_to(condition: Condition, cycles: int) -> Condition:
    """A replayed step would skip the lines of the user's model."""
    stop = condition.stop.model_copy(
        update={"cycles": min(cycles, condition.stop.cycles or cycles)}
    )
    return condition.model_copy(update={"stop": stop, "replay_steps": False})


def _on_this_host(world: World) -> World:
    kept = World(**{name: getattr(world, name) for name in KEPT})
    return kept.model_copy(update={"workers": world.workers + world.remote, "checkpoint": 0})


def _results(run: RunDir) -> str:
    if not any(run.path.glob("telemetry/*")):
        return run.label
    cycles = run.telemetry.frame("agg_round").select(same_in_equal_cycles(run))
    scores = run.telemetry.frame("agg_eval").select("loss", "score", "metrics")
    return repr([cycles.rows(), scores.rows(), run.data_digests])
