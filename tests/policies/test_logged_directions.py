"""A plug-in's `lower_is_better` gives the direction of logged columns, and of nothing else."""

import numpy as np
import pytest

import flame
from flame.errors import ConfigError
from flame.policies.aggregate import AggregateRule, ClipEach
from flame.policies.server_log import logged_directions


class Scaled(AggregateRule):
    factor: float = 1.0
    lower_is_better = {"server_size": True, "score": True, "server_score": True}

    def combine(self, view):
        step = self.factor * np.average(view.vectors, axis=0, weights=view.rates)
        flame.log(size=np.linalg.norm(step))
        return step


class WithSetting(flame.Policy):
    lower_is_better: dict | bool | str = True


class WithOtherDefault(WithSetting):
    lower_is_better = {"server_gap": False}


def test_only_a_mapping_counts_and_only_for_logged_columns():
    assert logged_directions([Scaled()]) == {"server_size": True}
    assert logged_directions([WithSetting(), WithSetting(lower_is_better="server_gap")]) == {}
    assert logged_directions([WithOtherDefault()]) == {"server_gap": False}


def test_it_is_a_setting_only_with_an_annotation():
    assert "lower_is_better" not in Scaled().model_dump()
    assert WithOtherDefault(lower_is_better=False).model_dump()["lower_is_better"] is False
    with pytest.raises(ConfigError, match=r"has no annotation(.|\n)*write a dict"):

        class WithBareFlag(flame.Policy):
            lower_is_better = True


@pytest.mark.slow
def test_the_smaller_logged_value_and_the_higher_accuracy_are_bold(tmp_path):
    rules = (ClipEach(norm=9, before=Scaled(factor=factor)) for factor in (0.001, 1))
    arms = [{"baseline": "fedavg", "aggregate": rule} for rule in rules]
    shared = {"task": "toy", "clients": 4, "stop": {"rounds": 3}, "method": {"lr": 0.3}}
    results = flame.experiment(arms, seeds=[1], runs=tmp_path, **shared)
    for metric, bold in (("server_size", [True, False]), ("score", [False, True])):
        rows = results.table(metrics=[metric], bold=True).markdown().splitlines()[2:4]
        assert ["**" in row for row in rows] == bold
