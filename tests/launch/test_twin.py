"""A simulation that repeats unplanned losses is a run like any other."""

from pathlib import Path
from typing import Any

import pytest

from flame.config import World
from flame.core.events import PeerChange
from flame.launch.run import run
from flame.launch.twin import unplanned
from flame.runtime.replay import replay
from flame.store.rundir import RunDir
from parity.invariants.laws import check_run
from tests.pairs.support import SCAFFOLD, condition

AWAY = {"availability": {"trace": "syn_20", "time_scale": 2000}, "awareness": "oracular"}


def trip(node: str, lost: int, back: int) -> list[PeerChange]:
    return [PeerChange(lost, node, False, "killed"), PeerChange(back, node, True, "")]


@pytest.mark.slow
@pytest.mark.warns("a round asks 6 clients and takes 3", more={"loop": "sync"})
@pytest.mark.parametrize("more", [{}, AWAY, {"loop": "sync"}], ids=["async", "away", "sync"])
def test_clients_go_and_come_back_in_every_state(tmp_path: Path, more: dict[str, Any]) -> None:
    """After the first release some are free, some at work, and one waits for the close."""
    what = condition(SCAFFOLD, **more)
    changes = (*(each for node in what.nodes for each in trip(node, 1, 1)), *trip("t2", 8, 20))
    done = RunDir(run(what, World(unplanned=changes), runs=tmp_path).path)
    assert unplanned(done) == changes
    assert [each for each in check_run(done) if each.holds is False or each.broke] == []
    assert [node for node in replay(done.path) if node.difference or node.skipped] == []


@pytest.mark.slow
def test_a_client_that_has_left_as_planned_does_not_come_back(tmp_path: Path) -> None:
    what = condition(SCAFFOLD, population={"leaves": {"t2": 0.3}})
    done = run(what, World(unplanned=trip("t2", 0, 30)), runs=tmp_path)
    assert (done.verdict, "t2" in done.frame("accepted")["trainer"]) == ("COMPLETED", False)


def test_a_simulation_has_no_twin(flame: Any, tmp_path: Path) -> None:
    result = flame("twin", str(run(condition(SCAFFOLD), runs=tmp_path).path))
    assert (result.exit_code, "isn't a real run" in result.output) == (2, True)
