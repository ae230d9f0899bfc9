"""Texts that come as token ids (`flame data prepare --shards`).

Such a sample is stored as the text `[ids <model> pad=<id>] 101 2054 102`, with the start of the
model's digest. It can be used with that model only.
"""

import re
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from flame.errors import ConfigError
from flame.migrations.first_release import first_digest

MARK = re.compile(r"\[ids (\w{16}) pad=(\d{1,9})\] (?=\d{1,9}( \d{1,9})*$)")


def stored_ids(texts: list[str], tokens: int, model: Path, digest: str) -> NDArray[np.int32] | None:
    """Return ids and mask (2, n, tokens) of samples that are token ids; None for other texts.

    Raises ConfigError if they are of another model, or longer than `tokens`.
    """
    marks = [mark for mark in map(MARK.match, texts) if mark]
    if not marks or len(marks) < len(texts):
        return None
    models = {mark[1] for mark in marks}
    if models != {digest[:16]} and models != {first_digest(model)[:16]}:
        raise ConfigError(
            f"this data set has token ids of another model ({min(models)}) than `{model}`",
            "use that model, or prepare the shards again with this one in meta.json",
        )
    rows = [np.array(mark.string[mark.end() :].split(), np.int32) for mark in marks]
    if (longest := max(map(len, rows))) > tokens:
        raise ConfigError(
            f"a sample has {longest} tokens, but `tokens` is {tokens}", f"use at least {longest}"
        )
    found = np.zeros((2, len(rows), tokens), np.int32)
    for place, (mark, ids) in enumerate(zip(marks, rows, strict=True)):
        found[0, place] = int(mark[2])
        found[0, place, : len(ids)], found[1, place, : len(ids)] = ids, 1
    return found
