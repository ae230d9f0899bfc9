"""`flame parity --trace`: runs a pair again up to its first difference, and logs its calls."""

import os
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from warnings import catch_warnings

from flame.config.condition import Condition
from flame.config.plug_in_code import with_its_code
from flame.config.world import World
from flame.launch.preflight.preparing import sharing_trials
from flame.launch.run import launching, start
from flame.launch.ui import Ui
from flame.runtime.call_log import CallLog
from flame.system.debugging import CALL_LOG
from flame.telemetry.replays import same_in_equal_cycles
from flame.telemetry.rundir import RunDir
from parity.engine import Report
from parity.explainer.first_call import first_call

KEPT = {"kind", "device", "matmul_precision", "faults", "wait", "prefix_cache", "wire", "unplanned"}
"""What both runs keep of their worlds. The simulation stays in this process, which logs it."""
MARGIN = 2
"""Cycles after the first difference, and model versions before it, that are of interest."""
FURTHER = 4


@sharing_trials()
def trace(report: Report) -> str:
    """Return the findings. Raises TelemetryError if the code isn't trusted, and ConfigError."""
    real, sim = (run.dir for run in report.pair.runs)
    if report.verdict.passed:
        return "The runs agree, so there is nothing to trace.\n"
    if not report.pair.exact:
        return "The order of arrival never repeats; trace a pair with `commit_order: stamp`.\n"
    if report.story and not report.story.has_parted:
        return "The two runs agree, and only a replay differs; `flame replay` shows where.\n"
    cycle = report.story.cycle if report.story else report.window.cycles
    version = sim.telemetry.frame("agg_round")["committed"].head(cycle).sum()
    with ExitStack() as stack:
        stack.enter_context(catch_warnings(action="ignore"))  # the pair has given them
        folder = Path(
            stack.enter_context(TemporaryDirectory(prefix="flame-", ignore_cleanup_errors=True))
        )
        condition = stack.enter_context(with_its_code(real.runnable))
        # A difference by chance may come later this time, so a second try goes further.
        for attempt, cycles in enumerate((cycle + MARGIN, FURTHER * (cycle + MARGIN))):
            short, near = _up_to(condition, cycles), int(version) - MARGIN
            sim_log, real_log = folder / f"sim{attempt}", folder / f"real{attempt}"
            simulated = _results(run_logged(short, _on_this_host(sim.world), sim_log, near))
            if simulated != _results(run_logged(short, _on_this_host(real.world), real_log, near)):
                return "\n  ".join(first_call(real_log, sim_log)) + "\n"
    return (
        "The difference didn't come again in two tries, on this machine and with one process for"
        " the simulation. If it depends on chance, another try may show it.\n"
    )


def run_logged(condition: Condition, world: World, folder: Path, near_version: int = 0) -> RunDir:
    """Make a run in a new folder, beside the logs of its calls."""
    folder.mkdir(parents=True)
    following = CallLog(folder, near_version).following if world.kind == "sim" else ExitStack
    with ExitStack() as stack:
        os.environ[CALL_LOG] = f"{near_version} {folder}"
        stack.callback(os.environ.pop, CALL_LOG)
        with following():
            launch = stack.enter_context(launching(condition, world, Ui()))
        launch.prepared.try_out().results.discard()  # or the log would lack the first jobs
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
