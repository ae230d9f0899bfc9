"""Replaying a journal gives the same effects; otherwise the first step that differs is named."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson
import psutil
import pytest

import flame
from flame.cli.screens.replay import replay_run
from flame.config import Condition, World
from flame.core.computations import Request, Result, Work, Worked
from flame.core.state_machine import IllegalEvent
from flame.policies.select import SelectView
from flame.runtime.compute.executors import Finished, Inline, Ticket
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.replay import recorded_steps, replay, steps
from flame.store.replay_outcomes import CorruptFile, CorruptJournal, NodeReplay
from flame.store.rundir import RunDir
from flame.telemetry.checksums import NAME as CHECKSUMS
from tests.determinism.digests import CONDITIONS, condition, journal, simulate, write_steps
from tests.parity.edits import Edit
from tests.stage import numbers

SMALL: dict[str, Any] = {"stop": {"cycles": 4}}


def run(folder: Path, name: str = "async", *, every_step: bool = True, **world: Any) -> Path:
    simulate(folder, condition(name, **SMALL), World.model_validate(world), every_step=every_step)
    return folder


def rewrite(path: Path, change: Callable[[list[dict[str, Any]]], object]) -> None:
    """Change the steps of a journal, and update its chain of digests.

    The result looks like the journal of a machine that isn't deterministic.
    """
    (path.parents[1] / CHECKSUMS).unlink(missing_ok=True)
    header, *lines = path.read_bytes().splitlines()
    recorded = [orjson.loads(line)["step"] for line in lines]
    change(recorded)
    write_steps(path, header, recorded)


def differences(folder: Path) -> dict[str, str]:
    return {node.node: node.difference for node in replay(folder) if node.difference}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["gated", "async", "remembering"])
@pytest.mark.parametrize("level", ["full", "summary"])
def test_every_step_of_every_node_gives_the_same_effects(
    name: str, level: str, tmp_path: Path
) -> None:
    folder = run(tmp_path, name, level=level)
    report = {node.node: node for node in replay(folder)}
    assert set(report) == {"aggregator", "t0", "t1", "t2", "t3", "t4", "t5"}
    assert all(node.difference is None and node.skipped is None for node in report.values())
    assert report["aggregator"].steps > 10


def find(recorded: list[dict[str, Any]], kind: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the last step with an effect of a kind, and the effect."""
    return next(
        (step, effect)
        for step in reversed(recorded)
        for effect in step["effects"]
        if effect["kind"] == kind
    )


def test_a_changed_effect_is_named_with_its_step(tmp_path: Path) -> None:
    place = {}

    def later_due(recorded: list[dict[str, Any]]) -> None:
        step, effect = find(recorded, "send")
        place.update(step)
        effect["msg"]["stamp"] += 1

    folder = run(tmp_path)
    rewrite(journal(folder), later_due)
    ((node, difference),) = differences(folder).items()
    assert node == place["node"]
    assert difference.startswith(
        f"step {place['seq']} of {node} at {place['now'] / 1e9:.3f} s: `stamp` of the message"
    )
    now, recorded = map(int, difference.partition(" is now ")[2].split(", recorded "))
    assert recorded == now + 1


def test_a_missing_effect_is_reported(tmp_path: Path) -> None:
    folder = run(tmp_path)
    rewrite(journal(folder), lambda recorded: find(recorded, "stop")[0]["effects"].pop())
    assert "effects, recorded" in differences(folder)["aggregator"]


def test_a_changed_release_is_named(tmp_path: Path) -> None:
    def swap(recorded: list[dict[str, Any]]) -> None:
        step = next(step for step in recorded if step["released"])
        step["released"][0][3] += 7

    folder = run(tmp_path)
    rewrite(journal(folder), swap)
    assert (
        ": released update 2 of t2 at 0.500000 s, recorded update 9"
        in differences(folder)["aggregator"]
    )


def test_a_recorded_illegal_event_is_replayed(tmp_path: Path) -> None:
    """The journal ends with the step that stopped the run, without effects."""
    of = condition("async", **SMALL)
    wrong = Worked({"delta": numbers(1.0)}, 8, 1.0, 1.0, 1.0)
    with pytest.raises(IllegalEvent, match="got update"):
        simulate(tmp_path, of, executor=Wrong(of, wrong))
    assert differences(tmp_path) == {}
    rewrite(journal(tmp_path), lambda recorded: recorded.append(recorded[0]))
    assert "got update" in differences(tmp_path)["aggregator"]


def test_an_event_that_is_no_longer_illegal_is_a_difference(tmp_path: Path) -> None:
    folder = run(tmp_path)
    rewrite(journal(folder), lambda recorded: recorded[0].update(effects=None))
    assert "the event is legal now, but was illegal in the run" in differences(folder)["aggregator"]


def test_an_event_that_became_illegal_is_a_difference(
    tmp_path: Path,
) -> None:
    def start_twice(recorded: list[dict[str, Any]]) -> None:
        assert recorded[0]["event"]["kind"] == "started"
        recorded.insert(1, recorded[0])

    folder = run(tmp_path)
    rewrite(journal(folder), start_twice)
    assert "got Started" in differences(folder)["aggregator"]
    assert journal(folder) not in [Path(file.path) for file in psutil.Process().open_files()]


def test_after_a_difference_the_rest_of_the_file_is_ignored(tmp_path: Path) -> None:
    folder = run(tmp_path)
    rewrite(journal(folder), lambda recorded: recorded[0].update(released=[[0, 0, "", 0]]))
    report = {node.node: node for node in replay(folder)}
    assert report["aggregator"].steps == 0
    assert {node.steps for node in report.values()} == {0}


def test_a_node_that_is_not_in_the_condition(tmp_path: Path) -> None:
    folder = run(tmp_path)
    rewrite(journal(folder), lambda recorded: recorded[-1].update(node="t9"))
    with pytest.raises(CorruptJournal, match="steps of `t9`, which isn't in its header"):
        replay(folder)


def test_without_a_journal_the_replay_is_skipped_with_a_reason(tmp_path: Path) -> None:
    assert replay(run(tmp_path, journal=False)) == [
        NodeReplay("-", skipped="the run has no journal")
    ]


def test_a_missing_blob_is_an_error(tmp_path: Path) -> None:
    folder = run(tmp_path)
    [pack] = (folder / "blobs").iterdir()
    os.truncate(pack, pack.stat().st_size // 2)
    with pytest.raises(CorruptFile, match="is missing"):
        replay(folder)


@pytest.mark.slow
def test_several_journals_of_a_node_add_up(tmp_path: Path) -> None:
    """A restarted worker has a journal for each incarnation. The first difference counts."""
    folder = run(tmp_path)
    path = journal(folder)
    alone = {node.node: node.steps for node in replay(folder)}
    second = path.with_name("sim-2.jsonl")
    second.write_bytes(path.read_bytes())
    assert {node.node: node.steps for node in replay(folder)} == {
        node: 2 * count for node, count in alone.items()
    }
    rewrite(second, lambda recorded: recorded[-1]["effects"].clear())
    report = {node.node: node for node in replay(folder)}
    assert report["aggregator"].difference is not None


class NotFinite(Inline):
    """An executor whose third answer has a loss or an update that isn't finite."""

    def __init__(self, of: Condition, delta: float) -> None:
        super().__init__(open_learner(of))
        self.delta, self.left = delta, 3

    def submit(self, task: Request) -> Ticket:
        self.left -= isinstance(task, Work)
        if self.left:
            return super().submit(task)
        return Done(
            Worked(
                {"delta": numbers(self.delta, *[0.0] * 20)},
                8,
                float("nan"),
                float("inf"),
                float("-inf"),
            )
        )


class Wrong(Inline):
    """An executor that always returns the same result."""

    def __init__(self, of: Condition, result: Worked) -> None:
        super().__init__(open_learner(of))
        self.result = result

    def submit(self, task: Request) -> Ticket:
        return Done(self.result) if isinstance(task, Work) else super().submit(task)


class Done:
    """A ticket with its result."""

    def __init__(self, result: Result) -> None:
        self.result = result

    def wait(self) -> Finished:
        return Finished(self.result, None, 0.0)


@pytest.mark.slow
@pytest.mark.parametrize("delta", [0.0, float("nan")])
def test_numbers_that_are_not_finite_are_replayed_too(delta: float, tmp_path: Path) -> None:
    """JSON has no NaN, but a run that diverged is the one that a user wants to replay."""
    of = condition("async", **SMALL)
    outcome = simulate(tmp_path, of, executor=NotFinite(of, delta))
    assert outcome.verdict == "COMPLETED"
    assert differences(tmp_path) == {}
    assert sum(node.steps for node in replay(tmp_path)) > 10


class Breaks(flame.Policy):
    """A selector with a mistake."""

    def choose(self, view: SelectView, want: int, state: Any) -> tuple[list[str], Any]:
        if view.ordinal > 1:
            raise KeyError("gone")
        return sorted(view.free)[:want], state

    def scores(self, state: Any) -> None: ...


class TestRepeatedSimulation:
    """A simulation's journal has only inputs. Its telemetry shows whether the rest is the same."""

    @pytest.mark.slow
    @pytest.mark.parametrize("name", CONDITIONS)
    @pytest.mark.parametrize("level", ["full", "summary"])
    def test_it_has_the_same_steps(self, name: str, level: str, tmp_path: Path) -> None:
        whole = run(tmp_path / "whole", name, level=level)
        inputs = run(tmp_path / "inputs", name, level=level, every_step=False)
        assert replay(inputs) == replay(whole)
        made, recorded = (list(recorded_steps(each, journal(each))) for each in (inputs, whole))
        assert made == recorded
        assert journal(inputs).stat().st_size < journal(whole).stat().st_size / 3

    def test_a_changed_result_is_found(self, tmp_path: Path) -> None:
        def louder(recorded: list[dict[str, Any]]) -> None:
            recorded[3]["event"]["result"]["loss"] += 1

        folder = run(tmp_path, every_step=False)
        rewrite(journal(folder), louder)
        ((node, difference),) = differences(folder).items()
        assert node.startswith("t")
        assert "`loss` of the record `trainer_round` is " in difference

    @pytest.mark.slow
    @pytest.mark.parametrize(("field", "wrong"), [("seq", 7), ("node", "t5"), ("now", 1)])
    def test_a_result_that_was_used_elsewhere_is_found(
        self, field: str, wrong: Any, tmp_path: Path
    ) -> None:
        folder = run(tmp_path, every_step=False)
        rewrite(journal(folder), lambda recorded: recorded[2].update({field: wrong}))
        assert "recorded compute_done of" in "".join(differences(folder).values())

    def test_another_request_is_found(self, tmp_path: Path) -> None:
        """A method whose seed is random, for example, computes something else each time."""
        folder = run(tmp_path, every_step=False)
        rewrite(journal(folder), lambda recorded: recorded[4].update(asked="00"))
        assert "computed something else" in "".join(differences(folder).values())

    def test_the_last_step_may_be_chosen(self, tmp_path: Path) -> None:
        """No state machine goes beyond it."""
        folder = run(tmp_path, every_step=False)
        for until in (3, 9):
            taken = list(steps(RunDir(folder).runnable, folder, journal(folder), until))
            assert [step.seq for step in taken] == list(range(until + 1))
        whole = list(steps(RunDir(folder).runnable, folder, journal(folder)))
        assert whole[9].state == taken[-1].machine.describe()

    def test_a_difference_before_the_chosen_step_is_printed(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str]
    ) -> None:
        """It isn't hidden by a message that the run has no such step."""
        done = flame.run(condition("async", **SMALL), runs=tmp_path).path
        last = sum(node.steps for node in replay(done)) - 1
        rewrite(journal(done), lambda recorded: recorded[2].update(now=1))
        assert replay_run(done, None, last, show=False) == 1
        assert "recorded compute_done of" in " ".join(capsys.readouterr().out.split())

    def test_an_input_that_is_not_needed_is_found(self, tmp_path: Path) -> None:
        folder = run(tmp_path, every_step=False)
        rewrite(journal(folder), lambda recorded: recorded.append(recorded[-1] | {"seq": 999}))
        (difference,) = differences(folder).values()
        assert "the simulation has ended; recorded compute_done of" in difference

    def test_a_killed_run_is_repeated_as_far_as_it_was_recorded(self, tmp_path: Path) -> None:
        folder = run(tmp_path, every_step=False)
        whole = sum(node.steps for node in replay(folder))
        rewrite(journal(folder), lambda recorded: recorded.__delitem__(slice(5, None)))
        report = replay(folder)
        assert {node.difference for node in report} == {None}
        assert 5 < sum(node.steps for node in report) < whole

    @pytest.mark.slow
    @pytest.mark.parametrize("folder", ["journal", "telemetry"])
    def test_a_complete_run_with_a_short_file_is_a_difference(
        self, folder: str, tmp_path: Path
    ) -> None:
        of = condition("async", **SMALL)
        done = flame.run(of, runs=tmp_path).path
        assert differences(done) == {}
        (done / CHECKSUMS).unlink()
        (path,) = (done / folder).glob("sim-1.*")
        path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])
        (difference,) = differences(done).values()
        assert "but its files end here" in difference

    def test_a_changed_record_is_found(self, tmp_path: Path) -> None:
        folder = run(tmp_path, every_step=False)
        Edit(RunDir(folder)).set("agg_round", reason="gaol")
        said = '`reason` of the record `agg_round` is now "goal", recorded "gaol"'
        assert said in differences(folder)["aggregator"]

    def test_an_illegal_event_is_illegal_again(self, tmp_path: Path) -> None:
        of = condition("async", **SMALL)
        wrong = Worked({"delta": numbers(1.0)}, 8, 1.0, 1.0, 1.0)
        with pytest.raises(IllegalEvent, match="got update"):
            simulate(tmp_path, of, executor=Wrong(of, wrong), every_step=False)
        assert differences(tmp_path) == {}
        assert sum(node.steps for node in replay(tmp_path)) > 3

    @pytest.mark.slow
    def test_a_run_that_failed_by_a_users_mistake_is_repeated_up_to_there(
        self, tmp_path: Path
    ) -> None:
        of = condition("async", **SMALL, select="tests.runtime.test_replay:Breaks")
        done = flame.run(of, runs=tmp_path)
        what, line = done.reason.splitlines()
        assert (done.verdict, what) == ("CRASH", "KeyError: 'gone'")
        assert line.endswith('of `test_replay.py`: raise KeyError("gone")')
        assert differences(done.path) == {}
        assert sum(node.steps for node in replay(done.path)) > 7

    @pytest.mark.slow
    def test_measured_latencies_are_kept_with_the_run(self, tmp_path: Path) -> None:
        law = tmp_path / "measured.json"
        law.write_bytes(orjson.dumps({"latency": {"legs_s": [0.01, 0.5], "hold_s": [0.0, 0.3]}}))
        done = flame.run(condition("async", **SMALL), World(latency=str(law)), runs=tmp_path)
        law.unlink()
        assert differences(done.path) == {}
        assert not [node for node in replay(done.path) if node.skipped]
