"""Among many clients a trace is made only when it is needed, and nothing else changes."""

from hashlib import blake2b
from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import flame
from flame.core.time import seconds
from flame.fleet import availability
from flame.fleet.availability import HORIZON, first_states, unfolding_traces
from flame.fleet.phone_trace_generator import phone
from flame.roles.candidates.known_availability import KnownAvailability
from flame.tensors.client_draws import MANY

GENERATED = ["syn_10", "syn_50", "phone_2st", "phone_3st_50", "phone_3st_75"]
AVAILABILITIES = st.fixed_dictionaries(
    {
        "trace": st.sampled_from(GENERATED),
        "eval_only": st.sampled_from(["offline", "online"]),
        "time_scale": st.sampled_from([0.37, 1.0, 300.0, 1e5]),
    }
)


def condition_with(clients, **settings):
    return flame.Condition(task="surrogate", clients=clients, **{"stop": {"rounds": 1}} | settings)


@settings(max_examples=20)
@given(AVAILABILITIES, st.integers(10, 120), st.sampled_from([0, 7]))
def test_a_belief_is_the_same_with_and_without_them(given, clients, notice_s):
    condition = condition_with(clients, availability=given)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(availability, "MANY", 0)
        first = first_states(condition)
    assert first is not None

    def believed(first):
        belief = KnownAvailability(
            "notified", unfolding_traces(condition), seconds(notice_s), first
        )
        seen = [belief.begin(condition.nodes, later=[condition.nodes[3]])]
        for time_s in (0, 1, 30, 599, 600, 601, 4000):
            stamp = seconds(notice_s + time_s / given["time_scale"])
            seen += [belief.changing(stamp), belief.advance(stamp)]
        return seen

    assert believed(first) == believed(None)


@pytest.mark.slow
@pytest.mark.parametrize("trace", GENERATED)
def test_they_are_those_of_the_traces_among_many_clients(trace):
    condition = condition_with(MANY, availability={"trace": trace, "eval_only": "online"})
    made = unfolding_traces(condition)
    for node, is_available, steady_ns in zip(
        condition.nodes, *first_states(condition), strict=True
    ):
        assert made[node].available(0) == is_available
        assert 0 < steady_ns <= (made[node].next_change(0) or inf)


def test_phones_are_those_of_release_0_11():
    events = [[*phone(f"t{n}", kind, HORIZON)] for n in range(20) for kind in GENERATED[2:]]
    assert blake2b(repr(events).encode(), digest_size=8).hexdigest() == "5cf7948a1cb5e916"


@pytest.mark.slow
def test_a_short_run_makes_few_traces(monkeypatch, tmp_path):
    made = []
    monkeypatch.setattr(availability, "phone", lambda *of: made.append(of) or phone(*of))
    fleet = {"availability": {"trace": "phone_2st"}, "awareness": "oracular"}
    condition = condition_with(MANY, baseline="fedavg", **fleet)
    assert flame.run(condition, runs=tmp_path).verdict == "COMPLETED"
    assert 10 <= len(made) < MANY / 10
