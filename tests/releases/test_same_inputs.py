"""A run of release 0.4 counts as one on today's data, or `resume=True` would begin it anew."""

from dataclasses import replace

from flame.launch.preflight.preparation import origin_here
from flame.runtime.compute.learner_setup import open_learner
from flame.store.identity import compare
from tests.tasks.measured import Points, Validated, condition


def origin(of):
    return origin_here(open_learner(of))


def test_a_validation_set_that_it_did_not_read_is_no_other_data():
    plain = origin(condition(Points()))
    released = replace(plain, contents=plain.contents.partition("-")[0])
    assert not compare(released, origin(condition(Validated()))).inputs
