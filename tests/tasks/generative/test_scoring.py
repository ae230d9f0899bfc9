"""Scores of whole answers."""

import pytest
import torch

import flame
from flame.errors import ConfigError, TelemetryError
from flame.launch.results.exporting import export_curves
from flame.tasks.generative.scoring import AnswerTokens, doubts_on_references, score_written
from flame.telemetry.answer_scores import NAME, read_answer_scores
from flame.telemetry.rundir import RunDir
from tests.tasks.generative.conftest import ROWS

pytestmark = pytest.mark.text


def test_guessing_one_of_two_words_gets_half_of_the_answers():
    criterion, sums = AnswerTokens(axis=-1, dense=True), None
    logits = torch.eye(3)[torch.tensor([[1, 0, 2]])]
    for word in (0, 1):
        sums = criterion.add(sums, logits, torch.tensor([[-100, word, 2]]))
    assert criterion.metrics(sums) == {"accuracy": 0.75, "whole_answers": 0.5}


def test_scores_are_those_counted_by_hand():
    scores = score_written(["The Cat!", "red big", ""], ["cat", "big red box", "dog"])
    expected = {"exact_match": 1 / 3, "f1": (1 + 0.8) / 3, "rouge_l": (2 / 3 + 0.4) / 3}
    assert scores == pytest.approx(expected)


def test_references_that_no_answer_can_match_are_counted():
    long, foreign = doubts_on_references(["café", "да", "?"], [5, 4, 1], 4)
    assert long.startswith("1 of 3 reference answers are longer")
    assert foreign.startswith("1 of 3 reference answers are mostly of other letters")


@pytest.mark.slow
@pytest.mark.warns("test rows are also in the training rows")
@pytest.mark.parametrize("is_set", [True, False])
def test_written_answers_are_columns_of_the_table(condition, tmp_path, is_set):
    (test := tmp_path / "test.csv").write_text("q,a\n0,yes\n1?,yes sir\n1?,no\n4,Yes.\n")
    task = {"trainable": "all", "test_data": str(test), "score_answers": is_set}
    method = {"type": "local_sgd", "optimizer": "Adam", "lr": 0.03, "steps": 60}
    alone = {"trainers": 1, "goal": 1, "concurrency": 1, "stop": {"cycles": 1}}
    rows = [row | {"a": "yes"} for row in ROWS]
    run = flame.run(condition("gpt2", rows, task, method=method, **alone), runs=tmp_path / "runs")
    assert run.curve()["whole_answers"][-1] == 0.25
    if not is_set:
        with pytest.raises(ConfigError, match="score_answers"):
            flame.open_runs(run.path).table(metrics=["f1"])
        assert run.score_answers()["exact_match"] == 0.5
    list(export_curves([run.path], tmp_path / "curves"))
    for folder in ("runs", "curves"):
        header, row, *_ = str(flame.open_runs(tmp_path / folder).table()).splitlines()
        assert header.split()[-3:] == ["exact_match", "f1", "rouge_l"]
        assert [*map(float, row.split()[-3:])] == pytest.approx([1 / 2, 2 / 3, 2 / 3], abs=1e-3)

    file = run.path / NAME
    file.write_text(file.read_text().replace('"commits":1', '"commits":0'))
    assert read_answer_scores(RunDir(run.path)) == {}, "those of an earlier model don't count"
    file.write_text("{")
    with pytest.raises(TelemetryError, match="is damaged"):
        read_answer_scores(RunDir(run.path))
