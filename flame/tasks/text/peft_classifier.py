"""The text task with `trainable: peft_lora`: the sequence classifier of transformers."""

import numpy as np
import torch
from numpy.typing import NDArray

from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import Classes
from flame.tasks.pytorch.task import SPAN
from flame.tasks.task import PLAIN, Rows, Setting
from flame.tasks.text.classifier import EVAL_BATCH, Texts, sorted_by_length, token_ids
from flame.tasks.text.data import load
from flame.tasks.text.data.partitions import Dataset
from flame.tasks.text.packed import longest
from flame.tasks.text.pretrained import locate
from flame.tasks.text.trainable import PeftLora
from flame.tasks.text.tuned import Tuned, TunedTask


class TokenIds(Texts):
    """Texts as ids and attention masks (n, tokens). A batch is as wide as its longest row."""

    def __init__(self, data: Dataset, ids: NDArray[np.int32], mask: NDArray[np.int32]) -> None:
        super().__init__(data)
        self._ids, self._mask = ids, mask

    def read(self, rows: Rows) -> Samples:
        rows = np.asarray(rows, np.int64) % SPAN
        width = longest(self._mask[rows])
        ids, mask = (torch.tensor(each[rows, :width]).long() for each in (self._ids, self._mask))
        x = {"input_ids": ids, "attention_mask": mask}
        return Samples(x, torch.tensor(self._labels[rows]), len(rows))


def open_classifier(
    data: str, model: str, lora: PeftLora, tokens: int, setting: Setting
) -> TunedTask:
    """Raises ConfigError for missing data or model."""
    texts, pretrained = load(data, setting), locate(model)
    ids, mask = token_ids(texts, pretrained, tokens)
    if setting.kernels != PLAIN:  # the order changes the last digits, as the kernels do
        texts = sorted_by_length(texts, mask)
    tokenizer = pretrained.tokenizer()
    options = {"id2label": dict(enumerate(map(str, texts.columns.vocab)))}
    if pretrained.config.get("pad_token_id") != tokenizer.pad_token_id:
        options["pad_token_id"] = tokenizer.pad_token_id  # a decoder finds the last token by it
    tuned = Tuned(pretrained, tokenizer, "SequenceClassification", lora, setting, **options)
    tuned.module.config.use_cache = False  # it is for generating text
    tuned.check_fits(int(ids.max()), longest(mask))
    eval_batch = setting.eval_batch or EVAL_BATCH
    task = TunedTask(tuned, TokenIds(texts, ids, mask), eval_batch, criterion=Classes())
    task.try_on(mask.sum(1).argmax(keepdims=True))
    return task
