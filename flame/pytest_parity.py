"""A pytest plugin: a condition is run in both worlds, and the test fails unless the runs agree.

    def test_my_selector_keeps_parity(parity_ladder):
        report = parity_ladder({"task": "toy", "select": "mine", "stop": {"cycles": 12}})

It is found by pytest where flame is installed; else `-p flame.pytest_parity` loads it.
`--parity-runs DIR` keeps the runs, which are otherwise in the test's temporary folder, and
`--parity-pin` writes the pins. Nothing of flame is imported before a test asks for it.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import pytest

if TYPE_CHECKING:
    from flame.config import Condition
    from flame.launch.run_result import Run
    from parity.engine import Report


Ladder = Callable[..., Any]
"""Returns the `Report` of a pair, or the `Run` of a simulation alone."""
_USERS = pytest.StashKey[dict[Path, str]]()
"""The last test of this session that has used each pin."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """The plugin's options."""
    group = parser.getgroup("flame", "parity of real and simulated runs")
    group.addoption(
        "--parity-runs",
        type=Path,
        metavar="DIR",
        help="keep the runs of `parity_ladder` in this folder",
    )
    group.addoption(
        "--parity-pin",
        action="store_true",
        help="write the missing pins, and renew those that don't hold",
    )


@pytest.fixture
def parity_ladder(request: pytest.FixtureRequest, tmp_path: Path) -> Ladder:
    """Call it with a condition: it runs both worlds, asserts the ladder, and returns the report.

    real, sim: how the two are carried out (fields of World). With `real=False` only the simulation
        is made and checked, and it is returned in place of the report.
    pinned: a file with the result that the simulation must have, relative to the test's folder.

    Any other keyword is one of the ladder's options (`lenient`, ...). With `require=["plateau"]` or
    `require="all"`, the test also fails unless these mechanisms have acted. `rounding` is also the
    share by which numbers may differ from the pin. `rungs` lists checks of your own; with
    `real=False` they get the simulation as both runs.
    """
    runs: Path = request.config.getoption("--parity-runs") or tmp_path / "runs"
    may_renew: bool = request.config.getoption("--parity-pin")

    def ladder(
        condition: "Condition | Mapping[str, Any]",
        *,
        real: Mapping[str, Any] | Literal[False] | None = None,
        sim: Mapping[str, Any] | None = None,
        pinned: Path | str | None = None,
        **options: Any,
    ) -> "Report | Run":
        from flame.launch.pins import renew_pin, why_pin_fails
        from parity.explainer.pin_difference import PIN_ROUNDING

        simulation, result, failure = _judge(condition, real, sim, runs, options)
        changed = None
        if pinned is not None:
            pin, clash = _take_pin(request, pinned)
            changed = why_pin_fails(pin, simulation, options.get("rounding", PIN_ROUNDING))
            if changed and may_renew and not failure:  # a broken result is never pinned
                changed = clash
                if not clash:
                    renew_pin(pin, simulation)
        if changed or failure:
            pytest.fail("\n\n".join(filter(None, (changed, failure))), pytrace=False)
        return result

    return ladder


@pytest.fixture
def parity_measures(request: pytest.FixtureRequest) -> Callable[..., None]:
    """Call it with the runs of one arm: it holds what figures derive from them against a pin.

    pinned: the file, relative to the test's folder.
    target, window: costs are counted until so many evaluations in a row have reached this score.
    rounding: the share by which numbers may differ.
    """

    def measures(
        runs: "Sequence[Run]",
        *,
        pinned: Path | str,
        target: float,
        window: int = 1,
        rounding: float = 1e-4,
    ) -> None:
        from flame.analysis.pinned_numbers import figure_numbers
        from flame.launch.pins import renew_numbers, why_numbers_differ

        pin, clash = _take_pin(request, pinned)
        numbers = figure_numbers([run.path for run in runs], target, window)
        if changed := why_numbers_differ(pin, numbers, rounding):
            if not request.config.getoption("--parity-pin"):
                pytest.fail(changed, pytrace=False)
            if clash:
                pytest.fail(clash, pytrace=False)
            renew_numbers(pin, numbers)

    return measures


def _take_pin(request: pytest.FixtureRequest, pinned: Path | str) -> tuple[Path, str | None]:
    """Return a pin's path, and why it may not be renewed, if an earlier call has used it."""
    pin, users = request.path.parent / pinned, request.config.stash.setdefault(_USERS, {})
    earlier, users[pin.resolve()] = users.get(pin.resolve()), request.node.nodeid
    return pin, earlier and f"`{earlier}` has used `{pin}` already; give each result its own pin."


def _judge(
    condition: "Condition | Mapping[str, Any]",
    real: Mapping[str, Any] | Literal[False] | None,
    sim: Mapping[str, Any] | None,
    runs: Path,
    options: Mapping[str, Any],
) -> tuple[Path, "Report | Run", str | None]:
    """Return the simulation's folder, what the test gets, and why it fails."""
    from flame.config import Condition, World
    from flame.launch.pair import Runner, compare, run_both
    from flame.launch.pins import why_simulation_fails
    from parity.engine import Options
    from parity.reports.short_report import as_text

    chosen = condition if isinstance(condition, Condition) else Condition(**condition)
    simulated = World.model_validate({"kind": "sim", **(sim or {})})
    rules, runner = Options(**options), Runner(runs, "pytest")
    if real is False:
        alone = runner.run(chosen, simulated)
        return alone.path, alone, why_simulation_fails(alone.path, rules)
    for_real = World.model_validate({"kind": "real", **(real or {})})
    sim_run, real_run = run_both(chosen, simulated, for_real, runner)
    report = compare(real_run.path, sim_run.path, rules)
    return sim_run.path, report, as_text(report) if report.exit_code else None
