"""Templates, label words and pairs of texts, against plain transformers."""

from functools import cache

import numpy as np
import peft
import polars as pl
import pytest
import torch
import transformers
from tokenizers import AddedToken, ByteLevelBPETokenizer, processors
from torch.nn.functional import cross_entropy

import flame
from flame.cli.screens.data_samples import show_inputs
from flame.data.corpora.storage import find, prepare, read_prepared
from flame.data.corpora.text_tables import from_files
from flame.errors import ConfigError
from flame.launch.results.export_command import export_model
from flame.policies.partition import Uniform
from flame.tasks.task import Setting
from flame.tasks.text.inputs import TextInputs
from flame.tasks.text.pretrained import locate

pytestmark = pytest.mark.text
ROWS = [
    ("a fine film.", "it is fine", "yes"),
    ("the plot is long and the film is dull", "it is short", "no"),
    ("a {label} in {b} and {", "it is {a}", "yes"),
    ("dull", "the film is fine and the plot is short", "no"),
]
TEST_ROWS = [("a <mask> film", "it is a film", "yes"), ("a plot", "it is long", "no")]
WORDS = {"yes": "great", "no": "bad"}
MIDDLE, LAST = "{a}? {label}, {b}", "{{Read}} {a}. So {b}? It was {label}."
MASKED = ("bert", "roberta", "distilbert", "albert", "modernbert", "electra")
SIZES = {"hidden_size": 16, "num_hidden_layers": 2, "num_attention_heads": 2}
SIZES |= {"intermediate_size": 16, "num_key_value_heads": 2, "initializer_range": 0.3}
SPECIAL = {"bos_token": "<s>", "pad_token": "<pad>", "eos_token": "</s>"}
SETTING = Setting(1, ("t0",), Uniform())
ONE_CLIENT = {"clients": 1, "buffer_size": 1, "concurrency": 1, "stop": {"rounds": 3}}


def make_tokenizer(kind):
    core = ByteLevelBPETokenizer()
    texts = [" ".join(row) for row in ROWS] + ["It was great bad.? So"]
    core.train_from_iterator(texts, 400, 1, False, list(SPECIAL.values()))
    if kind in MASKED:
        core.post_processor = processors.BertProcessing(("</s>", 2), ("<s>", 0))
    return transformers.PreTrainedTokenizerFast(
        tokenizer_object=core._tokenizer,
        unk_token="<pad>",  # as in GPT-2, whose padding mustn't count as unknown words
        mask_token=AddedToken("<mask>", lstrip=True),
        model_input_names=["input_ids", "attention_mask"] + ["token_type_ids"] * (kind == "bert"),
        **SPECIAL,
    )


@pytest.fixture(scope="module")
def language_model(tmp_path_factory):
    """Return the folder, the model and the tokenizer of a tiny random architecture."""

    @cache
    def make(kind):
        folder, tokenizer = tmp_path_factory.mktemp(kind), make_tokenizer(kind)
        ids = {"bos_token_id": 0, "pad_token_id": 1, "eos_token_id": 2}
        config = transformers.AutoConfig.for_model(kind, vocab_size=len(tokenizer), **SIZES, **ids)
        torch.manual_seed(0)
        head = "MaskedLM" if kind in MASKED else "CausalLM"
        model = getattr(transformers, f"AutoModelFor{head}").from_config(config).eval()
        if (bias := model.get_output_embeddings().bias) is not None:
            torch.nn.init.normal_(bias)
        model.save_pretrained(folder)
        tokenizer.save_pretrained(folder)
        return str(folder), model, tokenizer

    return make


@pytest.fixture
def task_of(language_model, tmp_path, monkeypatch):
    monkeypatch.setenv("FLAME_DATA", str(tmp_path))
    for name, rows in (("train", ROWS), ("test", TEST_ROWS)):
        pl.DataFrame(rows, ["a", "b", "y"], orient="row").write_csv(tmp_path / f"{name}.csv")
    prepare("pairs", source=lambda say: from_files(tmp_path, ["a", "b"], "y"))
    prepare("single", source=lambda say: from_files(tmp_path, "a", "y"))

    def make(kind="roberta", **changes):
        usual = {"data": "pairs", "model": language_model(kind)[0], "label_words": WORDS}
        return flame.Text(**usual | {"template": MIDDLE if kind in MASKED else LAST} | changes)

    return make


@pytest.fixture
def inputs_of(task_of, tmp_path):
    def make(template, tokens=64, data="pairs"):
        prepared = read_prepared(find(data, tmp_path))
        return TextInputs(prepared, locate(task_of().model), tokens, template)

    return make


def prompts(kind):
    if kind in MASKED:
        return [f"{a}? <mask>, {b}" for a, b, _ in ROWS]
    return [f"{{Read}} {a}. So {b}? It was" for a, b, _ in ROWS]


def word_logits(kind, model, tokenizer):
    words, rows = tokenizer.encode(" bad great", add_special_tokens=False), []
    for ids in map(tokenizer.encode, prompts(kind)):
        place = ids.index(tokenizer.mask_token_id) if kind in MASKED else -1
        rows.append(model(input_ids=torch.tensor([ids])).logits[0, place, words])
    return torch.stack(rows)


def outputs(task):
    batch = task.data.read(np.arange(len(ROWS)))
    return task.model.outputs(batch.x, batch.y)


def assert_close(ours, theirs):
    torch.testing.assert_close(ours, theirs, atol=1e-5, rtol=1e-5)


@pytest.mark.slow_except("gpt2-peft_lora-fixed", "distilbert-adapter-minimal")
@pytest.mark.parametrize(
    ("kind", "trainable", "padding"),
    [
        *((kind, "head", "fixed") for kind in (*MASKED, "gpt2", "llama", "opt")),
        *((kind, "peft_lora", "fixed") for kind in ("roberta", "distilbert", "gpt2", "cohere")),
        ("roberta", "head", "minimal"),
        ("roberta", {"type": "lora", "last_layers": 1}, "minimal"),
        ("roberta", {"type": "adapter", "last_layers": 1}, "fixed"),
        ("distilbert", "adapter", "minimal"),
        ("bert", "bitfit", "fixed"),
        ("llama", "all", "minimal"),
    ],
)
def test_untrained_logits_are_the_models_own(task_of, language_model, kind, trainable, padding):
    _, model, tokenizer = language_model(kind)
    task = task_of(kind, trainable=trainable, padding=padding).open(SETTING)
    expected = word_logits(kind, model, tokenizer)
    assert_close(outputs(task), expected)
    batch = tokenizer(prompts(kind), padding=True, return_tensors="pt")
    assert_close(task.module(task.facts.init)(batch.input_ids, batch.attention_mask), expected)


def test_the_layers_below_the_words_train_with_the_others(task_of):
    names = task_of(trainable={"type": "bitfit", "last_layers": 1}).open(SETTING).facts.layout.names
    assert [name for name in names if not name.startswith("encoder.")] == [
        *("transform.0.dense.bias", "transform.0.layer_norm.bias", "head.weight", "head.bias")
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "trainable"), [("roberta", "lora"), ("roberta", "peft_lora"), ("llama", "peft_lora")]
)
def test_three_commits_are_those_of_a_plain_loop(
    task_of, language_model, kind, trainable, tmp_path
):
    folder, untrained, tokenizer = language_model(kind)
    task = task_of(kind, trainable=trainable)
    settings = {"method": {"batch_size": 4}, "server_opt": {"lr": 0.01}, "seed": 1, **ONE_CLIENT}
    run = flame.run(flame.Condition(task=task, baseline="backprop", **settings), runs=tmp_path)

    model = type(untrained).from_pretrained(folder)
    model = peft.get_peft_model(model, peft.LoraConfig(r=8, lora_alpha=16)).eval()
    starts = (each for each in task.open(SETTING).model.module.parameters() if each.requires_grad)
    for weight in filter(lambda each: each.requires_grad, model.parameters()):
        weight.data.copy_(next(starts))
    if trainable == "lora":  # its head trains too, and isn't tied to the embeddings
        output = model.get_output_embeddings()
        output.weight = torch.nn.Parameter(output.weight.clone())
        output.bias.requires_grad_()
    optimizer = torch.optim.SGD(model.parameters(), 0.01)
    for _ in range(3):
        optimizer.zero_grad()
        cross_entropy(word_logits(kind, model, tokenizer), torch.tensor([1, 0, 1, 0])).backward()
        optimizer.step()

    batch = tokenizer(prompts(kind), padding=True, return_tensors="pt")
    ours = run.model()(batch.input_ids, batch.attention_mask)
    assert_close(ours, word_logits(kind, model, tokenizer))
    assert (ours - word_logits(kind, untrained, tokenizer)).abs().max() > 0.01
    if trainable == "peft_lora":
        export_model(run.path, tmp_path / "adapter")
        loader = peft.AutoPeftModel if kind in MASKED else peft.AutoPeftModelForCausalLM
        assert_close(
            ours, word_logits(kind, loader.from_pretrained(tmp_path / "adapter"), tokenizer)
        )


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["head", {"type": "lora", "last_layers": 1}, "peft_lora"])
@pytest.mark.warns("times on `raspberry_pi_5` are uncertain")
def test_prompts_are_priced_and_train_by_forward_mode(task_of, trainable, tmp_path):
    condition = flame.Condition(
        task=task_of(trainable=trainable, padding="minimal"),
        baseline="scalars",
        hardware=["raspberry_pi_5"],
        method={"batch_size": 4},
        **ONE_CLIENT,
    )
    assert flame.run(condition, runs=tmp_path).commits == 3
    assert flame.price(condition)["peak_bytes"][0] > 0


@pytest.mark.slow
def test_a_real_run_with_label_words_equals_its_simulation(task_of, tmp_path):
    task = task_of(trainable={"type": "lora", "last_layers": 1})
    condition = flame.Condition(
        task=task, baseline="scalars", method={"batch_size": 4}, **ONE_CLIENT
    )
    worlds = flame.World(kind="real", workers=1, wait=False), flame.World(pool=0)
    real, simulated = (flame.run(condition, world, runs=tmp_path) for world in worlds)
    assert real.commits == 3
    assert real.frame("agg_round")["model"].equals(simulated.frame("agg_round")["model"])
    assert real.curve()["time_s", "loss"].equals(simulated.curve()["time_s", "loss"])


@pytest.mark.slow
def test_each_template_has_its_own_cache(task_of):
    first, second = (outputs(task_of(template=each).open(SETTING)) for each in (MIDDLE, LAST))
    assert not torch.allclose(first, second)
    again = task_of(label_words={"yes": "bad", "no": "great"}).open(SETTING)
    assert_close(outputs(again), first.flip(1))
    assert again.counts()["prefix_misses"] == 0


@pytest.mark.slow_except("trainable2-minimal")
@pytest.mark.parametrize("padding", ["fixed", "minimal"])
@pytest.mark.parametrize("trainable", ["head", "all", {"type": "bitfit", "last_layers": 1}])
def test_without_a_template_two_columns_are_a_pair(task_of, language_model, trainable, padding):
    _, model, tokenizer = language_model("bert")
    plain = {"template": None, "label_words": None, "pooling": "first", "init": "normal"}
    task = task_of("bert", trainable=trainable, padding=padding, tokens=12, **plain).open(SETTING)
    first, second, _ = map(list, zip(*ROWS, strict=True))
    batch = tokenizer(
        first, second, padding=True, truncation=True, max_length=12, return_tensors="pt"
    )
    assert batch.token_type_ids.any()
    assert_close(outputs(task), task.model.module.head(model.bert(**batch).last_hidden_state[:, 0]))


def test_peft_gets_the_token_types_of_a_pair(task_of, language_model):
    task = task_of("bert", trainable="peft_lora", template=None, label_words=None).open(SETTING)
    given = {name: rows[0].tolist() for name, rows in task.data.read(np.arange(1)).x.items()}
    assert given == language_model("bert")[2](*ROWS[0][:2])


def test_the_longest_text_is_cut_and_never_the_template(inputs_of, language_model):
    tokenizer = language_model("roberta")[2]
    tokens = len(tokenizer.encode("the plot is long and?<mask>, it is short"))
    ids = inputs_of(MIDDLE, tokens).arrays[0]
    assert tokenizer.decode(ids[1]) == "<s>the plot is long and?<mask>, it is short</s>"
    assert tokenizer.decode(ids[3]) == "<s>dull?<mask>, the film is fine and the plot</s>"


@pytest.mark.parametrize("tokens", [8, 11, 14, 64])
def test_cut_texts_are_counted(inputs_of, language_model, tokens):
    encode, rows = language_model("roberta")[2].encode, ROWS + TEST_ROWS
    for inputs, whole in (
        (inputs_of(MIDDLE, tokens), [encode(f"{a}? <mask>, {b}") for a, b, _ in rows]),
        (inputs_of(None, tokens), [encode(a, b) for a, b, _ in rows]),
        (inputs_of(None, tokens, "single"), [encode(a) for a, _, _ in rows]),
    ):
        cut = sum(len(ids) > tokens for ids in whole)
        note = f"{cut} of 6 texts are cut to `task.tokens` ({tokens})"
        assert list(inputs.notes()) == ([note] if cut else [])


@pytest.mark.parametrize("template", [MIDDLE, None])
def test_counting_them_takes_no_second_pass(inputs_of, template, monkeypatch):
    assert len(inputs_of(template, 9).arrays[0]) == 6
    monkeypatch.setattr(TextInputs, "_tokenize", lambda _: pytest.fail("a second pass"))
    assert "texts are cut" in next(inputs_of(template, 9).notes())


def test_a_mask_token_in_a_text_is_not_the_label(inputs_of, language_model):
    ids, _, marks = (each[len(ROWS)] for each in inputs_of(MIDDLE).arrays)
    _, label = np.flatnonzero(ids == language_model("roberta")[2].mask_token_id)
    assert np.flatnonzero(marks).tolist() == [label]


def test_a_single_column_has_two_names(inputs_of):
    named, as_text = (inputs_of(each, data="single").arrays for each in ("So {a}", "So {text}"))
    assert np.array_equal(named, as_text)


def test_what_is_read_is_shown(task_of, capsys):
    show_inputs(task_of(template="{a} It was {label}."))
    shown = capsys.readouterr().err
    assert "<s>a {label} in {b} and { It was<mask>.</s>\n→ yes ⟦ great⟧" in shown
    assert "warning: `task.template` leaves out the column `b`" in shown


@pytest.mark.slow_except(
    "changes0-`dreadful` isn't one token",
    "changes5-no word for the class `no`",
    "changes7-need each other",
    "changes9-without its partner",
    "changes13-leaves no room",
    "changes14-remove `pooling`",
    "changes15-put `{label}` last",
)
@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"label_words": WORDS | {"no": "dreadful"}}, "`dreadful` isn't one token"),
        ({"label_words": WORDS | {"no": ""}}, "is empty"),
        ({"label_words": WORDS | {"no": "great"}}, "`no` and `yes` are the same token"),
        ({"label_words": WORDS | {"no": False}}, "in quotes"),
        ({"label_words": WORDS | {0: "dull"}}, "unknown class `0`"),
        ({"label_words": {"yes": "great"}}, "no word for the class `no`"),
        ({"label_words": None}, "need each other"),
        ({"template": "{a} {b}"}, "need each other"),
        ({"template": "{a} {label} {label}"}, "more than once"),
        ({"template": "{a} { {label}"}, "without its partner"),
        ({"template": "{a!r} {label}"}, "no plain name"),
        ({"template": "It was {label}"}, "names no column"),
        ({"template": "{text} {label}"}, "no such column\nhint: use `{a}`, `{b}`"),
        ({"tokens": 6}, "leaves no room"),
        ({"pooling": "first"}, "remove `pooling`"),
        ({"kind": "gpt2", "template": MIDDLE}, "put `{label}` last"),
        ({"kind": "cohere"}, "use `trainable: peft_lora`"),
        ({"model": "minilm"}, "has no head that predicts"),
        ({"model": "minilm", "trainable": "peft_lora"}, "lacks tensors of a `BertForMaskedLM`"),
    ],
)
def test_mistakes_are_explained(task_of, changes, message):
    with pytest.raises(ConfigError, match=message):
        task_of(**changes).open(SETTING)
