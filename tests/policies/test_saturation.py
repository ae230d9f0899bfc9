"""The stop on saturation, against values by hand and a streaming form of the original's rule."""

from math import inf, nan
from random import Random

import pytest

import flame
from flame.policies.stop import Saturation, ScoredRound, StopView
from tests.refusals import assert_refused


def ending(rule, scores, every=1, lower_is_better=False):
    """Return the round at which the rule ends a run with these scores, and its reason."""
    seen = [ScoredRound(every * n, n, score, 0.0, {}) for n, score in enumerate(scores, 1)]
    for count in range(1, len(seen) + 1):
        if reason := rule.reason(StopView(seen[:count], lower_is_better)):
            return seen[count - 1].round, reason
    return None, ""


SHORT = {"window": 2, "warm_up": 0, "patience": 2, "horizon": 2}


@pytest.mark.parametrize(
    ("settings", "scores", "round"),
    [
        # The means are 4, 6, 8, 7, 6, 6. In round 4, 7 is still above the 6 of round 2.
        ({"decay": 0.1}, [4, 8, 8, 6, 6, 6, 6], 6),
        ({"decay": 0.25}, [4, 8, 8, 6, 6, 6, 6], None),  # exactly a quarter isn't over it
        ({"decay": 0.1, "warm_up": 6}, [4, 8, 8, 6, 6, 6, 6], 7),  # the best is of the warm-up
        ({"decay": 0.1}, [8] * 9, None),
        ({"stall": 0}, [8] * 9, 4),  # round 3 is the first with a mean that is two rounds old
        # The means are 4, 5, 6, 7, 8, 8, and gain 1/3, 2/7, 1/4 and 1/8 of themselves.
        ({"stall": 0.25}, [4, 6, 6, 8, 8, 8, 8], 6),
        ({"stall": 0.24}, [4, 6, 6, 8, 8, 8, 8], 7),
        ({"stall": 0, "decay": None, "window": 1}, [5, 5, 5, 6, 5, 7, 5, 7], 8),
        ({"decay": 0.1, "window": 1}, [nan, 8, 8, 6, 6], 5),
        ({"stall": 0, "window": 1}, [inf] * 6, None),
    ],
)
def test_the_round_by_hand(settings, scores, round):
    assert ending(Saturation(**SHORT | settings), scores)[0] == round


@pytest.mark.parametrize(("lower_is_better", "round"), [(True, 6), (False, None)])
def test_an_error_decays_when_it_rises(lower_is_better, round):
    """The means are 8, 6, 4, 5, 6, 7, 9. As scores, only one is over 40 % below the best."""
    rule = Saturation(**SHORT, decay=0.4)
    assert ending(rule, [8, 4, 4, 6, 6, 8, 10], lower_is_better=lower_is_better)[0] == round


def test_the_defaults_are_the_originals():
    """With an evaluation in every second round, the 20th from round 450 on is that of round 488."""
    flat, falling = [0.8] * 250, [0.8] * 100 + [0.795] * 150
    assert ending(Saturation(), flat, every=2) == (None, "")
    assert ending(Saturation(stall=0.003), flat, every=2) == (
        488,
        "the mean score has gained at most 0.3 % in 150 rounds",
    )
    assert ending(Saturation(), falling, every=2) == (
        488,
        "the mean score stays over 0.5 % worse than its best",
    )


def streamed(rule, scores, every):
    """Return the round and the cause of the end, by counting streaks."""
    means, decays, stalls = {}, 0, 0
    for count in range(1, len(scores) + 1):
        now, recent = every * count, scores[:count][-rule.window :]
        mean = means[now] = sum(recent) / len(recent)
        old = [value for then, value in means.items() if now - then >= rule.horizon]
        has_fallen = 1 - mean / max(means.values()) > rule.decay
        is_warm, before = now >= rule.warm_up, old[-1] if old else means[every]
        decays = decays + 1 if is_warm and has_fallen and mean <= before else 0
        stalls = stalls + 1 if is_warm and old and 1 - before / mean <= rule.stall else 0
        if max(decays, stalls) >= rule.patience:
            return now, "gained" if stalls >= rule.patience else "worse"
    return None, ""


def test_random_curves_end_as_a_count_of_streaks_says():
    rng, causes = Random(1), set()
    for _ in range(60):
        window, warm_up, patience, horizon = (rng.randint(1, most) for most in (5, 20, 5, 30))
        settings = {"window": window, "warm_up": warm_up, "patience": patience, "horizon": horizon}
        rule, every = Saturation(**settings, stall=rng.choice([0.001, 0.03])), rng.randint(1, 3)
        slope = rng.choice([-0.01, 0, 0.02, 0.05])
        scores = [0.6 + slope * n + rng.gauss(0, 0.03) for n in range(25)]
        (round, reason), (expected, cause) = (
            ending(rule, scores, every),
            streamed(rule, scores, every),
        )
        assert round == expected
        assert cause in reason
        causes.add(cause)
    assert causes == {"gained", "worse", ""}


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_of_fluxtune_ends_where_its_scores_saturate(tmp_path):
    rule = Saturation(window=3, warm_up=4, patience=3, horizon=2, stall=0.011)
    condition = flame.Condition(
        baseline="fluxtune",
        clients=6,
        buffer_size=2,
        concurrency=4,
        commit=[{"type": "cap", "max": 2}],
        eval={"rows": 64},
        stop={"rounds": 60, "rule": rule},
    )
    pair = flame.pair(condition, runs=tmp_path, wait=False, workers=1)
    assert pair.verdict == "EQUAL", pair.explain()
    expected, cause = streamed(rule, pair.real.curve()["score"].to_list(), every=1)
    assert (pair.real.verdict, pair.real.commits) == ("STOPPED_EARLY", expected)
    assert cause in pair.real.reason


def test_a_rule_that_can_never_act_is_refused():
    assert_refused(lambda: Saturation(decay=None), "never ends a run")
