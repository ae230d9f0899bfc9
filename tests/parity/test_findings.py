"""What a report finds out about the first values that differ."""

import sys
from dataclasses import replace

import pytest

import flame
from flame.core.computations import Evaluate, Work
from flame.roles.timing.job_times import OwnLinks
from flame.runtime.compute.learner import Learner
from flame.telemetry.record_diff import Mismatch
from parity.explainer.difference_search import explain
from parity.explainer.difference_text import (
    both_in_words,
    last_digits,
    name_digests,
    why_results_differ,
)
from tests.determinism.digests import writing_every_step
from tests.parity.made_up import SHAPE, sides

pytestmark = pytest.mark.usefixtures("real_replay")

METHOD = {"type": "local_sgd", "steps": 1, "lr_schedule": {"type": "cosine", "rounds": 6}}
CONDITION = SHAPE | {"method": METHOD, "network": {"down_mbit": 0.2, "up_mbit": 0.02}}
RESPOND = Learner.respond


@pytest.fixture(scope="module")
def clean(tmp_path_factory):
    return flame.run(flame.Condition(**CONDITION), runs=tmp_path_factory.mktemp("clean")).path


@pytest.fixture
def run_with(tmp_path, monkeypatch):
    def run(target, name, value):
        with monkeypatch.context() as patch, writing_every_step():
            patch.setattr(target, name, value)
            return flame.run(flame.Condition(**CONDITION), runs=tmp_path).path

    return run


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Work, Evaluate])
def test_other_results_of_one_request_point_at_a_replay(kind, clean, run_with):
    def respond(learner, request):
        result = RESPOND(learner, request)
        return replace(result, loss=result.loss + 1) if isinstance(request, kind) else result

    [said] = explain(sides(run_with(Learner, "respond", respond), clean)).first.findings
    assert "but got other results. `flame replay" in said


def test_different_requests_are_named_and_not_computed(clean, run_with, monkeypatch):
    faulty = run_with(flame.LocalSgd, "seed", lambda method, key: 7)
    monkeypatch.delattr(Learner, "respond")
    pair = sides(faulty, clean)
    job = pair.real.frame("trainer_round").row(0, named=True) | {"kind": "trainer_round"}
    assert "`request.seed` is 7 in one" in why_results_differ(pair, ("one", "two"), job)


@pytest.mark.slow
def test_neither_of_two_conditions_is_blamed(clean, tmp_path):
    other = flame.Condition(**CONDITION | {"method": METHOD | {"lr": 0.123}})
    first = explain(sides(flame.run(other, runs=tmp_path).path, clean)).first
    assert (first.source, first.findings) == ("computation", ())


def test_code_that_only_the_run_has_is_not_executed(tmp_path, monkeypatch):
    module, mark = tmp_path / "marking_method.py", tmp_path / "imported"
    module.write_text(
        f"import flame\nopen({str(mark)!r}, 'w').close()\nclass Mine(flame.LocalSgd):\n    pass\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    run = flame.run(flame.Condition(**SHAPE | {"method": "marking_method:Mine"})).path
    sys.modules.pop("marking_method", None)
    module.unlink()
    mark.unlink()
    said = why_results_differ(sides(run, run), ("a", "b"), {"kind": "agg_eval", "version": 1})
    assert "can't be compared: this run's code has been edited" in said
    assert not mark.exists()


def test_the_part_of_a_duration_is_named_before_the_whole(clean, run_with):
    duration = OwnLinks.duration
    faulty = run_with(OwnLinks, "duration", lambda own, way, *rest: duration(own, "down", *rest))
    assert explain(sides(faulty, clean)).first.quantity == "dispatch.up_ns"


def test_a_digest_is_named_as_a_model_or_shortened(clean):
    pair = sides(clean, clean)
    first, third = pair.real.frame("run_meta")["init"][0], pair.real.rounds["model"][2]
    named = both_in_words(pair, Mismatch(("theta",), first, third))
    assert named == ("the model of version 0", "the model of version 3")
    text = name_digests(pair, f'"{third}", "{"ab" * 16}", "cap"')
    assert text == 'the model of version 3, digest abababab, "cap"'


@pytest.mark.parametrize(
    ("one", "two", "is_close"),
    [
        (0.1 + 0.2, 0.3, True),
        (1.0, 1 + 2**-23, True),
        (1.0, 1.0001, False),
        (10**9, 10**9 + 1, False),
    ],
)
def test_only_last_digits_point_at_rounding(one, two, is_close):
    assert ("order of a sum" in (last_digits(Mismatch(("x",), one, two)) or "")) == is_close
