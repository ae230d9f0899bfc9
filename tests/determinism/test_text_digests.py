"""Compact payloads keep the bits of a run in float32, with a real language model."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from flame.config import Condition
from flame.runtime.compute.learner_setup import open_learner

from .digests import sequence, simulate

pytestmark = [pytest.mark.slow, pytest.mark.text]

LABELS = ("earn", "acq", "grain", "ship")
TEXT = {"type": "text", "data": "small", "tokens": 64}
PLAIN: dict[str, Any] = {
    "task": TEXT | {"trainable": {"type": "bitfit", "last_layers": 1}},
    "method": {"type": "forward_gradient", "perturb": "guided", "estimator": "central_difference"},
    "clients": 3,
    "buffer_size": 3,
    "concurrency": 3,
    "delays": {"values": [1.0, 2.0, 1.0]},
    "loop": "sync",
    "commit": [{"type": "cap", "max": 1}],
    "server_opt": {"type": "sgd", "lr": 0.05},
    "payload": {"down": "once_per_version"},
    "eval": {"rows": 16},
    "stop": {"cycles": 2},
}


@pytest.fixture(scope="module", autouse=True)
def data(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """A generated data set of 72 training and 16 test lines, divided among three clients."""
    from flame.data.corpora.fednlp import Corpus, write_corpus
    from tests.tasks.text.stored_partitions import ensure_partition

    folder, rng = tmp_path_factory.mktemp("data"), np.random.default_rng(1)
    labels = rng.integers(0, len(LABELS), 88)
    lines = [
        f"{LABELS[label]} " + " ".join(rng.choice(("oil", "profit", "rate", "tonnes", "said"), 12))
        for label in labels
    ]
    (folder / "small").mkdir()
    write_corpus(
        folder / "small" / "small_data.h5",
        Corpus(lines, labels, LABELS, np.arange(88), np.arange(72), np.arange(72, 88)),
    )
    ensure_partition(folder / "small" / "small_data.h5", "uniform", 3)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FLAME_DATA", str(folder))
        yield


def head(perturb: dict[str, Any], down: str, up: str, step: dict[str, Any]) -> Condition:
    """Return an asynchronous condition that trains a head in float32.

    Some clients are several versions behind.
    """
    method = {"type": "forward_gradient", "perturb": perturb, "up": up}
    changes = {
        "server_opt": step,
        "loop": "async",
        "buffer_size": 1,
        "commit": ["agg_goal"],
        "eval": {"every": 0},
        "stop": {"cycles": 8},
        "payload": {"down": down},
    }
    return Condition.model_validate(PLAIN | changes | {"task": TEXT, "method": method})


@pytest.mark.parametrize(
    ("perturb", "step"),
    [
        ({"type": "mean_of", "probes": 4}, {"type": "trust_ratio", "rho": 0.05}),
        ({"type": "best_of", "probes": 4}, {"type": "sgd", "lr": 0.05}),
        ({"type": "guided", "candidates": 4}, {"type": "sgd", "lr": 0.05}),
    ],
    ids=str,
)
def test_scalars_and_logs_give_the_same_bits_as_full_vectors(
    perturb: dict[str, Any], step: dict[str, Any], tmp_path: Path
) -> None:
    found = {}
    for down, up in (("always_full", "dense"), ("once_per_version", "seeds"), ("replay", "seeds")):
        of = head(perturb, down, up, step)
        simulate(tmp_path / down, of, learner=open_learner(of))
        found[down] = sequence(tmp_path / down)
    assert len(set(found["replay"][1])) == 8
    assert found["replay"] == found["once_per_version"] == found["always_full"]
