"""Fixtures with equal pairs, and a replacement for the replay of their journals."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import orjson
import pytest

from flame.store.replay_outcomes import OtherSchema
from flame.store.rundir import RunDir, RunPair
from parity.engine import Options, Report, check
from parity.ladder import Ladder
from parity.rungs import LADDER
from tests.parity.fixtures import condition, write_pair


@pytest.fixture(autouse=True)
def replayed(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the replay, because synthetic runs have no journal.

    `replay_identity` gets the result from the file `journal/replayed.json`.
    """
    if "real_replay" not in request.fixturenames:
        monkeypatch.setattr("flame.runtime.replay.replay", _answer)


@pytest.fixture
def real_replay() -> None:
    """Use the real replay in a test whose runs have a journal."""


_IDENTICAL = {
    "node": "aggregator",
    "steps": 100,
    "difference": None,
    "skipped": None,
    "step": None,
    "now": None,
}


def _answer(path: Path) -> list[SimpleNamespace]:
    file = path / "journal" / "replayed.json"
    said: dict[str, Any] = orjson.loads(file.read_bytes()) if file.is_file() else {}
    if "schema" in said:
        raise OtherSchema(f"a journal has schema {said['schema']}")
    return [SimpleNamespace(**(_IDENTICAL | said))]


def set_replay_result(run: RunDir, **said: Any) -> None:
    """Set the result of replaying a run."""
    (run.path / "journal" / "replayed.json").write_bytes(orjson.dumps(said))


@pytest.fixture
def good(tmp_path: Path) -> RunPair:
    """A pair of the exact tier that agrees in everything."""
    return write_pair(tmp_path, condition())


def only(*ids: str) -> Ladder:
    """Return a ladder with only these rungs."""
    return Ladder(
        replace(rung, upstream=tuple(above for above in rung.upstream if above in ids))
        for rung in LADDER.rungs
        if rung.id in ids
    )


@pytest.fixture
def judge() -> Callable[..., Report]:
    """Check a pair as its files are now, on the whole ladder or on a few rungs."""

    def judge(pair: RunPair, *ids: str, **options: Any) -> Report:
        return check(
            RunPair(RunDir(pair.real.path), RunDir(pair.sim.path)),
            only(*ids) if ids else LADDER,
            Options(**options),
        )

    return judge
