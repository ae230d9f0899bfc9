"""What a report finds out about the first values that differ."""

import sys
from dataclasses import replace
from itertools import count

import pytest

import flame
from flame.core.compute import Evaluate, Work
from flame.roles.timing.links import OwnLinks
from flame.runtime.compute.learner import Learner
from flame.telemetry.mismatch import Mismatch
from parity.explainer.computations import why_results_differ
from parity.explainer.explain import explain
from parity.explainer.values import both_in_words, last_digits, name_digests
from tests.determinism.digests import writing_every_step
from tests.parity.made_up import SHAPE, sides

pytestmark = pytest.mark.usefixtures("real_replay")

METHOD = {"type": "local_sgd", "steps": 1, "lr_schedule": {"type": "cosine", "rounds": 6}}
CONDITION = SHAPE | {"method": METHOD, "wan": {"down_mbit": 0.2, "up_mbit": 0.02}}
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


def changing(kind, change):
    def respond(learner, request):
        is_changed = isinstance(request, kind)
        return RESPOND(learner, replace(request, **change(learner)) if is_changed else request)

    return respond


@pytest.mark.parametrize(
    ("kind", "change", "found"),
    [
        (Work, lambda _: {"node": "t4"}, "with the samples and device of t4."),
        (Work, lambda _: {"version": 0}, "with the `method.lr` of version 0."),
        (Work, lambda own: {"given": own.facts.init}, "an earlier model, that of version 0."),
        (Evaluate, lambda own: {"weights": own.facts.init}, "an earlier model, that of version 0."),
    ],
)
def test_the_input_that_a_run_really_used_is_found(kind, change, found, clean, run_with):
    faulty = run_with(Learner, "respond", changing(kind, change))
    said = explain(sides(faulty, clean)).first.findings[-1]
    assert "it gives second's result. It gives first's, bit for bit" in said
    assert said.endswith(found)


def test_a_result_that_no_input_explains_is_not_guessed_at(clean, run_with, monkeypatch):
    def adding(amounts):
        def respond(learner, request):
            result = RESPOND(learner, request)
            is_changed = isinstance(request, Evaluate)
            return replace(result, loss=result.loss + next(amounts)) if is_changed else result

        return respond

    pair = sides(clean, run_with(Learner, "respond", adding(count(1))))
    [said] = explain(pair).first.findings
    assert "gives first's result, so look at how second computes. None of 6 trials" in said
    for amounts, outcome in ((count(5), "isn't repeatable"), (count(5, 0), "of neither run")):
        monkeypatch.setattr(Learner, "respond", adding(amounts))
        assert outcome in explain(pair).first.findings[0]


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
    assert "can't be compared: your project doesn't have the code" in said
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
