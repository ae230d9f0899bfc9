"""Tiny random language models whose tokens are bytes, and a table for them."""

import json
from functools import cache

import pytest
import torch
import transformers
from tokenizers import Tokenizer, decoders, models, pre_tokenizers, processors

from flame.config import Condition

CHAT = (
    "{% for m in messages %}<s>{{ m.role }}:{{ m.content }}</s>{{ '\\n' }}{% endfor %}"
    "{% if add_generation_prompt %}<s>assistant:{% endif %}"
)
SMALL = {"hidden_size": 16, "num_hidden_layers": 2, "num_attention_heads": 2}
WIDE = SMALL | {"intermediate_size": 16, "num_key_value_heads": 2}
SIZES = {
    "gpt2": SMALL | {"n_positions": 96},
    "t5": {"d_model": 16, "d_kv": 8, "d_ff": 16, "num_layers": 1, "num_heads": 2}
    | {"decoder_start_token_id": 0},
    "llama": WIDE | {"tie_word_embeddings": True, "initializer_range": 0.2},
}
ROWS = [
    {"q": f"{n}{'?' * (n % 4)}", "a": "yes" if n % 2 else "no way", "who": "abc"[n % 3]}
    for n in range(20)
]


def byte_tokenizer(template=None, around=None):
    words = ["<pad>", "<s>", "</s>", *sorted(pre_tokenizers.ByteLevel.alphabet())]
    inner = Tokenizer(models.BPE({each: n for n, each in enumerate(words)}, []))
    inner.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False)
    inner.decoder = decoders.ByteLevel()
    if around:
        special = [("<s>", 1), ("</s>", 2)]
        inner.post_processor = processors.TemplateProcessing(around, special_tokens=special)
    return transformers.PreTrainedTokenizerFast(
        tokenizer_object=inner, bos_token="<s>", eos_token="</s>", chat_template=template
    )


@pytest.fixture(scope="session")
def writer(tmp_path_factory):
    """Return the folder of a model of some architecture. Only the Llama has a chat template."""

    @cache
    def make(kind):
        torch.manual_seed(1)
        ids = {"vocab_size": 259, "pad_token_id": 0, "bos_token_id": 1, "eos_token_id": 2}
        config = transformers.AutoConfig.for_model(kind, **ids, **SIZES.get(kind, WIDE))
        head = "Seq2SeqLM" if config.is_encoder_decoder else "CausalLM"
        path = tmp_path_factory.mktemp(kind)
        getattr(transformers, f"AutoModelFor{head}").from_config(config).save_pretrained(path)
        around = "$A </s>" if config.is_encoder_decoder else None
        byte_tokenizer(CHAT if kind == "llama" else None, around).save_pretrained(path)
        return str(path)

    return make


@pytest.fixture
def condition(writer, tmp_path):
    """Return a condition that trains and tests on `rows`. Keywords replace its fields."""

    def make(kind="llama", rows=ROWS, task=None, **changes):
        file = tmp_path / "rows.jsonl"
        file.write_text("\n".join(map(json.dumps, rows)))
        plain = {"type": "generative", "model": writer(kind), "data": str(file)}
        plain |= {
            "test_data": str(file),
            **({"prompt": "q", "answer": "a"} if "q" in rows[0] else {}),
        }
        method = {"type": "local_sgd", "optimizer": "AdamW", "lr": 0.02, "batch_size": 5}
        fields = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"cycles": 2}}
        return Condition(**fields | {"task": plain | (task or {}), "method": method} | changes)

    return make
