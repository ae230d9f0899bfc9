"""The replicate floor: which failures it excuses, and how it is computed."""

from dataclasses import replace
from pathlib import Path

import orjson
import pytest

from flame.errors import ConfigError
from flame.store.rundir import RunDir, RunPair
from parity.engine import Options, Report, check
from parity.floor_estimation import floors
from parity.ladder import Ladder
from parity.replicate_floor import OWN, Floor
from parity.rung import DIST, LOGICAL, PHYSICAL, Finding, Measure, Rung, failed, measured, passed
from parity.rungs import LADDER
from tests.parity.command import main
from tests.parity.fixtures import condition, fidelity, write_pair, write_run
from tests.parity.made_up import make_rung

FAR = Measure("KS", 0.3, 0.2, 50, 0.1, 1e-6, 1e-6, 60)
NEAR = Measure("KS", 0.1, 0.2, 50, 0.1, 0.5, 1e-6, 60)


def statistic(finding: Finding, id: str = "A") -> Rung:
    return make_rung(id, finding, tier=DIST, domain=PHYSICAL)


def report_with_floor(pair: RunPair, rung: Rung, *effects: float, name: str = "KS") -> Report:
    """Compare a pair with one rung, given the effects among replicates."""
    return check(
        pair,
        Ladder([rung]),
        Options(),
        Floor(("r1", "r2"), {rung.id: {name: effects}} if effects else {}),
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("measure", "effects", "verdict", "said"),
    [
        (FAR, (), "FAIL", "KS 0.300, at most 0.20 allowed (50 values, by chance up to 0.100)"),
        (FAR, (0.1, 0.29), "FAIL", "by chance up to 0.100, replicates up to 0.290"),
        (FAR, (0.1, 0.3), "SKIP", "replicates already differ by 0.300"),
        (NEAR, (), "PASS", "KS 0.100, at most 0.20 allowed"),
        (NEAR, (0.2, 0.1), "PASS", "replicates up to 0.200"),
        (
            NEAR,
            (0.21, 0.1),
            "SKIP",
            "replicates already differ by 0.210, which hides a difference of 0.20",
        ),
    ],
)
def test_a_measure_is_compared_with_the_floor(
    good: RunPair, measure: Measure, effects: tuple[float, ...], verdict: str, said: str
) -> None:
    result = report_with_floor(good, statistic(measured(measure)), *effects).of("A")
    assert (result.verdict, said in result.reason) == (verdict, True), result.reason
    assert result.floor == max(effects, default=None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("finding", "effects", "verdict", "floor"),
    [
        (failed("far", effect=0.3, tol=0.2), (0.1, 0.25), "FAIL", 0.25),
        (failed("far", effect=0.3, tol=0.2), (0.1, 0.35), "SKIP", 0.35),
        (failed("few agree", effect=0.3, tol=0.7), (0.9, 0.5), "FAIL", 0.5),
        (failed("few agree", effect=0.3, tol=0.7), (0.9, 0.2), "SKIP", 0.2),
        (failed("few agree", effect=0.3, tol=0.7), (1.0, 1.0), "FAIL", 1.0),
        (passed("most agree", effect=0.8, tol=0.7), (0.9, 0.75), "PASS", 0.75),
        (passed("most agree", effect=0.8, tol=0.7), (0.9, 0.6), "SKIP", 0.6),
        (passed("near", effect=0.1, tol=0.2), (0.1, 0.3), "SKIP", 0.3),
        (failed("a law", effect=0.3, tol=0.0), (0.9, 0.9), "FAIL", None),
    ],
)
def test_a_single_number_is_compared_with_the_worst_replicate(
    good: RunPair, finding: Finding, effects: tuple[float, ...], verdict: str, floor: float | None
) -> None:
    result = report_with_floor(good, statistic(finding), *effects, name=OWN).of("A")
    assert (result.verdict, result.floor) == (verdict, floor)


def test_the_exact_tier_has_no_floor(good: RunPair) -> None:
    logical = make_rung("A", failed("differs", effect=0.3, tol=0.2), tier=DIST, domain=LOGICAL)
    assert report_with_floor(good, logical, 0.9, 0.9, name=OWN).of("A").verdict == "FAIL"


@pytest.fixture(scope="module")
def replicates(tmp_path_factory: pytest.TempPathFactory) -> list[RunDir]:
    """Three real runs of one condition, whose arrivals differ."""
    folder = tmp_path_factory.mktemp("replicates")
    return [
        write_run(folder / str(noise), fidelity(12), "real", noise=noise) for noise in (1, 2, 3)
    ]


def fresh(runs: list[RunDir]) -> list[RunDir]:
    return [RunDir(run.path) for run in runs]


def test_the_floor_is_the_largest_effect_of_all_ordered_pairs(replicates: list[RunDir]) -> None:
    few = Ladder(
        [
            replace(rung, upstream=())
            for rung in LADDER.rungs
            if rung.id in ("K3b", "U3", "W1", "U6", "Lt")
        ]
    )
    floor = floors(fresh(replicates), few)[replicates[0].run_fp]
    assert (len(floor.runs), floor.pairs) == (3, 6)
    assert {len(effects) for by_name in floor.effects.values() for effects in by_name.values()} == {
        6
    }
    assert floor.effects.keys() == {"K3b", "U3", "W1", "U6"}
    assert floor.effects["U6"].keys() == {"KS", "mean lag"}
    assert max(floor.effects["K3b"]["mean advance"]) > 0


def test_runs_that_are_not_replicates_are_refused(replicates: list[RunDir], tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="repeats the condition of"):
        floors(replicates[:1], LADDER)
    with pytest.raises(ConfigError, match="repeats the condition of"):
        floors([replicates[0], replicates[0]], LADDER)
    with pytest.raises(ConfigError, match="is a sim run"):
        floors([write_run(tmp_path, condition(), "sim")], LADDER)


@pytest.mark.slow
def test_the_report_names_the_replicates(
    replicates: list[RunDir], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pair = write_pair(tmp_path, fidelity(12), noise=(4, 5))
    named = [str(pair.real.path), str(pair.sim.path), "--json", "--floor"]
    main([*named, *(str(run.path) for run in replicates[:2])])
    told = orjson.loads(capsys.readouterr().out)["pairs"][0]
    assert told["floor"] == {"runs": [run.label for run in replicates[:2]], "pairs": 2}
    known = {each["id"]: each["floor"] for each in told["rungs"]}
    assert known["U3"] is not None
    assert (known["Lt"], known["P0"]) == (None, None)
    other = write_pair(tmp_path / "other", fidelity(13))
    others_named = [str(other.real.path), str(other.sim.path), "--floor"]
    main([*others_named, *(str(run.path) for run in replicates[:2])])
    assert "`--floor` has no effect" in capsys.readouterr().err
    assert main([*named, str(tmp_path / "nowhere")]) == 2
    assert "there is no real run in" in capsys.readouterr().err
