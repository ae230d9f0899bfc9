"""Scores of whole answers."""

import pytest
import torch

import flame
from flame.errors import ConfigError, TelemetryError
from flame.launch.results.export_command import export_curves
from flame.runtime.compute.learner_setup import open_learner
from flame.store.files.final_scores import ANSWERS_FILE, read_answer_scores
from flame.store.rundir import RunDir
from flame.tasks.generative.answer_scores import AnswerTokens, doubts_on_references, score_written
from tests.tasks.generative.conftest import ROWS

pytestmark = pytest.mark.text


def test_guessing_one_of_two_words_gets_half_of_the_answers():
    criterion, sums = AnswerTokens(axis=-1, dense=True), None
    logits = torch.eye(3)[torch.tensor([[1, 0, 2]])]
    for word in (0, 1):
        sums = criterion.add(sums, logits, torch.tensor([[-100, word, 2]]))
    assert criterion.metrics(sums) == {"accuracy": 0.75, "whole_answers": 0.5}


def test_scores_are_those_counted_by_hand():
    scores = score_written(["The Cat!", "red big", ""], [["cat"], ["big red box"], ["dog"]])
    expected = {"exact_match": 1 / 3, "f1": (1 + 0.8) / 3, "rouge_l": (2 / 3 + 0.4) / 3}
    assert scores == pytest.approx(expected | {"strict_match": 0})


def test_references_that_no_answer_can_match_are_counted():
    long, signs = doubts_on_references([["café"], ["да"], ["?"]], [5, 4, 1], 4)
    assert long.startswith("1 of 3 test rows have answers that are longer")
    assert signs.startswith("1 of 3 test rows have answers that depend on signs")


def test_only_the_strict_match_tells_signs_apart():
    references = [["-5"], ["1.5"], ["3/4"], ["C++"], ["A"]]
    scores = score_written(["5", "15", "34", "C#", "the"], references)
    assert (scores["exact_match"], scores["strict_match"]) == (1, 0)
    harmless = [["The U.S."], ["1,000 men"], ["COVID-19"], ["A cat, a dog!"]]
    [doubt] = doubts_on_references(references + harmless, [], 1)
    assert doubt.startswith("5 of 9")


@pytest.mark.parametrize(
    ("written", "reference"),
    [
        ("今天下", "今天下雨。"),
        ("ありが", "ありがと"),
        ("ฝนต", "ฝนตก"),
        ("Я иду в", "я иду в дом"),
        ("मैं घर जाता", "मैं घर जाता हूँ।"),
    ],
)
def test_three_of_four_words_score_the_same_in_any_script(written, reference):
    scores = score_written([written], [["no", reference]])
    assert (scores["f1"], scores["rouge_l"]) == pytest.approx((6 / 7, 6 / 7))


@pytest.mark.slow_except("a-cell2")
@pytest.mark.parametrize(
    ("name", "cell"),
    [
        ("a", ["yes", "sure"]),
        ("a", {"text": ["yes", "sure", "yes"], "answer_start": [0, 4, 0]}),
        ("a", [{"text": "yes"}, {"text": "sure"}]),
        ("a.output", {"output": ["yes", "sure"]}),
    ],
)
def test_the_first_answer_is_learned_and_the_best_counts(condition, monkeypatch, name, cell):
    rows = [row | {"a": cell} for row in ROWS]
    task = open_learner(condition("gpt2", rows, {"answer": name})).task
    assert (
        task.contents()
        == open_learner(condition("gpt2", [row | {"a": "yes"} for row in ROWS])).task.contents()
    )
    monkeypatch.setattr(task, "_generate", lambda ids: "sure")
    assert {*task.score_answers(task.facts.init, pytest.fail).values()} == {1}


@pytest.mark.parametrize("kind", ["gpt2", "t5"])
def test_the_checkpoints_settings_change_no_answer(condition, kind):
    task = open_learner(condition(kind, task={"new_tokens": 6})).task
    greedy, shipped = task.answers(2, model=task.facts.init), task.tuned.module.generation_config
    shipped.no_repeat_ngram_size, shipped.forced_eos_token_id = 1, 70
    assert task.answers(2, model=task.facts.init) == greedy
    assert task.tuned.module.generation_config is shipped


@pytest.mark.slow
@pytest.mark.warns("repeat a prompt with another answer")
@pytest.mark.parametrize("is_set", [True, False])
def test_written_answers_are_columns_of_the_table(condition, tmp_path, is_set):
    (test := tmp_path / "test.csv").write_text("q,a\n0?,yes\n1?,yes sir\n1?,no\n4,Yes.\n")
    task = {"trainable": "all", "test_data": str(test), "score_answers": is_set}
    method = {"type": "local_sgd", "optimizer": "Adam", "lr": 0.03, "steps": 60}
    alone = {"clients": 1, "buffer_size": 1, "concurrency": 1, "stop": {"cycles": 1}}
    rows = [row | {"a": "yes"} for row in ROWS]
    run = flame.run(condition("gpt2", rows, task, method=method, **alone), runs=tmp_path / "runs")
    assert run.curve()["whole_answers"][-1] == 0.25
    if not is_set:
        with pytest.raises(ConfigError, match="score_answers"):
            flame.open_runs(run.path).table(metrics=["f1"])
        assert run.score_answers()["exact_match"] == 0.5
    list(export_curves([run.path], tmp_path / "curves"))
    for folder in ("runs", "curves"):
        header, row, *notes = str(flame.open_runs(tmp_path / folder).table()).splitlines()
        assert " ".join(notes).count("repeat a prompt") == 1
        assert header.split()[-4:] == ["exact_match", "strict_match", "f1", "rouge_l"]
        assert [*map(float, row.split()[-4:])] == pytest.approx(
            [1 / 2, 1 / 4, 2 / 3, 2 / 3], abs=1e-3
        )

    file = run.path / ANSWERS_FILE
    file.write_text(file.read_text().replace('"commits":1', '"commits":0'))
    assert read_answer_scores(RunDir(run.path)).scores == {}, "an earlier model's don't count"
    file.write_text("{")
    with pytest.raises(TelemetryError, match="is damaged"):
        read_answer_scores(RunDir(run.path))
