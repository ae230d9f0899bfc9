"""`flame.pair(condition)`: run a condition simulated and for real, and compare the two."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from flame.config.condition import Condition
from flame.config.world import World
from flame.launch.preflight.faults import plan_of
from flame.launch.run import Run, run
from flame.launch.twin import needs_twin, twin
from flame.telemetry.rundir import RunDir

if TYPE_CHECKING:
    from parity.engine import Report


@dataclass(frozen=True)
class Pair:
    """A simulated and a real run, and their comparison."""

    sim: Run
    real: Run
    report: "Report"

    @property
    def passed(self) -> bool:
        """Whether the two agree."""
        return not self.failed

    @property
    def failed(self) -> list[str]:
        """Names of the failed checks; empty if the runs agree.

        Checks of timing aren't included, only in the report: they fail if this machine is too slow
        for the modelled devices, which changes no result.
        """
        bad = [result.rung for result in self.report.results if result.verdict in ("FAIL", "ERROR")]
        return [rung.name for rung in bad if rung.domain != "PHYSICAL"]

    def explain(self) -> str:
        """Return the report as text: every check, and where and why the runs differ."""
        from io import StringIO

        from rich.console import Console

        from parity.reports.brief import render

        console = Console(file=StringIO(), width=120, color_system=None)
        console.print(render(self.report))
        return console.file.getvalue()  # type: ignore[attr-defined, no-any-return]


def pair(condition: Condition, *, runs: Path | str = "runs", **real: Any) -> Pair:
    """Run `condition` simulated, then for real, and compare the runs.

    If the real run loses trainers, it is compared with its `twin`.

    real: fields of the real `World`, such as `workers=4`.

    Raises ConfigError if something is missing, before anything starts.
    """
    from parity.engine import check, pair_of
    from parity.rungs import LADDER

    worlds = World(kind="sim"), World(kind="real", **real)
    plan_of(condition, worlds[1])
    simulated, done = (run(condition, world, runs=runs) for world in worlds)
    if needs_twin(done):
        simulated = twin(done.path)
    return Pair(simulated, done, check(pair_of(RunDir(done.path), RunDir(simulated.path)), LADDER))
