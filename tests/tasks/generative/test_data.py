"""Which tokens a row becomes, which of them count, and who gets it."""

import json

import polars as pl
import pytest

from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.generative.conversations import Conversation
from flame.tasks.generative.tokenization import Causal, Seq2Seq
from tests.tasks.generative.chats import THINKS, decoded
from tests.tasks.generative.conftest import CHAT, ROWS, byte_tokenizer

pytestmark = pytest.mark.text
TALK = Conversation(
    [
        {"role": role, "content": content}
        for role, content in zip(["user", "assistant"] * 2, ["a", "{{ é }}", "a", "a"], strict=True)
    ]
)
FIRST = "<s>user:a</s>\n<s>assistant:"


@pytest.mark.parametrize(
    ("template", "around", "expected"),
    [
        (CHAT, "<s> $A", [(FIRST + "{{ é }}</s>\n" + FIRST + "a", "{{ é }}</s>a</s>")]),
        (None, None, [("a\n{{ é }}</s>a\na", "{{ é }}</s>a</s>")]),
        (None, "<s> $A </s>", [("<s>a\n{{ é }}</s>a\na", "{{ é }}</s>a</s>")]),
        (
            THINKS,
            None,
            [
                (FIRST + "~{{ é }}", "~{{ é }}</s>"),
                (FIRST + "{{ é }}</s>\n" + FIRST + "~a", "~a</s>"),
            ],
        ),
    ],
)
def test_only_answers_and_their_ends_count(template, around, expected):
    tokenizer = byte_tokenizer(template, around)
    assert decoded(tokenizer, Causal(tokenizer, 99, True).encode(TALK).samples) == expected


def test_a_template_gets_the_same_date_every_day():
    tokenizer = byte_tokenizer("{{ strftime_now('%F') }}" + CHAT)
    assert tokenizer.decode(Causal(tokenizer, 99, True).prompt(TALK)[0]) == "2025-01-01" + FIRST


def test_each_token_of_a_long_text_is_predicted_once():
    tokenizer = byte_tokenizer(CHAT, "<s> $A")
    samples = Causal(tokenizer, 3, True).encode("abcdef").samples
    assert decoded(tokenizer, samples) == [("<s>ab", "abc"), ("cde", "def"), ("f", "</s>")]


def test_an_encoder_reads_the_earlier_turns():
    tokenizer = byte_tokenizer(None, "$A </s>")
    assert decoded(tokenizer, Seq2Seq(tokenizer, 99).encode(TALK).samples) == [
        ("a</s>", "{{ é }}</s>"),
        ("a\n{{ é }}\na</s>", "a</s>"),
    ]


@pytest.mark.slow
def test_every_form_of_the_same_rows_gives_the_same_data(condition, tmp_path, monkeypatch):
    def digest(rows=ROWS, **task):
        return open_learner(condition(rows=rows, task=task)).facts.data

    def talks(role, content, user, assistant):
        return [[{role: user, content: r["q"]}, {role: assistant, content: r["a"]}] for r in ROWS]

    expected, chats = digest(), talks("role", "content", "user", "assistant")
    for form in (chats, map(json.dumps, chats), talks("from", "value", "human", "gpt")):
        assert digest([{"m": each} for each in form], messages="m") == expected
    for form in ("csv", "parquet"):
        getattr(pl.DataFrame(ROWS), f"write_{form}")(file := tmp_path / f"rows.{form}")
        assert digest(data=str(file)) == expected
    assert digest([row | {"input": ""} for row in ROWS], prompt=["q", "input"]) == expected
    assert expected not in (digest(system="Be brief."), digest(chat_template=False))
    rows = pytest.importorskip("datasets").Dataset.from_list(ROWS)
    hub = {("owner/rows", "small"): {"train": rows, "validation": rows}}
    monkeypatch.setattr("datasets.load_dataset", lambda *name: hub[name])
    assert digest(data="owner/rows:small", test_data=None) == expected


def test_clients_by_a_column_and_a_tenth_for_the_test(condition):
    rows = [row | {"a": row["who"]} for row in [ROWS[0] | {"q": ""}, *ROWS[1:]]]
    by_owner = {"partition": {"type": "column", "by": "who"}, "clients": 3}
    task = open_learner(condition(rows=rows, task={"test_data": None}, **by_owner)).task
    texts = decoded(task.tuned.tokenizer, task.data.all)
    owned = [{texts[row][1] for row in task.rows(client)} for client in task.facts.samples]
    assert owned == [{"a</s>"}, {"b</s>"}, {"c</s>"}]
    assert (sum(task.facts.samples.values()), task.test_size, len({*texts})) == (17, 2, 19)


@pytest.mark.slow
def test_categories_are_skewed_as_labels_are(condition):
    one_each = {"type": "labels", "per_client": 1}
    task = open_learner(condition(task={"category": "a"}, partition=one_each)).task
    assert sorted([*{*task.rows(client) % 2}] for client in task.facts.samples) == [[0], [1]]


@pytest.mark.slow
def test_rows_that_are_cut_or_left_out_are_reported(condition):
    odd = [{"q": "x", "a": None}, {"q": "x" * 50, "a": "y"}, {"q": "x", "a": "y" * 50}]
    task = open_learner(condition(rows=[*odd, *ROWS], task={"tokens": 40})).task
    assert sum(task.facts.samples.values()) == 21
    for line, why in enumerate(["is empty", "prompt alone", "are cut"], 1):
        said = str(task.warnings()[line - 1])
        assert all(each in said for each in ("1 of 23", why, f"line {line} "))


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"task": {"answer": "b"}}, "has no column `b`"),
        ({"task": {"data": "missing.csv"}}, "No such file"),
        ({"task": {"tokens": 4}}, "hint: raise `task.tokens`"),
        ({"task": {"text": "q"}}, "needs the columns"),
        ({"task": {"trainable": "bitfit"}}, "`peft_lora` or `all`"),
        ({"task": {"trainable": {"target_modules": ["q_proj", "vproj"]}}}, "no module `vproj`"),
        ({"task": {"trainable": {"target_modules": "query"}}}, "some of down_proj"),
        ({"rows": [{"q": {"x": 1}, "a": "y"}]}, "line 1 .* isn't text"),
        ({"rows": [{"m": "hello"}], "task": {"messages": "m"}}, "isn't a list of messages"),
        ({"rows": [{"m": [{"role": "x", "content": ""}]}], "task": {"messages": "m"}}, "role `x`"),
        ({"kind": "t5", "rows": [{"t": "x"}], "task": {"text": "t"}}, "encoder-decoder"),
        ({"kind": "gpt2", "rows": [{"t": "x" * 99}] * 2, "task": {"text": "t"}}, "96 positions"),
        ({"kind": "roberta"}, "sees the tokens that it should predict"),
        ({"partition": {"type": "dirichlet", "alpha": 1}}, "`task.category`"),
        ({"partition": {"type": "column", "by": "who"}, "clients": 4}, "3 different values"),
    ],
)
def test_mistakes_are_refused_with_their_cause(condition, changes, message):
    with pytest.raises((ConfigError, ValueError), match=message):
        open_learner(condition(**changes))
