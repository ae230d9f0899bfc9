"""Records are a function of the telemetry, in whatever parts it is read."""

from pathlib import Path

import orjson
import polars as pl
import pytest

from flame.portal.derived_records import ROOT, Record
from flame.portal.node_records import History, UnknownNodeError, concerns
from flame.store.rundir import RunDir
from flame.telemetry.metric_tree import tiers_of
from flame.telemetry.records import Fault
from tests.parity.edits import Edit, cycle_is, id_is
from tests.parity.fixtures import asynchronous, away, condition, write_pair, write_run


def all_of(run: RunDir) -> list[Record]:
    """Return all records of a run."""
    history, found = History(run), list[Record]()
    while new := history.advance():
        found += new
    return found


def alerts_of(run: RunDir) -> list[tuple[str, str]]:
    """Return name and place of each alert."""
    events = [record for record in all_of(run) if record["kind"] == "event"]
    return [(event["class"], event["path"]) for event in events if event["severity"] != "info"]


@pytest.mark.parametrize("world", ["real", "sim"])
def test_the_root_has_what_the_telemetry_says(tmp_path: Path, world: str) -> None:
    run = write_run(tmp_path, asynchronous(), world)  # type: ignore[arg-type]
    history = History(run).load()
    total = history.node(ROOT)["total"]
    accepted = run.telemetry.frame("accepted").filter("accepted")
    sent = run.telemetry.frame("comm").filter(pl.col("direction") == "down")
    assert total["accepts"] == accepted.height
    assert total["bytes_down"] == sent["message_bytes"].sum()
    assert total["score"] == run.telemetry.frame("agg_eval")["score"][-1]
    assert total["loss"] == pytest.approx(accepted["loss"].mean())


@pytest.mark.slow
def test_a_growing_run_gives_the_same_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = write_run(tmp_path, asynchronous(), "real")
    whole = all_of(run)
    assert [record["seq"] for record in whole] == list(range(1, len(whole) + 1))
    monkeypatch.setattr("flame.telemetry.reader.PART_BYTES", 700)
    assert all_of(RunDir(run.path)) == whole

    growing = write_run(tmp_path / "growing", asynchronous(), "real")
    files = sorted((growing.path / "telemetry").glob("*.jsonl"), key=lambda file: file.name)
    texts = {file: file.read_bytes() for file in files}
    for file in files:
        file.write_bytes(b"")
    history, found = History(growing), list[Record]()
    for part in range(1, 41):
        for file, text in sorted(texts.items(), reverse=True):  # workers write first
            file.write_bytes(text[: len(text) * part // 40 if "agg" in file.name else None])
        while new := history.advance():
            found += new
    assert [each | {"ts": 0} for each in found] == [each | {"ts": 0} for each in whole]


def test_staleness_is_not_weighted_by_samples(tmp_path: Path) -> None:
    run = write_run(tmp_path, asynchronous(), "sim")
    Edit(run).each("trainer_round", lambda record: record.update(samples=record["id"]))
    mean = run.telemetry.frame("accepted").filter("accepted")["staleness"].mean()
    assert History(run).load().node(ROOT)["total"]["staleness"] == pytest.approx(mean)


def test_a_resumed_run_is_read_again(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "sim")
    history = History(run).load()
    (file,) = (run.path / "telemetry").glob("*.jsonl")
    file.write_bytes(b"".join(file.read_bytes().splitlines(keepends=True)[:40]))
    assert not any(record["seq"] > history.last for record in history.advance())


def test_both_worlds_have_the_same_tree_and_the_same_logical_values(tmp_path: Path) -> None:
    pair = write_pair(tmp_path, condition())
    real, sim = (History(run).load() for run in (pair.real, pair.sim))
    assert list(real.paths()) == list(sim.paths())
    for path in real.paths():
        one, other = (history.node(path)["total"] for history in (real, sim))
        assert {key: one.get(key) for key in ("accepts", "loss", "work_s")} == {
            key: other.get(key) for key in ("accepts", "loss", "work_s")
        }


def test_history_has_what_a_stream_would_have_sent(tmp_path: Path) -> None:
    run = write_run(tmp_path, asynchronous(), "sim")
    history, records = History(run).load(), all_of(run)
    for path in history.paths():
        for after in (0, 7, len(records) // 2, len(records)):
            expected = [each for each in records if each["seq"] > after and concerns(each, path)]
            assert history.since(path, after) == expected
    with pytest.raises(UnknownNodeError):
        history.since("root/../etc")


def test_tiers_are_thirds_by_speed() -> None:
    assert tiers_of({"a": 5, "b": 5}) == {"a": "clients", "b": "clients"}
    assert tiers_of({"a": 1, "b": 9, "c": 4}) == {"a": "fast", "b": "slow", "c": "medium"}
    assert tiers_of({}) == {}


@pytest.mark.parametrize("world", ["real", "sim"])
def test_a_healthy_run_has_no_alert(tmp_path: Path, world: str) -> None:
    assert alerts_of(write_run(tmp_path, asynchronous(), world)) == []  # type: ignore[arg-type]


def test_each_alert_comes_once_and_at_its_place(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "sim")
    Edit(run).repeat("dispatch", id_is(9), id=900)
    client = run.telemetry.frame("dispatch").filter(id=9)["trainer"][0]
    place = next(path for path in History(run).load().paths() if path.endswith(f"/{client}"))
    assert alerts_of(RunDir(run.path)) == [("residence_violation", place)]
    Edit(run).each("agg_eval", lambda record: record.update(loss=None))
    assert ("drift", ROOT) in alerts_of(run)
    assert sum(name == "drift" for name, _ in alerts_of(run)) == 1


def test_an_early_update_is_an_alert_only_in_a_run_that_waits(tmp_path):
    run = write_run(tmp_path, condition(), "real")
    Edit(run).each("lateness", lambda record: record.update(late_s=-1.0))
    assert {name for name, _ in alerts_of(RunDir(run.path))} == {"clock_skew"}
    file = run.path / "condition.json"
    file.write_text(file.read_text().replace('"wait":true', '"wait":false'))
    assert alerts_of(RunDir(run.path)) == []


def test_a_negative_loss_that_stays_is_no_drift(tmp_path):
    run = write_run(tmp_path, condition(), "sim")
    Edit(run).set("agg_eval", loss=-2.0)
    assert alerts_of(RunDir(run.path)) == []


def test_a_worker_that_was_killed_and_a_broker_that_was_gone(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "real")
    Edit(run).add(Fault("respawn", "w0", "exit code -9"), cycle_is(3))
    for node in ("w0", "w1", ""):
        Edit(run).add(Fault("disconnected", node, "timeout"), cycle_is(7))
    Edit(run).add(Fault("refused", "w1", "its tensors were lost"), cycle_is(8))
    events = [event for event in all_of(run) if event["kind"] == "event"]
    alerts = [event for event in events if event["severity"] != "info"]
    assert [(event["class"], event["path"], event["count"]) for event in alerts] == [
        ("client_lost", ROOT, 1),
        ("broker_lost", ROOT, 1),
        ("broker_lost", ROOT, 2),
    ]
    assert [event["again"] for event in alerts] == [False, False, True]


def test_only_refusals_in_a_row_are_an_alert(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "sim")

    def refuse(record: Record) -> None:
        record.update(accepted=False, reason="stale", rate=None)

    Edit(run).each("accepted", refuse, lambda record: record["at"]["cycle"] in (2, 3))
    assert alerts_of(RunDir(run.path)) == []
    Edit(run).each("accepted", refuse, lambda record: record["at"]["cycle"] == 4)
    assert {name for name, _ in alerts_of(RunDir(run.path))} == {"update_rejected"}


def test_a_client_says_why_it_was_not_chosen(tmp_path: Path) -> None:
    history = History(write_run(tmp_path, away(), "sim")).load()
    states = {history.explain(node) for node in history.condition.nodes}
    assert {word for word, _ in states} <= {"free", "at work", "away", "waiting", "gone"}
    assert all(why for _, why in states)


def test_a_client_that_does_not_answer_is_late(tmp_path: Path) -> None:
    history = History(write_run(tmp_path, asynchronous(), "real")).load()
    working = [node for node, jobs in history.derivation.slots.open.items() if jobs]
    assert working
    history.derivation.now += 1_000
    assert {history.explain(node)[0] for node in working} == {"late"}


def test_everything_is_json(tmp_path: Path) -> None:
    history = History(write_run(tmp_path, away(), "real")).load()
    orjson.dumps([history.meta(), history.lanes(ROOT), *map(history.node, history.paths())])
