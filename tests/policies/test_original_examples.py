"""examples/original against values by hand, from the rules of the original FluxTune and flodl."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

import flame
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.errors import ConfigError
from flame.examples.original.cadence import Cadence, choose_anchor, deal_steps
from flame.examples.original.dynamic_sizes import ByOnline, LateBins
from flame.policies.sizes import Sizes, SizesView

FOLDER = Path(__file__).parents[2] / "examples" / "original"


def sizes_after(rule, start, closes):
    """Return K and C after each close, which is given by the fields of its view."""
    found, (_, state) = [], rule.sample(SizesView(start, 100, threshold=0.5), None)
    for close in closes:
        sizes, state = rule.sample(SizesView(start, 100, threshold=0.5, **close), state)
        found.append(sizes)
    return found


@pytest.mark.parametrize(
    ("ratios", "goals"),
    [
        # With a target of 8, closes 2 to 4 are the middle of a bin, and the later ones are late.
        ([9, 9, 9, 9, 9, 9], [9, 11, 13, 15, 19, 20]),
        ([9, 8, 7, 6, 1.01, 1], [9, 11, 13, 13, 17, 17]),  # a trend needs four ratios
        ([0.1, 1.5, 0.5, 0.49, 0.4, 0.39, 0.1], [9, 9, 9, 7, 7, 5, 5]),
    ],
)
def test_k_follows_the_variance_over_the_gate(ratios, goals):
    closes = [{"variance": ratio / 2, "iteration": had} for had, ratio in enumerate(ratios, 1)]
    found = sizes_after(LateBins(target=8, goal_max=20), Sizes(9, 30), closes)
    assert found == [(goal, 30) for goal in goals]


def test_a_commit_forgets_all_variances_but_its_own():
    """The ratios 9, 9, 4, 2, 2 would be falling. 4, 2, 2 are too few to tell."""
    closes = [
        {"variance": ratio / 2, "iteration": had, "committed": not had}
        for ratio, had in [(9, 1), (9, 2), (4, 0), (2, 1), (2, 2)]
    ]
    found = sizes_after(LateBins(target=8), Sizes(9, 30), closes)
    assert [sizes.goal for sizes in found] == [9, 11, 11, 11, 13]


def test_k_needs_the_gate_and_room():
    with pytest.raises(ConfigError, match="needs the variance gate"):
        LateBins().sample(SizesView(Sizes(5, 15), 30), None)
    assert LateBins().misfit(Sizes(5, 15), 30) is None
    assert "`goal_max` <= `concurrency`" in LateBins().misfit(Sizes(5, 14), 30)


@pytest.mark.parametrize(
    ("online", "slots"),
    [
        ([40] * 5, [20, 25, 30, 30, 30]),
        ([30, 30, 2, 17, 1, 1], [20, 20, 20, 9, 9, 5]),  # the means are 30, 16, 9.5, 9 and 1
    ],
)
def test_c_follows_the_clients_that_are_free_or_at_work(online, slots):
    closes = [{"eligible": count // 2, "working": count - count // 2} for count in online]
    found = sizes_after(ByOnline(window=2), Sizes(5, 20), closes)
    assert found == [(5, count) for count in slots]


@pytest.mark.parametrize(
    ("step_s", "before", "after"),
    [
        ([0.5, 0.9, 1], None, 1),
        ([0.5, 0.91, 1], 1, 1),
        ([0.5, 0.9, 1], 1, 2),
        ([0.5, 0.9, 1], 0, 1),
    ],
)
def test_the_anchor_is_slow_and_changes_reluctantly(step_s, before, after):
    assert choose_anchor(dict(enumerate(step_s)), before) == after


def test_steps_ignore_small_changes():
    notes = {"window": 100, "anchor": 0, "steps": {0: 100, 1: 200, 2: 200}}
    deal_steps(notes, {0: 1, 1: 100 / 210, 2: 100 / 211})
    assert notes["steps"] == {0: 100, 1: 200, 2: 211}


class Replied(dict):
    def __init__(self, steps, value):
        super().__init__(w=torch.tensor(value))
        self.steps = steps


def test_replies_count_by_their_steps():
    server = SimpleNamespace(weights={}, parameters=["w"], mean=lambda replies: {})
    Cadence().combine(server, [Replied(30, 1.0), Replied(10, 5.0)])
    assert server.weights["w"] == 2


@pytest.fixture
def example(monkeypatch):
    """Return a function that gives an experiment's plug-in, with other settings."""
    monkeypatch.syspath_prepend(FOLDER)

    def condition(name, *sets):
        known = load(FOLDER / "experiments.yaml")
        only = [known.resolve(name)[-1].condition.baseline]
        return known.resolve(name, only=only, patches=[*map(Patch.parse, sets)])[0].condition

    return condition


def equal_pair(condition, runs):
    pair = flame.pair(condition, runs=runs, wait=False, workers=1)
    assert pair.verdict == "EQUAL", pair.explain()
    return pair


@pytest.mark.slow
@pytest.mark.real
def test_the_window_grows_until_a_tenth_goes_to_syncing(example, tmp_path):
    """A sync takes 0.04 s and the anchor's step 0.009 s, so the share is 0.04 / (0.04 + 0.009 w).

    The window w stays after the first round, and doubles at 0.69, 0.53, 0.36 and 0.22. In the sixth
    round the anchor changes to 0.0101 s a step: 0.110 makes 32 into 36, and 0.099 leaves that.
    """
    sets = "method.window=2", "network.seconds=0.02", "delays.values=[0.0035, 0.009, 0.0101]"
    run = equal_pair(example("cadence", *sets, "stop.rounds=8"), tmp_path).sim
    assert run.curve()["server_window"].to_list() == [2, 2, 4, 8, 16, 32, 36, 36]
    steps = run.frame("trainer_round").filter(trainer="t0").sort("_seq")["steps"]
    assert steps.to_list() == [2, 5, 10, 21, 41, 82, 104, 104]


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize(
    ("name", "sets", "size", "values"),
    [
        ("dynamic-k", ["commit.0.threshold=1e-6", "sizes.target=2"], "goal", [5, 9, 13, 15]),
        ("dynamic-c", ["sizes.window=2"], "concurrency", [10, 10, 15, 20]),
    ],
)
def test_k_and_c_move_alike_in_both_worlds(example, name, sets, size, values, tmp_path):
    pair = equal_pair(example(name, *sets, "stop.cycles=4"), tmp_path)
    assert pair.real.frame("agg_round").sort("cycle")[size].to_list() == values


@pytest.mark.slow
@pytest.mark.real
def test_wall_times_are_columns_and_leave_a_pair_equal(example, tmp_path):
    pair = equal_pair(example("timed", "stop.rounds=2"), tmp_path)
    for run in (pair.real, pair.sim):
        times = run.curve()["train_forward_ms", "train_step_ms", "server_combine_ms"]
        assert times.min_horizontal().min() > 0
