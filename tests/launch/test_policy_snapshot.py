"""A trial and a real run get copies of a policy's attributes."""

import flame
from flame.launch.policy_guards import PolicySnapshot

UNSET = object()


class Remembering(flame.Policy):
    def model_post_init(self, context):
        self._order, self._seen = UNSET, []

    def choose(self, view, want, state):
        return sorted(view.free)[:want], state

    def scores(self, state): ...


def test_a_sentinel_stays_itself_and_a_list_is_copied():
    condition = flame.Condition(select=Remembering(), stop={"rounds": 1})
    with PolicySnapshot(condition).restored():
        assert condition.select._order is UNSET
        condition.select._seen.append(1)
    assert condition.select._seen == []
