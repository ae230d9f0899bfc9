"""Reads files of token ids (`flame data prepare --shards`).

train-*.npz, test-*.npz   ids (n, tokens), mask (n, tokens; ones, then zeros), labels (n,)
meta.json                 {"tokenizer": a model, "labels": [names by id], "pad": 0}
"""

import json
from pathlib import Path
from zipfile import BadZipFile

import numpy as np

from flame.errors import ConfigError

Samples = list[tuple[str, str]]


def read_shards(folder: Path) -> tuple[Samples, Samples | None]:
    """Return (label, text) of the training rows and of the test rows, if there are any.

    Raises ConfigError.
    """
    from flame.tasks.text.pretrained import locate

    try:
        meta = json.loads((folder / "meta.json").read_bytes())
        names, model = [*map(str, meta["labels"])], str(meta["tokenizer"])
        if not 0 <= (pad := int(meta.get("pad", 0))) < 10**9:
            raise ValueError("`pad` isn't a token id")
    except (OSError, ValueError, KeyError, TypeError, OverflowError) as error:
        raise ConfigError(
            f"`{folder / 'meta.json'}` can't be used: {error}",
            'write it like {"tokenizer": "minilm", "labels": ["a", "b"], "pad": 0}',
        ) from None
    mark = f"[ids {locate(model).digest[:16]} pad={pad}] "
    train, test = (
        [row for file in sorted(folder.glob(f"{part}-*.npz")) for row in _rows(file, names, mark)]
        for part in ("train", "test")
    )
    if not train:
        raise ConfigError(f"`{folder}` has no rows in train-*.npz", "save them with `np.savez`")
    return train, test or None


def _rows(file: Path, names: list[str], mark: str) -> Samples:
    try:
        with np.load(file, allow_pickle=False) as stored:
            ids, mask, labels = stored["ids"], stored["mask"].astype(bool), stored["labels"]
        if ids.ndim != 2 or ids.shape != mask.shape or labels.shape != ids.shape[:1]:
            raise ValueError(f"the shapes {ids.shape}, {mask.shape}, {labels.shape} don't match")
        for name, values, end in (("ids", ids[mask], 10**9), ("labels", labels, len(names))):
            if values.dtype.kind not in "iu" or ((values < 0) | (values >= end)).any():
                raise ValueError(f"{name} must be integers from 0 to {end - 1}")
        if not mask.any(axis=1).all() or (mask[:, 1:] > mask[:, :-1]).any():
            raise ValueError("each row of the mask must be ones, then zeros")
    except (OSError, EOFError, ValueError, KeyError, TypeError, BadZipFile) as error:
        raise ConfigError(
            f"`{file}` can't be used: {error}", "save `ids`, `mask` and `labels` with `np.savez`"
        ) from None
    rows = zip(ids, mask, labels, strict=True)
    return [(names[label], mark + " ".join(map(str, row[kept]))) for row, kept, label in rows]
