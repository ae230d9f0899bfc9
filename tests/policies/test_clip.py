"""`clip` takes every built-in rule of its kind that isn't a clipping itself."""

import pytest

from bench.faults.swarm.drawing import classes_in
from flame.policies.aggregate import Aggregate, ClipEach, DpMean
from flame.policies.server_opt import Clip, ServerOpt


@pytest.mark.parametrize(
    ("choice", "clip", "clipping"),
    [(ServerOpt, Clip, {Clip}), (Aggregate, ClipEach, {ClipEach, DpMean})],
    ids=["server_opt", "aggregate"],
)
def test_clip_takes_each_plain_rule(choice, clip, clipping):
    inside = {*classes_in(clip.model_fields["before"].annotation)}
    assert {*classes_in(choice)} - inside == clipping, "add a new rule in the package's plain.py"
