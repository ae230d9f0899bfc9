"""The one way to run a pair, for `flame.pair`, `flame run --mode both` and the pytest fixture."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from flame.config.checks.call_arguments import check_is_condition
from flame.config.condition import Condition
from flame.config.free_runs import freed, is_free
from flame.config.plug_in_code import with_its_code
from flame.config.world import World
from flame.errors import ConfigError, TelemetryError
from flame.launch.policy_guards import PolicySnapshot
from flame.launch.preflight.checks.condition_and_world import check_possible
from flame.launch.preflight.preparation import sharing_trials
from flame.launch.results.notebook import pair_as_html
from flame.launch.run import Run, run
from flame.launch.twin import needs_twin, twin
from flame.store.files.caveats import note_changed_globals
from flame.store.files.kept_versions import kept_versions
from flame.store.rundir import RunDir
from flame.system.tracebacks import ShortErrors
from flame.user_code.code_copy import script_globals
from flame.user_code.module_search import file_of, is_users

if TYPE_CHECKING:
    from parity.engine import Options, Report
    from parity.rung import Rung
    from parity.verdict import PairVerdict


@dataclass(frozen=True)
class Pair:
    """A simulated and a real run, and their comparison.

    sim: the simulated run.
    real: the real run.
    report: the result of each check.
    """

    sim: Run
    real: Run
    report: "Report"
    _given: PolicySnapshot | None = field(default=None, compare=False, kw_only=True)

    @property
    def verdict(self) -> "PairVerdict":
        """The verdict, such as `"EQUAL"` or `"DIFFERENT"`."""
        return self.report.verdict

    @property
    def passed(self) -> bool:
        """Whether the two agree. In the exact tier they also do if the machine was too slow."""
        return self.verdict.passed

    @property
    def failed(self) -> list[str]:
        """Names of the checks that keep the pair from passing; empty if the runs agree."""
        from parity.verdict import differences

        names = [result.rung.name for result in differences(self.report)]
        names += ["require"] if self.report.unmet else []
        return names or ([] if self.passed else ["cohort_sequence"])  # it had no cycle to compare

    def __repr__(self) -> str:
        from parity.reports.summary import outcome_of

        return f"<Pair: {outcome_of(self.report)}; `explain()` gives the report>"

    def _repr_html_(self) -> str:
        return pair_as_html(self.report)

    def explain(self, *, verbose: bool = False) -> str:
        """Return the report as text: the verdict, and where and why the runs differ.

        verbose: list every check.
        """
        from parity.reports.short_report import as_text

        return as_text(self.report, every_rung=verbose)

    def trace(self) -> str:
        """Run the pair again up to its first difference, and name the argument or your line."""
        from flame.launch.parity_call_trace import trace

        return trace(self.report, self._given)


@dataclass
class Runner:
    """Starts the runs of a pair, in the folder `runs`. The command line has one that shows them."""

    runs: Path | str = "runs"
    run_set: str = "custom"

    def run(self, condition: Condition, world: World) -> Run:
        return run(condition, world, run_set=self.run_set, runs=self.runs)

    def twin(self, real: Run, world: World) -> Run:
        return twin(real.path, world)


@ShortErrors()
def pair(
    condition: Condition,
    *,
    runs: Path | str = "runs",
    free: bool = False,
    rounding: float | None = None,
    require: str | Sequence[str] = (),
    rungs: "Sequence[Rung]" = (),
    **real: Any,
) -> Pair:
    """Run `condition` simulated and for real, and compare the runs.

    A real run that is free, or that loses clients, is compared with its `twin`.

    free: run for real without modelled delays, in the order of arrival.
    rounding: the gap up to which hosts that round differently agree; 0 demands equal bits.
    require: mechanisms that must act for the pair to pass, such as `["plateau"]`, or `"all"`.
        `"server_<name>"` demands that `flame.log` gets a value other than zero.
    rungs: checks of your own, made with `parity.rung.rung`.
    real: fields of the real `World`, such as `workers=4` or `wait=False`.
    condition: the settings of both runs.
    runs: the folder for run directories.

    Raises ConfigError if something is missing, before anything starts.
    """
    check_is_condition(condition)
    if is_users("parity"):
        what = f"`{file_of('parity')}` hides flame's package `parity`, which compares the runs"
        raise ConfigError(what, "rename your module")
    from parity.engine import Options
    from parity.rounding_gaps import TOLERANCE

    tolerance = TOLERANCE if rounding is None else rounding
    options = Options(rounding=tolerance, require=require, rungs=rungs)
    world = World(kind="real", **real)
    with with_its_code(condition) as copied:
        chosen = freed(copied) if free else copied
        given = PolicySnapshot(chosen)
        simulated, done = run_both(chosen, World(device=world.device), world, Runner(runs))
        return Pair(simulated, done, compare(done.path, simulated.path, options), _given=given)


@sharing_trials()
def run_both(condition: Condition, sim: World, real: World, runner: Runner) -> tuple[Run, Run]:
    """Run a condition in both worlds. Returns the simulation to compare, and the real run.

    The simulation comes first where it can, as it finds mistakes faster.
    """
    check_possible(condition, real)
    has_model_of_time = not is_free(condition) or sim.latency is not None
    of_script, given = script_globals(), PolicySnapshot(condition)
    simulated = runner.run(condition, sim) if has_model_of_time else None
    if simulated is not None:
        note_changed_globals(RunDir(simulated.path), of_script)
    with given.restored():
        done = runner.run(condition, real)
    if done.verdict == "CRASH" and not any(done.path.glob("telemetry/*")):
        raise TelemetryError(f"the real run crashed before it recorded anything: {done.reason}")
    if simulated is None or needs_twin(done) or _are_unlike(simulated, done):
        simulated = runner.twin(done, sim)
    return simulated, done


def _are_unlike(*runs: Run) -> bool:
    """Only one of them may have been kept: from before a harmless edit, or with `plain` kernels."""
    one, other = (RunDir(each.path) for each in runs)
    is_mixed = one.condition.kernels != other.condition.kernels and one.condition.tier == "exact"
    was_edited = any(kept_versions(each.path) for each in runs) and not one.pairs_with(other)
    return was_edited or (is_mixed and one.used_kernels != other.used_kernels)


def compare(real: Path, sim: Path, options: "Options | None" = None) -> "Report":
    """Compare two runs, and write the report into both as parity.json."""
    from parity.engine import check, pair_of
    from parity.reports.json_report import text
    from parity.rungs import LADDER

    report = check(pair_of(RunDir(real), RunDir(sim)), LADDER, options)
    for path in (real, sim):
        (path / "parity.json").write_bytes(text([report]))
    return report
