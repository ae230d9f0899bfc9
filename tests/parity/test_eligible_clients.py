"""The eligible clients at a selection that assigns nothing."""

import pytest

import flame
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.store.rundir import RunDir
from parity.derived.eligible_clients import pools
from parity.run_pair import Pair, Run, window_of
from tests.parity.edits import Edit


def wrong_pools(path):
    pair = Pair(Run("real", RunDir(path)), Run("sim", RunDir(path)))
    table = pools(pair.real, window_of(pair)).table
    return (table["fingerprint"] != table["written"]).sum()


@pytest.mark.slow
def test_a_step_may_end_later_than_its_empty_selection(tmp_path):
    """In a real run one step can release several rows, and its records get the last stamp."""
    short = [Patch.parse("stop.cycles=6")]
    [resolved] = load().resolve("selectors", only=["power_of_choice"], patches=short)
    run = flame.run(resolved.condition, runs=tmp_path)
    empty = (run.frame("selection")["chosen"].list.len() == 0).sum()
    assert empty > 1

    def delay(lines):
        for line in lines:
            if line["record"].get("chosen") == []:
                line["stamp_ns"] += 300_000_000
        return lines

    edit = Edit(RunDir(run.path))
    edit.lines(delay)
    edit.stored(lambda stored: stored["world"].update(kind="real"))
    assert wrong_pools(run.path) == 0

    def move_empty_selections(by_ns):
        def move(record):
            if not record["chosen"]:
                record["stamp_ns"] += by_ns

        edit.each("selection", move)

    move_empty_selections(300_000_000)
    assert wrong_pools(run.path) > 0  # these pools were stale by then
    move_empty_selections(-300_000_000)
    edit.set("selection", lambda record: not record["chosen"], eligible_fp="f" * 16)
    assert wrong_pools(run.path) == empty
