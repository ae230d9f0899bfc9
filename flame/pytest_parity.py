"""A pytest plugin: a condition is run in both worlds, and the test fails unless the runs agree.

    def test_my_selector_keeps_parity(parity_ladder):
        report = parity_ladder({"task": "toy", "select": "mine", "stop": {"cycles": 12}})

It is found by pytest where flame is installed; else `-p flame.pytest_parity` loads it.
`--parity-runs DIR` keeps the runs, which are otherwise in the test's temporary folder. Nothing of
flame is imported before a test asks for it.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from flame.config import Condition
    from parity.engine import Report


Ladder = Callable[..., "Report"]


def pytest_addoption(parser: pytest.Parser) -> None:
    """The plugin's option."""
    group = parser.getgroup("flame", "parity of real and simulated runs")
    group.addoption(
        "--parity-runs",
        type=Path,
        metavar="DIR",
        help="keep the runs of `parity_ladder` in this folder",
    )


@pytest.fixture
def parity_ladder(request: pytest.FixtureRequest, tmp_path: Path) -> Ladder:
    """Call it with a condition: it runs both worlds, asserts the ladder, and returns the report.

    real, sim: how the two are carried out (fields of World). Any other keyword is one of the
    ladder's options (`lenient`, ...). With `require=["plateau"]` or `require="all"`, the test
    also fails unless these mechanisms have acted.
    """
    runs: Path = request.config.getoption("--parity-runs") or tmp_path / "runs"

    def ladder(
        condition: "Condition | Mapping[str, Any]",
        *,
        real: Mapping[str, Any] | None = None,
        sim: Mapping[str, Any] | None = None,
        **options: Any,
    ) -> "Report":
        report = _judge(condition, {"real": real or {}, "sim": sim or {}}, runs, options)
        if report.exit_code:
            from parity.reports.brief import as_text

            pytest.fail(as_text(report), pytrace=False)
        return report

    return ladder


def _judge(
    condition: "Condition | Mapping[str, Any]",
    worlds: Mapping[str, Mapping[str, Any]],
    runs: Path,
    options: Mapping[str, Any],
) -> "Report":
    from flame.config import Condition, World
    from flame.launch.pair import Runner, compare, run_both
    from parity.engine import Options

    chosen = condition if isinstance(condition, Condition) else Condition(**condition)
    sim, real = (World.model_validate({"kind": kind, **worlds[kind]}) for kind in ("sim", "real"))
    rules = Options(**options)
    sim_run, real_run = run_both(chosen, sim, real, Runner(runs, "pytest"))
    return compare(real_run.path, sim_run.path, rules)
