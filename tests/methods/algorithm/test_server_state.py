"""A large `server.state` is stored in parts, and only those that have changed are new."""

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

import flame
from flame.launch.run import resume
from flame.methods.algorithm.server_state import StateArrays, whole
from flame.runtime.replay import replay
from flame.vectors import vector
from tests.launch.interrupted import cut_short
from tests.methods.algorithm.small import condition, digests

ROWS, WIDTH = 40, 10_001


def test_only_the_parts_of_a_changed_row_are_new():
    arrays = StateArrays()
    before = arrays.store({"cache": np.zeros((ROWS, WIDTH), "float32"), "count": np.ones(())}, {})
    lent = arrays.lend(before)
    lent["cache"][7] = 1
    after = arrays.store(lent, before)
    assert sum(part.nbytes for key, part in after.items() if part is not before[key]) <= 2 << 16
    arrays.give_back(lent, after)
    assert arrays.lend(before)["cache"] is lent["cache"]
    assert not lent["cache"].any()


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(0, 99), st.sampled_from("rstd")), max_size=8))
@settings(max_examples=25, deadline=None, derandomize=True)
def test_any_version_is_lent_with_its_own_values(changes):
    arrays, versions = StateArrays(), [np.arange(ROWS * WIDTH, dtype="float32").reshape(ROWS, -1)]
    states = [arrays.store({"a": versions[0]}, {})]
    for number, how in changes:
        base = number % len(states)
        lent = arrays.lend(states[base])
        assert np.array_equal(lent["a"], versions[base])
        lent["a"][number % len(lent["a"])] += 1
        new = {"r": lent["a"], "s": lent["a"][:3], "t": lent["a"].T, "d": lent["a"].astype("int32")}
        versions.append(new[how].copy())
        states.append(arrays.store({"a": new[how]}, states[base]))
        if how == "r":
            arrays.give_back(lent, states[-1])
    for state, values in zip(states, versions, strict=True):
        assert np.array_equal(vector(whole(state)["a"]), values)


class Caches(flame.Algorithm):
    """Changes its state in each way, and `send` and `evaluate` read it."""

    slips_at: int = -1

    def start(self, server):
        server.state = {name: torch.zeros(ROWS, WIDTH) for name in ("rows", "old")}

    def send(self, server, client):
        assert server.state["rows"].sum() == server.version * WIDTH
        if server.version == self.slips_at:
            server.state["old"].data[0, 0] = 5
        return server.weights

    def combine(self, server, replies):
        super().combine(server, replies)
        rows = server.state["rows"]
        server.state["old"] = rows.clone() if server.version % 2 else rows
        rows.data[server.version] += 1

    def evaluate(self, server):
        return {name: each.sum() / WIDTH for name, each in server.state.items()}


@pytest.mark.slow
def test_a_run_has_the_right_state_also_when_resumed(tmp_path):
    chosen, world = condition(Caches(), 5), flame.World(checkpoint=1)
    run = flame.run(chosen)
    assert run.curve()["rows"].to_list() == [1, 2, 3, 4, 5]
    assert run.curve()["old"].to_list() == [1, 1, 3, 3, 5]
    assert run.server_state()["rows"].sum(1)[:6].tolist() == [WIDTH] * 5 + [0]
    resumed = resume(cut_short(chosen, world, tmp_path, 40), chosen, world)
    assert digests(resumed) == digests(run)
    assert not [node for node in replay(resumed.path) if node.difference or node.skipped]


@pytest.mark.slow
def test_an_unseen_change_of_a_large_state_in_send_ends_the_run():
    run = flame.run(condition(Caches(slips_at=3), 5))
    assert (run.verdict, "`send` changes `server.state`" in run.reason) == ("CRASH", True)


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_is_exact():
    pair = flame.pair(condition(Caches()), workers=1, wait=False)
    assert pair.verdict == "EQUAL", pair.explain()
