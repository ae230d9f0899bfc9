"""A run that began with the costs of release 0.7 goes on with them, and says so."""

from dataclasses import replace

import pytest

import flame
from flame.counting.own_loops import OwnLoops
from flame.launch.resumption.continuation import extend
from flame.launch.ui import Ui
from flame.runtime.compute.learner import Learner
from flame.runtime.replay import replay
from tests.counting.loops import Written
from tests.counting.small import GRADIENT, condition, device_file


class Noting(Ui):
    said = ""

    def noted(self, text):
        self.said += text


@pytest.mark.slow
@pytest.mark.warns("upper bounds")
def test_a_longer_run_keeps_the_old_rules_and_names_the_corrections(tmp_path, monkeypatch):
    use_work, count = Learner.use_work, OwnLoops.count

    def use_old_rules(learner, *arguments, **named):
        use_work(learner, *arguments, **named)
        learner.facts = replace(learner.facts, corrected_costs=False)

    boards = [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.01)]
    method = Written(batch_size=5, steps=4, epochs=None)
    short, long = (
        condition(method, hardware=boards, loop="async", goal=2, stop={"rounds": rounds})
        for rounds in (2, 4)
    )
    with monkeypatch.context() as patch:
        patch.setattr(Learner, "use_work", use_old_rules)
        patch.setattr(OwnLoops, "count", lambda *given: replace(count(*given), by_passes=False))
        patch.setattr("flame.counting.audit.Auditor.follow", lambda *job: None)
        old = flame.run(short, runs=tmp_path)
        patch.setattr(Learner, "use_work", use_work)
        longer = extend(old.path, long, flame.World(), ui := Noting())
    assert "corrected the energy of jobs under way and the times" in ui.said
    two_jobs = 2 * 5 * 20 * GRADIENT / 1e6
    assert longer.frame("agg_round")["joules"].to_list() == pytest.approx([two_jobs] * 4)
    by_losses = {"passes": 2, "trained": 10, "drawn": 20, "looked": None}
    assert longer.frame("trainer_round")["effort"].to_list() == [by_losses] * 8
    assert not any(node.difference or node.skipped for node in replay(longer.path))
