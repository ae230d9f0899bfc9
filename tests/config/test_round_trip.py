"""Every built-in task, method and policy survives being written and read, with lists or tuples."""

import pytest

from bench.faults.swarm.drawing import ConditionDrawer, classes_in
from bench.faults.swarm.files import write_files
from flame.config import Condition
from flame.config.fingerprint import run_fp
from flame.errors import ConfigError

pytestmark = pytest.mark.slow

LORA = {"type": "peft_lora", "target_modules": ["q", "v"]}
GENERATIVE = {"type": "generative", "model": "m", "data": "d"}
SCHEDULE = {"type": "multistep", "milestones": [2, 4], "gamma": 0.5}
NEVER_DRAWN = {
    "task": [
        {"type": "text", "data": "r8", "trainable": LORA},
        {"type": "images", "data": "cifar100", "model": "lab/vit", "trainable": LORA},
        GENERATIVE | {"text": "a", "trainable": "all"},
        GENERATIVE | {"prompt": ["a", "b"], "answer": "c", "trainable": LORA},
    ],
    "partition": [{"type": "column", "by": "writer"}, {"type": "stored", "name": "uniform"}],
    "method": [
        {"type": "algorithm", "optimizer": {"type": "Adam", "betas": [0.9, 0.95]}},
        {"type": "fedrep", "head": ["a", "b"], "lr_schedule": SCHEDULE},
    ],
    "changes": [[{"cycle": 1, "set": {"commit": ["agg_goal"]}}]],
}
BASES = [
    {"method": "local_sgd", "stop": {"rounds": 2}, "buffer_size": 4, "concurrency": 5},
    {"method": "local_sgd", "stop": {"rounds": 2}, "select": {"type": "poisson", "rate": 0.5}},
    {"stop": {"rounds": 2}, "clients": 1, "buffer_size": 1, "concurrency": 1},
]


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return write_files(tmp_path_factory.mktemp("files"))


def with_tuples(value):
    if isinstance(value, dict):
        return {key: with_tuples(each) for key, each in value.items()}
    return tuple(map(with_tuples, value)) if isinstance(value, list) else value


def survives(plain):
    """Return False for what is no condition."""
    try:
        made = Condition(**plain)
    except ConfigError:
        return False
    written = made.model_dump(mode="json")
    tupled = Condition(**with_tuples(plain))
    for read in (
        tupled,
        Condition.strict(written),
        Condition.stored(written),
        Condition(**written),
    ):
        assert (read.model_dump(mode="json"), run_fp(read)) == (written, run_fp(made))
    return True


@pytest.mark.parametrize(
    "name", [name for name, field in Condition.model_fields.items() if classes_in(field.annotation)]
)
def test_a_condition_survives_being_written_and_read(name, files):
    for value in NEVER_DRAWN.get(name, []):
        assert survives(BASES[0] | {name: value}), value
    for kind in classes_in(Condition.model_fields[name].annotation):
        drawn = [ConditionDrawer(seed, files, share=seed / 2).model(kind) for seed in range(3)]
        values = [[each] for each in drawn] if name in ("commit", "changes", "hardware") else drawn
        valid = [each for each in values if any(survives(base | {name: each}) for base in BASES)]
        assert valid, kind
